"""Reads and writes backups as files and pipes, and keeps the newest ones in a directory."""

import contextlib
import json
import os
import re
import stat
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, BinaryIO, Final
lazy import tempfile

from raftsafe.client.errors import REFUSED, ClientError, reading, usage
from raftsafe.kube.transport.http import Upload
from raftsafe.terminal import output, reader, signals

CHUNK_BYTES: Final = 64 << 10
PROGRESS_INTERVAL_SECONDS: Final = 0.2
"""The minimum time between two updates of the progress line."""
FILE_MODE: Final = 0o600
MAGIC: Final = b"raftsafe backup 1\n"
MAX_HEADER_BYTES: Final = 16 << 10
MAX_PIPED_BYTES: Final = 2 << 30
"""The limit for a backup from a pipe: twice what a store holds. A regular file is streamed, whatever its size."""
_INPUT_LABEL: Final = "the backup"
_HINT: Final = "give the path of its file, or - for standard input"
_BACKUP_NAME: Final = re.compile(r"raftsafe-\d{8}T\d{6}Z\.backup")
_PARTIAL_NAME: Final = re.compile(rf"\.{_BACKUP_NAME.pattern}\.\d+\.part")
ABANDONED_AFTER_SECONDS: Final = 86_400.0
"""The age at which an unfinished file counts as abandoned by a job that was killed."""


class Backup:
    """An open backup in a regular file, which can be read repeatedly. Raises ClientError if the file is not a
    backup.
    """

    def __init__(self, file: BinaryIO) -> None:
        self.file = file
        file.seek(0)
        self.header = _read_header(file)[1]
        """The JSON header, which is not encrypted."""
        self.size = os.fstat(file.fileno()).st_size

    def upload(self) -> Upload:
        """Return the backup as a request body. Sending it raises ClientError if the file cannot be read."""

        def pieces() -> Iterator[bytes]:
            self.file.seek(0)
            with reading("is it still being written?"):
                yield from with_progress(reader.pieces(self.file, self.size, _INPUT_LABEL, CHUNK_BYTES), self.size)

        return Upload(self.size, pieces)


@contextlib.contextmanager
def open_backup(path: Path) -> Iterator[Backup]:
    """Open the backup in a file, a pipe or `-`. Raises ClientError.

    A pipe can be read only once, so it is copied to an unnamed temporary file. That is safe, because a backup is
    encrypted.
    """
    with contextlib.ExitStack() as stack:
        with reading(_HINT):
            file = stack.enter_context(reader.opened(path, _INPUT_LABEL))
            if not reader.is_file(path):
                file = _copy_to_temporary_file(file, stack)
        yield Backup(file)


def _copy_to_temporary_file(pipe: BinaryIO, stack: contextlib.ExitStack) -> BinaryIO:
    """Copy a backup from a pipe to a temporary file, which `stack` closes. Raises ClientError."""
    head, _ = _read_header(pipe)  # what is not a backup is refused before it is copied
    try:
        with signals.as_interrupt():  # on some file systems it has a name for a moment
            copy = tempfile.TemporaryFile()  # noqa: SIM115 - closed by the stack
        stack.callback(_close_quietly, copy)
        copy.write(head)
        copy.writelines(reader.pieces(pipe, MAX_PIPED_BYTES, "the rest of the backup"))
        copy.flush()
    except OSError as error:
        hint = "set TMPDIR to a writable directory with enough free space, or give the path of a file"
        raise usage(f"the backup cannot be copied from the pipe to a temporary file: {error.strerror}", hint) from None
    return copy


def _close_quietly(file: BinaryIO) -> None:
    with contextlib.suppress(OSError):  # on a full disk, closing fails as the last write did
        file.close()


def _read_header(file: BinaryIO) -> tuple[bytes, dict[str, Any]]:
    """Read the first two lines, and return their bytes and the JSON header in the second. Raises ClientError."""
    header: Any = None
    magic = None
    line = b""
    with reading(_HINT), contextlib.suppress(reader.TooLargeError, ValueError, RecursionError):
        magic = reader.line(file, len(MAGIC), _INPUT_LABEL)
        line = reader.line(file, MAX_HEADER_BYTES, _INPUT_LABEL) if magic == MAGIC else b""
        header = json.loads(line) if line.endswith(b"\n") else None
    if not isinstance(header, dict):
        message = "the backup is empty" if magic == b"" else "this is not a backup, or its header is damaged"
        hint = "a backup starts with the line `raftsafe backup 1`, followed by a readable header line"
        raise ClientError(message, code="invalid", exit_code=REFUSED, hint=hint)
    return MAGIC + line, header


def with_progress(chunks: Iterator[bytes], size: int = 0) -> Iterator[bytes]:
    """Yield the chunks, and show the progress on standard error if that is a terminal. `size` is the total, if
    known.
    """
    show: Callable[[str], None] = _ignore_progress
    if sys.stderr is not None and sys.stderr.isatty():
        show = _draw_progress
    transferred = 0
    next_update = time.monotonic() + PROGRESS_INTERVAL_SECONDS
    for chunk in chunks:
        yield chunk
        transferred += len(chunk)
        if time.monotonic() >= next_update:
            next_update = time.monotonic() + PROGRESS_INTERVAL_SECONDS
            show(f"{output.size(transferred)}" + (f" of {output.size(size)}" if size else ""))
    show("")


