"""The one reader of every file, pipe and `-` that a user gives to `safe`.

A source is a path, or `-` for standard input. The parameter `what` is the input's purpose, as in "the token file", by
which errors name it. `limit` is in bytes.

Each read has a limit. Input over it is refused and never truncated. A pipe yields its bytes once, so a second reader of
the same pipe is refused: it would get nothing, or wait forever. No error repeats a path or any content, since either
may be a secret value. tests/unit/terminal/test_reader.py keeps other ways to read a file out of the package.

These are the limits:

- A .env file: 2 MiB. A JSON file of fields: 8 MiB.
- A file of `safe apply` or `safe doctor -f`: 64 MiB, and 1,000,000 keys and values with its aliases expanded.
- One apply: 100,000 secrets, and 128 MiB of base64.
- A backup from a pipe, which is copied to TMPDIR: 2 GiB.
- A kubeconfig, a file that it references, or a CA file: 16 MiB. A kubeconfig can have 300,000 keys and values.
- The output of an exec plugin: 1 MiB. A key file: 64 KiB. A token: 16 KiB.
- Any text file: 2,000,000 lines. Any YAML: 100 levels.
- An audit log: 16 MiB per line and, from a pipe, 1,000,000 lines or 256 MiB without a new audit line.
"""

import contextlib
import fcntl
import io
import os
import select
import stat
import sys
import termios
import threading
from collections.abc import Iterator
from typing import IO, BinaryIO, Final

STDIN: Final = "-"
_PRODUCER_SECONDS: Final = 1.0
CHUNK_BYTES: Final = 1 << 20
"""Input is read in pieces, so that memory grows with the input and not with its limit."""

Source = str | os.PathLike[str]
_Pipe = str | tuple[int, int]
"""STDIN, or the device and inode of another pipe."""

_readers: dict[_Pipe, str] = {}
"""For each pipe that was read: the purpose of that input."""
_settings: dict[tuple[_Pipe, str], bytes] = {}
"""The contents of the pipes that setting() has read."""
_settings_lock: Final = threading.Lock()


class ReadError(Exception):
    """The message is a whole sentence that names the input by its purpose."""


class MissingError(ReadError):
    """There is no such file."""


class TooLargeError(ReadError):
    """The input is over its limit."""


class SharedPipeError(ReadError):
    """Two inputs name the same pipe."""

    def __init__(self, pipe: _Pipe, first: str, second: str) -> None:
        name = "standard input" if pipe == STDIN else "one pipe"
        super().__init__(f"{name} is used twice: for {first} and for {second}")


def read(source: Source, limit: int, what: str) -> bytes:
    """Read a whole input. `what` names it in errors, as in "the token file". Raise ReadError."""
    with opened(source, what) as file:
        return drain(file, limit, what)


def setting(source: Source, limit: int, what: str) -> bytes:
    """Read an input that is needed repeatedly. A file is read again, because it may have been renewed. A pipe is
    cached.
    """
    pipe = _pipe(source)
    if pipe is None:
        return read(source, limit, what)
    with _settings_lock:
        if (pipe, what) not in _settings:
            _settings[pipe, what] = read(source, limit, what)
        return _settings[pipe, what]


def drain(file: IO[bytes], limit: int, what: str, seconds: float | None = None) -> bytes:
    """Read the rest of an open file. Raise ReadError, or TimeoutError if an unbuffered pipe is silent for `seconds`."""
    buffer = io.BytesIO()
    remaining_pieces = pieces(file, limit, what)
    while True:
        if seconds is not None and not select.select([file], [], [], seconds)[0]:
            raise TimeoutError
        # write() returns the number of bytes, which is 0 at the end of the input.
        if not buffer.write(next(remaining_pieces, b"")):
            return buffer.getvalue()


def pieces(file: IO[bytes], limit: int, what: str, size: int = CHUNK_BYTES) -> Iterator[bytes]:
    """Yield the rest of an open file, `size` bytes at a time. Raise ReadError."""
    left = limit
    while True:
        with _errors(what):
            # Ask for one byte more than the limit allows, to detect input that exceeds it.
            piece = file.read(min(size, left + 1))
        left -= len(piece)
        if left < 0:
            raise TooLargeError(f"{what} is larger than {limit} bytes")
        if not piece:
            return
        yield piece


