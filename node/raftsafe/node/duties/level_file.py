"""Keeps the storage level in a file beside the log, so that a release that cannot read the store exits at once.

The file is read before anything else on the volume. The log and the snapshot have the level too, but without this file
the node would exit slightly later, after starting a new log segment at every attempt.

The file has one line: the level, and the first release that can read it.
"""

import contextlib
import os
from pathlib import Path
from typing import Final

from raftsafe.model.levels import Level
from raftsafe.node.raft.scrub import read_uncached
from raftsafe.node.store import levels

FILE_NAME: Final = "level"


def check(folder: Path) -> None:
    """Raise Fatal if this release cannot read the store in `folder`."""
    try:
        level, _, release = (folder / FILE_NAME).read_text("ascii").strip().partition(" ")
    except OSError, ValueError:
        return  # the first release wrote no such file, and the log has the level too
    # This version can read every level of a release that it knows, so a higher number there is a flipped bit.
    if level.isdecimal() and release not in levels.RELEASES.values():
        levels.check(int(level), release)


def verify(folder: Path, level: int, release: str) -> str:
    """Rewrite the file if it is missing, outdated or damaged. Returns a description of any damage, or ""."""
    try:
        stored = read_uncached(folder, FILE_NAME, 0, 256)
    except OSError:
        stored = None
    # A store at level 1 needs no file, because every release can read it.
    if stored == _content(level, release) or (stored is None and level == Level.FIRST):
        return ""
    write(folder, level, release)
    outdated = stored is None or stored in {_content(*known) for known in levels.RELEASES.items()}
    return "" if outdated else f"the file {FILE_NAME} is damaged"


def _content(level: int, release: str) -> bytes:
    return f"{level} {release}\n".encode("ascii")


def write(folder: Path, level: int, release: str) -> None:
    """Replace the file atomically. Errors are ignored, because the log is on the same volume and reports them."""
    part = folder / f"{FILE_NAME}.new"
    try:
        part.write_bytes(_content(level, release))
        os.replace(part, folder / FILE_NAME)
    except OSError:
        with contextlib.suppress(OSError):
            part.unlink(missing_ok=True)
