"""Lock a node's data directory, and provide the file operations that the write-ahead log (WAL) needs.

A crash loses data that was not synced, and a file name is durable only once its directory is synced. The simulator runs
the same WAL on a fake disk with these properties. An OSError is always passed on to the caller.
"""

import asyncio
import contextlib
import errno
import fcntl
import logging
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

from raftsafe.model.errors import Fatal
from raftsafe.node.base.clock import Clock
from raftsafe.node.raft import wal_format
from raftsafe.node.raft.interfaces import DiskTrouble, FileKeys

log = logging.getLogger("raft")

UNLOCK_TIMEOUT_SECONDS: Final = 30.0
"""How long to wait for an earlier process: the pod's grace period (statefulset/base/statefulset.yaml)."""
LOCK_POLL_SECONDS: Final = 0.1
"""The interval between checks of the lock. It is small compared with a startup of one or two seconds."""
LOCK_FILE: Final = "lock"
SEGMENT_SUFFIX: Final = ".seg"
"""The suffix of the log's files."""
DELETED_FILES_REMEDY: Final = "find out what is deleting files there"
READ_ONLY_REMEDY: Final = "check the kernel log of its Kubernetes node for the cause, then remount it read-write"


class Files(Protocol):
    """The files of one directory, addressed by name. A handle is a file descriptor."""

    def names(self) -> list[str]: ...
    def read(self, name: str) -> bytes: ...
    def create(self, name: str) -> int: ...
    def reopen(self, name: str) -> int:
        """Open a file for writing in place, and create it if it is missing."""
        ...

    def write(self, handle: int, data: bytes, offset: int) -> None: ...
    def sync(self, handle: int) -> None: ...
    def truncate(self, handle: int, size: int) -> None: ...
    def settle(self, name: str, offset: int, end: bytes) -> None:
        """Write `end` at `offset` of a closed file, truncate the file after it and sync, even if an earlier sync
        failed.
        """
        ...

    def unlink(self, name: str) -> None: ...
    def rename(self, name: str, new: str) -> None: ...
    def sync_names(self) -> None:
        """Sync the directory, so that created, renamed and deleted names are durable."""
        ...

    def close(self, handle: int) -> None: ...
    def release(self) -> None:
        """Unlock and close the directory."""
        ...

    # These methods detect files that were deleted at run time, since writing to a deleted file succeeds.
    def identity(self, handle: int) -> int:
        """Return the inode of an open file, which does not depend on its current name."""
        ...

    def inode_and_size(self, name: str) -> tuple[int, int]:
        """Return the inode and size of the file that has this name now. Raises FileNotFoundError."""
        ...

    def check_directory(self) -> None:
        """Raise DiskTrouble unless the directory is writable and still at the path where the next start expects it."""
        ...

    def reacquire(self) -> None:
        """Lock the directory at the configured path after a loss of files, and delete the remains of the old log.

        A missing directory is created. Raises DiskTrouble if another process holds it, or if it contains another log.
        """
        ...


