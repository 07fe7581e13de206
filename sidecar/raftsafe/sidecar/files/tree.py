"""Creates and removes files, directories and links in the volume, each with as few system calls as possible.

No link is followed, no file is overwritten, and no other user can read a file before it is complete. Functions raise
OSError unless they say otherwise.
"""

import contextlib
import errno
import json
import os
import stat
from collections.abc import Iterator, Mapping, Set
from typing import Any, Final, Protocol

from raftsafe.sidecar.wire import reasons

DIRECTORY_MODE: Final = 0o755
_UNFINISHED_MODE: Final = 0o300
"""The mode of a new directory. It tells one that a crash has left without its group and mode from any other."""
_UNLISTABLE_MODE: Final = 0o311
"""It excludes the owner too, because an application may switch to that user. Its mount is read-only, so it cannot
change the mode.
"""
NO_SPACE_ERRNOS: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.ENOMEM})
"""The error numbers that mean that the volume is full."""
_CREATE_FLAGS: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC


class Observer(Protocol):
    """Tells which files other processes have opened: see opens.py."""

    def watch(self, path: str, data: bytes) -> None: ...

    def is_opened(self, path: str) -> bool: ...


observer: Observer | None = None
"""There is one for the whole process, because it must learn of every write() and read()."""


class WriteError(Exception):
    """A new generation could not be written, so the previous one is still current."""

    def __init__(self, code: str, message: str, damaged: bool = False) -> None:
        super().__init__(message)
        self.code = code
        """The reason code for the receipt."""
        self.damaged = damaged
        """Whether another process has removed current files. The caller must then call Generations.recover()."""


def to_write_error(error: OSError | WriteError, root: str) -> WriteError:
    """Convert an OSError to a WriteError with the matching reason code."""
    if isinstance(error, WriteError):
        return error
    if error.errno in NO_SPACE_ERRNOS:
        return WriteError(reasons.NO_SPACE, f"{root} is full ({error.strerror}); the existing files are kept")
    return WriteError(reasons.WRITE_FAILED, f"{root} cannot be written: {error.strerror}")


def run_steps(steps: Iterator[None]) -> None:
    """Run a generator to its end. Writers yield after each system call, so that tests can simulate a crash there."""
    for _ in steps:
        pass


def write(path: str, data: bytes, mode: int, group: int | None = None) -> None:
    """Create a new file. It gets its mode last, so that no other user can read it before it is complete."""
    descriptor = os.open(path, _CREATE_FLAGS, 0o600)
    try:
        view = memoryview(data)
        while view:
            view = view[os.write(descriptor, view) :]
        if group is not None:
            os.fchown(descriptor, -1, group)
        os.fchmod(descriptor, mode)
    finally:
        os.close(descriptor)
    if observer is not None:
        observer.watch(path, data)


def read(path: str) -> bytes:
    """Read a file, so that the observer does not take that for a read by the application."""
    was_opened = observer is not None and observer.is_opened(path)
    with open(path, "rb") as file:
        data = file.read()
    if observer is not None and not was_opened:
        observer.watch(path, data)
    return data


def make_directory(path: str, group: int | None = None) -> None:
    """Create a directory with mode 0755, whatever the umask. An inherited setgid bit stays, because fsGroup relies on
    it.
    """
    os.mkdir(path, _UNFINISHED_MODE)
    _finish_directory(path, group)


def _finish_directory(path: str, group: int | None) -> None:
    if group is not None:
        os.chown(path, -1, group)
    os.chmod(path, DIRECTORY_MODE | os.stat(path).st_mode & stat.S_ISGID)


def make_directories(path: str, group: int | None = None) -> None:
    """Create a directory and its parents like make_directory(), unless they exist."""
    if not os.path.isdir(path):
        make_directories(os.path.dirname(path), group)
        make_directory(path, group)
    elif os.stat(path).st_mode & 0o777 == _UNFINISHED_MODE:
        _finish_directory(path, group)


def make_unlistable_directory(path: str) -> None:
    """Create a directory unless it exists, and let every user pass through it, but none list it."""
    make_directories(path)
    os.chmod(path, _UNLISTABLE_MODE | os.stat(path).st_mode & stat.S_ISGID)


