"""Reads directories that a running process is changing."""

import contextlib
from pathlib import Path


def contents(folder: Path, pattern: str = "*") -> dict[str, bytes]:
    """The files by name. If one is removed or renamed meanwhile, all are read again, so that its successor is found."""
    while True:
        listed = set(folder.iterdir())
        with contextlib.suppress(FileNotFoundError):
            found = {path.name: path.read_bytes() for path in listed if path.match(pattern) and path.is_file()}
            if set(folder.iterdir()) == listed:
                return found


def fields(link: Path) -> dict[str, bytes]:
    """Return the files of one version of a secret in a sidecar's volume, or nothing if the secret is missing."""
    while True:
        # `resolve` raises this too, if the sidecar removes a link after it was recognized and before it is read.
        with contextlib.suppress(FileNotFoundError):
            folder = link.resolve()
            found = contents(folder) if folder.exists() else {}
            if link.resolve() == folder:
                return found
