"""Reads the secrets that the files, directories and pipes of `safe apply -f` declare. All are checked before any is
sent.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from raftsafe.cli.input import declaration, files
from raftsafe.client.decoding import encode
from raftsafe.client.errors import ClientError, reading, usage
from raftsafe.model.api.requests import Declared
from raftsafe.terminal import output, reader

MAX_FILE_BYTES: Final = 64 << 20
"""The limit for one file. Helm releases, which are skipped, make up most of what kubectl prints."""
MAX_TOTAL_BYTES: Final = 128 << 20
"""The limit for all requests of one command, with values in base64. They stay in memory until all are checked."""
MAX_SECRETS: Final = 100_000
"""As many as a store holds."""
SUFFIXES: Final = (".yaml", ".yml", ".json")
"""The files that are read from a directory, as with kubectl."""
_DESCRIPTOR_DIRECTORIES: Final = (Path("/dev"), Path("/dev/fd"), Path("/proc/self/fd"))
"""Directories of file descriptors. Paths in a declaration from there are relative to the current directory."""


def read_secrets(paths: Sequence[Path], namespace: str) -> list[Declared]:
    """Return the declared secrets, in the order of the files. Raises ClientError, also if one is declared twice."""
    found = [file for path in paths for file in list_files(path)]
    secrets: dict[str, Declared] = {}
    total_bytes = 0
    for path in found:
        for secret in _read_declarations(path, namespace, show_name=len(found) > 1):
            if secrets.setdefault(secret.name, secret) is not secret:
                raise usage(f"{secret.name} is declared twice", "nothing was sent; declare it once")
            total_bytes += len(encode(secret))
            if total_bytes > MAX_TOTAL_BYTES or len(secrets) > MAX_SECRETS:
                limit = (
                    f"{MAX_TOTAL_BYTES} bytes in base64" if total_bytes > MAX_TOTAL_BYTES else f"{MAX_SECRETS} secrets"
                )
                hint = "nothing was sent; split it into several files, and apply each with a separate command"
                raise files.too_large(f"the secrets are too large for one command: more than {limit}", hint)
    if len(found) > 1 and not secrets:
        raise usage("the files have no secret", declaration.FORMAT_HINT)
    return list(secrets.values())


def list_files(path: Path) -> list[Path]:
    """Return the path itself, or the files of a directory sorted by name, without subdirectories. Raises
    ClientError.
    """
    try:
        if str(path) == reader.STDIN or not path.is_dir():
            return [path]
        entries = sorted(entry for entry in path.iterdir() if entry.suffix.lower() in SUFFIXES and not entry.is_dir())
    except OSError as error:
        raise usage(f"the directory cannot be read: {error.strerror}", "-f takes a file or a directory") from None
    for entry in entries:
        if not reader.is_file(entry):
            output.note(f"note: {entry.name} is skipped: it is a pipe, a device or a broken link")
    if not (entries := list(filter(reader.is_file, entries))):
        raise usage(f"the directory has no file that ends in {', '.join(SUFFIXES)}", "subdirectories are not read")
    return entries


def _read_declarations(path: Path, namespace: str, *, show_name: bool) -> Iterator[Declared]:
    """Yield the secrets of one file, and print its notes. With `show_name`, messages name the file. Raises
    ClientError.
    """
    # A path that is not a file is never printed, because it may be a secret value that was typed in the wrong place.
    prefix = f"{path.name}: " if show_name and reader.is_file(path) else ""
    base_directory = Path() if path.parent in _DESCRIPTOR_DIRECTORIES else path.parent

    def read_file(name: str, what: str) -> bytes:
        """Read the file that a `{file: NAME}` value refers to. The name `-` is a file here, and not standard input."""
        source = f"./{name}" if str(base_directory / name) == reader.STDIN else base_directory / name
        with reading("the path is relative to the file that names it; standard input is /dev/stdin"):
            return reader.read(source, files.MAX_VALUES_BYTES, f"the file for {what}")

    def read() -> bytes:
        with reading("-f takes a file, a directory, or - for standard input; split a file that is too large"):
            return reader.read(path, MAX_FILE_BYTES, "the file given with -f")

    try:
        yield from declaration.parse_secrets(
            files.decode_text(read(), "the file"),
            read_file,
            lambda line: output.note(f"note: {prefix}{line}"),
            namespace,
            is_only_file=not show_name,
        )
    except ClientError as error:
        error.message = f"{prefix}{error.message}"
        raise