def link_or_copy(old: str, new: str, group: int | None) -> None:
    """Hard-link a file to a new path, or copy it if linking is not permitted, as for another user's file."""
    try:
        os.link(old, new, follow_symlinks=False)
    except PermissionError:
        with open(old, "rb") as file:
            write(new, file.read(), stat.S_IMODE(os.fstat(file.fileno()).st_mode), group)


def share_link(old: str, new: str, target: str) -> None:
    """Give the symbolic link `old` a second name. If it is missing or that is forbidden, create a link to `target`."""
    try:
        os.link(old, new, follow_symlinks=False)
    except FileNotFoundError, PermissionError:
        os.symlink(target, new)


def discard(path: str) -> None:
    """Delete a file if it exists."""
    with contextlib.suppress(FileNotFoundError):
        os.unlink(path)


def remove(path: str) -> bool:
    """Delete a directory tree without following links. Return False if any of it remains. This never raises."""
    with contextlib.suppress(OSError), os.scandir(path) as entries:
        for entry in list(entries):
            if entry.is_dir(follow_symlinks=False):
                remove(entry.path)
            else:
                with contextlib.suppress(OSError):
                    os.unlink(entry.path)
    with contextlib.suppress(OSError):
        os.rmdir(path)
    return not os.path.lexists(path)


# -- links ---------------------------------------------------------------------------------------------------------
# The links that an application opens, `db -> ..data/db`: one for each secret or namespace in the volume.
DATA: Final = "..data"
DATA_TMP: Final = "..data_tmp"
SLOTS: Final = "..dirs"
"""Holds what outlasts the generations: see snapshots.py."""


def kept_link(root: str, name: str) -> str:
    """Return the second name of a directory's link, with which a watch on the link survives a withdrawal."""
    return f"{root}/{SLOTS}/{name}/link"


def is_our_link(root: str, name: str) -> bool:
    """Return whether `name` is a link of the form that the sidecar creates: `name -> ..data/name`."""
    try:
        return os.readlink(f"{root}/{name}") == f"{DATA}/{name}"
    except OSError:
        return False


def is_dangling_link(root: str, name: str) -> bool:
    """Return whether `name` is one of the sidecar's links, and its target no longer exists."""
    return is_our_link(root, name) and not os.path.lexists(f"{root}/{DATA}/{name}")


def make_links(root: str, names: Set[str], created: list[str]) -> Iterator[None]:
    """Create the missing links, adding each to `created` and yielding after it. Raises OSError and WriteError."""
    for name in sorted(names):
        if is_our_link(root, name):
            continue
        if os.path.lexists(f"{root}/{name}"):
            raise WriteError(reasons.WRITE_FAILED, f"{root}/{name} already exists, and was not created by the sidecar")
        share_link(kept_link(root, name), f"{root}/{name}", f"{DATA}/{name}")
        created.append(name)
        yield


def remove_other_links(root: str, names: Set[str]) -> Iterator[None]:
    """Delete the sidecar's links that are not in `names`, yielding after each. This never raises."""
    with contextlib.suppress(OSError):
        for name in os.listdir(root):
            if name not in names and is_our_link(root, name):
                os.unlink(f"{root}/{name}")
                yield


# -- the status file -----------------------------------------------------------------------------------------------
# What the pod has, what it lacks and why: names, versions and codes, never values.
STATUS: Final = "..status.json"
STATUS_TMP: Final = "..status.json_tmp"


def write_status(root: str, status: Mapping[str, Any]) -> None:
    """Replace the status file. Raises OSError.

    On a full volume, the old file is deleted first to free space, because a missing status is better than an outdated
    one.
    """
    path = f"{root}/{STATUS}"
    temporary = f"{root}/{STATUS_TMP}"
    data = json.dumps(status).encode("ascii") + b"\n"
    discard(temporary)
    try:
        write(temporary, data, 0o444)
    except OSError as error:
        if error.errno not in NO_SPACE_ERRNOS:
            raise
        discard(temporary)
        discard(path)
        write(temporary, data, 0o444)
    os.rename(temporary, path)