def _ignore_progress(_: str) -> None:
    """Discard the progress text, because standard error is not a terminal."""


def _draw_progress(text: str) -> None:
    """Replace the current line of the terminal with this text."""
    sys.stderr.write(f"\r\033[K{text}")
    sys.stderr.flush()


@contextlib.contextmanager
def disk_errors(what: str = "written") -> Iterator[None]:
    """Convert an OSError into a ClientError about the file, so that it is not mistaken for a broken connection."""
    try:
        yield
    except OSError as error:
        raise usage(f"the file cannot be {what}: {error.strerror}", "check the path and the free space") from None


def is_stdout(file: Path) -> bool:
    """Return whether the path is `-`, or a name of standard output such as /dev/stdout.

    Such a name is a symbolic link under /dev or /proc that leads to the same file as descriptor 1. On macOS, the
    entries of /dev/fd are not links.
    """
    with contextlib.suppress(OSError, ValueError):
        if file.parent == Path("/dev/fd") or (file.parts[1:2] in (("dev",), ("proc",)) and file.is_symlink()):
            return os.path.samestat(file.stat(), os.fstat(1))
    return str(file) == "-"


def is_pipe(file: Path) -> bool:
    """Return whether the path must be written as a stream: standard output, a FIFO, or >(COMMAND)."""
    with contextlib.suppress(OSError, ValueError):
        return is_stdout(file) or stat.S_ISFIFO(file.stat().st_mode)
    return False


@contextlib.contextmanager
def open_pipe(file: Path) -> Iterator[Callable[[bytes], None]]:
    """Open a path for which `is_pipe` is true, and yield a function that writes to it.

    The function raises ClientError, because an OSError would be mistaken for a broken connection and retried.
    """
    name = "standard output" if is_stdout(file) else "the pipe"
    with contextlib.ExitStack() as stack:
        descriptor = None
        if not is_stdout(file):
            with disk_errors():
                descriptor = os.open(file, os.O_WRONLY)
            stack.callback(os.close, descriptor)
        elif sys.stdout is None or sys.stdout.isatty():
            raise usage(
                "refusing to write this to a terminal", "specify a file, or pipe the output into another command"
            )

        def write(data: bytes) -> None:
            try:
                if descriptor is None:
                    output.say_bytes(data)
                while descriptor is not None and data:
                    data = data[os.write(descriptor, data) :]
            except OSError:
                hint = "check the free space, or that the receiving program reads all of its input"
                raise ClientError(f"{name} cannot be written", code="output", exit_code=REFUSED, hint=hint) from None

        yield write


def _file_exists_error() -> ClientError:
    return usage("the file already exists", "choose another name; existing files are never overwritten")


@contextlib.contextmanager
def new_file(file: Path) -> Iterator[BinaryIO]:
    """Yield a temporary file, and give it the name `file` only if the block ends without an error.

    An existing file is never replaced, because it may be the last good backup. Only SIGKILL leaves the unfinished file
    behind.
    """
    if os.path.lexists(file):
        raise _file_exists_error()
    # Not the process ID: that is the same in each start of a container.
    partial_file = file.with_name(f".{file.name}.{int.from_bytes(os.urandom(4))}.part")
    with signals.as_interrupt(), contextlib.ExitStack() as stack:
        stack.callback(_remove_quietly, partial_file)
        with disk_errors():
            out = os.fdopen(os.open(partial_file, os.O_CREAT | os.O_EXCL | os.O_RDWR, FILE_MODE), "w+b")
        stack.callback(_close_quietly, out)
        yield out
        with disk_errors():
            out.flush()
            os.fsync(out.fileno())
            try:
                os.link(partial_file, file)  # unlike a rename it fails if another command was faster
            except FileExistsError:
                raise _file_exists_error() from None
            except OSError:  # a file system without hard links
                os.rename(partial_file, file)
            _remove_quietly(partial_file)
            folder = os.open(file.parent, os.O_RDONLY | os.O_DIRECTORY)
            stack.callback(os.close, folder)
            os.fsync(folder)  # makes the new name durable


def _remove_quietly(part: Path) -> None:
    with contextlib.suppress(OSError):  # it may never have been created
        part.unlink()


def timestamped_path(folder: Path, now: float) -> Path:
    return folder / time.strftime("raftsafe-%Y%m%dT%H%M%SZ.backup", time.gmtime(now))


def remove_old_backups(folder: Path, newest: Path, keep: int, now: float) -> list[str]:
    """Remove abandoned unfinished files, and all but the newest `keep` backups. Return the names of the removed
    backups.

    `newest` is always kept, even if the clock was set back and other names sort after it. Raises OSError.
    """
    others_newest_first = sorted(
        (path for path in folder.iterdir() if _BACKUP_NAME.fullmatch(path.name) and path != newest), reverse=True
    )
    for path in folder.iterdir():
        if _PARTIAL_NAME.fullmatch(path.name) and now - path.stat().st_mtime > ABANDONED_AFTER_SECONDS:
            path.unlink()
    for path in others_newest_first[keep - 1 :]:
        path.unlink()
    return [path.name for path in others_newest_first[keep - 1 :]]