def line(file: BinaryIO, limit: int, what: str) -> bytes:
    """Return the next line of an open file with its line feed, or b"" at the end. Raise ReadError."""
    try:
        data = file.readline(limit + 1)
    except OSError as error:
        raise ReadError(f"{what} cannot be read: {error.strerror}") from None
    if len(data) > limit:
        raise TooLargeError(f"{what} has a line longer than {limit} bytes")
    return data


@contextlib.contextmanager
def opened(source: Source, what: str) -> Iterator[BinaryIO]:
    """Open an input for pieces() or line(), and register it if it is a pipe. Raise ReadError."""
    pipe = _pipe(source)
    if pipe is not None:
        _claim(_readers, pipe, what)
    with _errors(what):
        if pipe == STDIN and sys.stdin is None:
            raise ReadError(f"{what} cannot be read: standard input is closed")
        file = sys.stdin.buffer if pipe == STDIN else open(source, "rb")  # noqa: SIM115 - closed below
    try:
        if pipe == STDIN:
            with contextlib.suppress(OSError, ValueError):
                os.set_blocking(file.fileno(), True)  # otherwise a slow writer looks like the end of the input
        yield file
    finally:
        if pipe != STDIN:
            file.close()


def is_file(source: Source) -> bool:
    """Return whether the source is a regular file, which has an end and can be read again."""
    return os.fspath(source) != STDIN and os.path.isfile(source)


def ignores_stdin() -> bool:
    """Return whether standard input has data that was meant for this command, and that nothing has read."""
    if STDIN in _readers or sys.stdin is None:
        return False
    try:
        descriptor = sys.stdin.fileno()
        status = os.fstat(descriptor)
        if stat.S_ISREG(status.st_mode):  # a loop has begun to read its file
            return status.st_size > 0 and os.lseek(descriptor, 0, os.SEEK_CUR) == 0
        if not (stat.S_ISFIFO(status.st_mode) or stat.S_ISSOCK(status.st_mode)) or _is_input_of_parent(status):
            return False
        # A CI job may leave a pipe open without ever writing to it, so the wait for a slow producer is short.
        select.select([descriptor], [], [], _PRODUCER_SECONDS)
        return any(fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)))
    except OSError, ValueError:
        return False


def _is_input_of_parent(status: os.stat_result) -> bool:
    """A command in a `while read` loop, or in a script that is piped to a shell, only inherits that input."""
    try:
        return os.path.samestat(status, os.stat(f"/proc/{os.getppid()}/fd/0"))
    except OSError:
        return False


def require_distinct(inputs: list[tuple[Source, str]]) -> None:
    """Raise SharedPipeError if two inputs, each a source and its purpose, name the same pipe. Nothing is read."""
    claimed = dict(_readers)
    for source, what in inputs:
        if (pipe := _pipe(source)) is not None:
            _claim(claimed, pipe, what)


def reset() -> None:
    """Forgets which pipes were read. Called when a command starts."""
    _readers.clear()
    _settings.clear()


def _claim(claimed: dict[_Pipe, str], pipe: _Pipe, what: str) -> None:
    """Record in `claimed` that a pipe is read for the purpose `what`. Raise SharedPipeError if it already has a
    reader.
    """
    if pipe in claimed:
        raise SharedPipeError(pipe, claimed[pipe], what)
    claimed[pipe] = what


def _pipe(source: Source) -> _Pipe | None:
    """Identify the pipe or socket that a source names, or return None for anything else. /dev/stdin and its aliases
    count as `-` if standard input is a pipe.
    """
    if os.fspath(source) == STDIN:
        return STDIN
    try:
        status = os.stat(source)
    except OSError, ValueError:
        return None
    if not (stat.S_ISFIFO(status.st_mode) or stat.S_ISSOCK(status.st_mode)):
        return None
    with contextlib.suppress(OSError):
        if os.path.samestat(status, os.fstat(0)):
            return STDIN
    return status.st_dev, status.st_ino


@contextlib.contextmanager
def _errors(what: str) -> Iterator[None]:
    """Convert the errors of opening or reading an input to ReadErrors, which do not contain its path."""
    try:
        yield
    except OSError as error:
        kind = MissingError if isinstance(error, FileNotFoundError) else ReadError
        raise kind(f"{what} cannot be read: {error.strerror}") from None
    except ValueError:
        raise ReadError(f"{what} cannot be read: its path is not valid") from None