class Folder:
    """Implements `Files` on a real directory, which it locks. Raises Fatal if another process holds the lock."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.mkdir(parents=True, exist_ok=True, mode=0o700)
        self._directory_fd = _open_folder(path)
        try:
            self._lock = _lock(self._directory_fd)
        except BlockingIOError:
            os.close(self._directory_fd)
            raise Fatal(f"{path} is in use by another safe-node") from None

    def names(self) -> list[str]:
        return os.listdir(self._directory_fd)

    def read(self, name: str) -> bytes:
        with open(name, "rb", opener=self._open) as file:
            return file.read()

    def _open(self, name: str, flags: int) -> int:
        """Open a file in the locked directory, even if that directory was moved. Only the owner can access a new
        file.
        """
        return os.open(name, flags | os.O_CLOEXEC, 0o600, dir_fd=self._directory_fd)

    def create(self, name: str) -> int:
        return self._open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY)

    def reopen(self, name: str) -> int:
        return self._open(name, os.O_CREAT | os.O_WRONLY)

    def write(self, handle: int, data: bytes, offset: int) -> None:
        view = memoryview(data)
        while view:
            written = os.pwrite(handle, view, offset)
            view = view[written:]
            offset += written

    def sync(self, handle: int) -> None:
        os.fdatasync(handle)

    def truncate(self, handle: int, size: int) -> None:
        os.ftruncate(handle, size)

    def settle(self, name: str, offset: int, end: bytes) -> None:
        """Write `end` at `offset` of a closed file, truncate the file after it, and sync it."""
        handle = self._open(name, os.O_WRONLY)
        try:
            # Write the data again: after a failed sync, Linux marks the pages clean, and a second sync would succeed.
            self.write(handle, end, offset)
            os.ftruncate(handle, offset + len(end))
            os.fsync(handle)
        finally:
            os.close(handle)

    def unlink(self, name: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(name, dir_fd=self._directory_fd)

    def rename(self, name: str, new: str) -> None:
        os.rename(name, new, src_dir_fd=self._directory_fd, dst_dir_fd=self._directory_fd)

    def sync_names(self) -> None:
        os.fsync(self._directory_fd)

    def close(self, handle: int) -> None:
        os.close(handle)

    def release(self) -> None:
        os.close(self._lock)
        os.close(self._directory_fd)

    # -- while the node runs -------------------------------------------------------------------------------------
    def identity(self, handle: int) -> int:
        return os.fstat(handle).st_ino

    def inode_and_size(self, name: str) -> tuple[int, int]:
        handle = self._open(name, os.O_RDONLY)
        try:
            stat = os.fstat(handle)
            return stat.st_ino, stat.st_size
        finally:
            os.close(handle)

    def check_directory(self) -> None:
        """Raise DiskTrouble if the directory was removed, replaced, unmounted or made unwritable."""
        if not self._is_in_place():
            raise DiskTrouble(f"{self.path} was removed or replaced", DELETED_FILES_REMEDY, lost=True)
        if self._is_read_only():
            raise DiskTrouble("the volume is read-only", READ_ONLY_REMEDY)
        if not os.access(self.path, os.R_OK | os.W_OK | os.X_OK):
            raise DiskTrouble(f"{self.path} is not writable by this node's user", "restore that user's permissions")
        self._keep_lock()

    def _is_read_only(self) -> bool:
        """Return whether the volume is read-only. After an error, ext4 reveals that only on a write, even an empty
        one.
        """
        try:
            os.pwrite(self._lock, b"", 0)
        except OSError as error:
            if error.errno != errno.EROFS:
                raise
            return True
        return bool(os.statvfs(self.path).f_flag & os.ST_RDONLY)

    def reacquire(self) -> None:
        """Lock the directory that is now at the path, and delete the segments left in the former one.

        On an error, the former directory stays open, so that the call can be repeated.
        """
        former = self._directory_fd
        if not self._is_in_place():
            self._directory_fd = self._open_replacement()
        try:
            self._keep_lock()
            _delete_segments(former)
        except BaseException:
            if former != self._directory_fd:
                os.close(self._directory_fd)
                self._directory_fd = former
            raise
        if former != self._directory_fd:
            os.close(former)

    def _is_in_place(self) -> bool:
        """Return whether the directory at the path is still the one that is open.

        Raises DiskTrouble if the path, or its nearest existing parent, is on another volume. Data written there would
        be gone at the next start, and an older state would return.
        """
        opened = os.fstat(self._directory_fd)
        nearest_existing = self.path
        while (stat := _stat(nearest_existing)) is None:
            nearest_existing = nearest_existing.parent
        if stat.st_dev != opened.st_dev:
            raise DiskTrouble(
                f"this node's volume is no longer mounted at {self.path}",
                "delete the pod: its replacement mounts the volume again, with all its data",
            )
        return nearest_existing == self.path and stat.st_ino == opened.st_ino

    def _open_replacement(self) -> int:
        """Open the directory that is now at the path, creating it if needed. Raises DiskTrouble if it has a log."""
        self.path.mkdir(parents=True, exist_ok=True, mode=0o700)
        parent = _open_folder(self.path.parent)
        os.fsync(parent)  # otherwise a power failure could lose the new directory and its files
        os.close(parent)
        folder = _open_folder(self.path)
        if any(name.endswith(SEGMENT_SUFFIX) for name in os.listdir(folder)):
            os.close(folder)
            raise DiskTrouble(
                f"{self.path} is now a different directory that contains another log", "move that directory away"
            )
        return folder

    def _keep_lock(self) -> None:
        """Lock the directory again if its lock file was deleted or replaced."""
        lock_file = _stat(LOCK_FILE, self._directory_fd)
        if lock_file is not None and os.path.samestat(lock_file, os.fstat(self._lock)):
            return
        try:
            lock = _lock(self._directory_fd)
        except BlockingIOError:
            raise DiskTrouble(f"{self.path} is in use by another safe-node", "stop that process") from None
        os.close(self._lock)
        self._lock = lock


def _stat(name: str | Path, folder: int | None = None) -> os.stat_result | None:
    """Return the status of a file, or None if it does not exist. `folder` is the descriptor of its directory."""
    try:
        return os.stat(name, dir_fd=folder)
    except FileNotFoundError:
        return None


def _delete_segments(folder: int) -> None:
    """Delete the remaining segments of an incomplete log, which may lack votes or acknowledged entries."""
    with contextlib.suppress(FileNotFoundError):  # the folder itself was removed
        for name in os.listdir(folder):
            if name.endswith(SEGMENT_SUFFIX):
                os.unlink(name, dir_fd=folder)
        os.fsync(folder)


def _open_folder(path: Path) -> int:
    return os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)


def _lock(folder: int) -> int:
    """Lock a directory and return the lock's descriptor. Raises BlockingIOError if another process holds it."""
    lock = os.open(LOCK_FILE, os.O_CREAT | os.O_RDWR | os.O_CLOEXEC, 0o600, dir_fd=folder)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BaseException:
        os.close(lock)
        raise
    return lock


async def wait_until_unlocked(folder: Path, clock: Clock, timeout: float = UNLOCK_TIMEOUT_SECONDS) -> bool:
    """Wait until no process holds the lock of `folder`. Return False after `timeout` seconds.

    After a forced deletion, the next pod of the same name is created while the old pod's processes still have their
    grace period. On the same Kubernetes node, both pods mount the same volume. This function keeps no lock: `Folder`
    takes it, and reports a conflict. A directory that cannot be inspected counts as unlocked.

    https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#pod-termination-forced
    """
    deadline = clock.now() + timeout
    warned = False
    while _is_locked(folder):
        if clock.now() >= deadline:
            return False
        if not warned:
            log.warning("%s is still in use by an earlier process with this pod's name: waiting for it to exit", folder)
            warned = True
        await asyncio.sleep(LOCK_POLL_SECONDS)
    return True


def _is_locked(folder: Path) -> bool:
    """Return whether another process holds the directory's lock, by briefly trying to take it."""
    try:
        handle = os.open(folder / LOCK_FILE, os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        return False
    finally:
        os.close(handle)  # this also releases the lock
    return False


# -- damaged files -------------------------------------------------------------------------------------------------
SET_ASIDE_SUFFIX: Final = ".damaged"
"""The suffix of damaged files, which a node keeps until it is a voter again. No release reads them."""


def set_aside(files: Files) -> None:
    """Rename all snapshots and segments as damaged, so that the node starts with a blank disk. Raises OSError."""
    for name in in_removal_order(files):
        files.rename(name, name + SET_ASIDE_SUFFIX)
        files.sync_names()


def in_removal_order(files: Files) -> list[str]:
    """Return the names of the snapshots, and then those of the segments from oldest to newest.

    If they are removed durably in this order, a crash leaves files that count as damaged, a complete log with its term
    and vote, or no log. It never leaves a log that lacks its end.
    """
    # Snapshots end in ".rss". Their names start with "snapshot-", which sorts before the "wal-" of segments.
    return sorted(name for name in files.names() if name.endswith((".rss", SEGMENT_SUFFIX)))


# -- rotation of the root key --------------------------------------------------------------------------------------
def renew_header(path: Path, new_header: Callable[[bytes], bytes]) -> bool:
    """Rewrite a file's header in place, and return whether it changed. Raises OSError, also for a damaged header.

    `new_header` takes the file's first sector and returns a header of the same length, with the same file key wrapped
    by the current root key. No record changes. A disk writes a sector atomically, so a crash leaves the old or the new
    header, and either can be opened while both root keys exist.
    """
    handle = os.open(path, os.O_RDWR | os.O_CLOEXEC)
    try:
        first_sector = os.pread(handle, wal_format.SECTOR_BYTES, 0)
        try:
            new = new_header(first_sector)
        except Fatal:
            raise OSError(errno.EBADMSG, f"the header of {path.name} is damaged") from None
        if first_sector.startswith(new):
            return False
        os.pwrite(handle, new, 0)
        os.fsync(handle)
        return True
    finally:
        os.close(handle)


def renew_log_headers(folder: Path, keys: FileKeys) -> None:
    """Rewrap the keys of all log segments. Call this in the WAL thread. Raises OSError."""
    for path in folder.glob(f"*{SEGMENT_SUFFIX}"):
        renew_header(path, lambda first: wal_format.rewrapped_header(first, keys))
