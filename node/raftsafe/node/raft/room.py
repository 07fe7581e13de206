"""Keep a reserve of space on a node's volume, and decide what to give up when the volume is full.

Deleting a secret needs space too: for a log record, and then for a new snapshot beside the old one. The file `reserve`
has no content, and occupies that space so that nothing else on the volume can take it. An older snapshot and damaged
files that were set aside count toward the reserve. When space runs out, the older snapshot is deleted first, then the
reserve shrinks, and the files that were set aside go last.

The reserve has room for the next snapshot and up to 16 MiB of log. A node that has used it up stops acknowledging and
leading until there is space. Canary steps and undos, and adding or retiring keys, may use it as deletions do.

The log's segment files end in ".seg", snapshots in ".rss", and files that are still being written in ".part".
"""

import contextlib
import errno
import logging
import math
import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from raftsafe.node.raft.files import SET_ASIDE_SUFFIX

RESERVE_FILE: Final = "reserve"
LOG_RESERVE_BYTES: Final = 16 << 20
"""The reserve for the log: enough for tens of thousands of revokes, deletes and purges. A volume below 128 MiB reserves
an eighth of its size instead.
"""
SLACK_BYTES: Final = 64 << 10
"""Extra space to release with each request, because file systems allocate whole blocks."""
FREEING_DELAY_SECONDS: Final = 3.0
"""How long a file system may take to free the space of a deleted file."""
PARTIAL_SNAPSHOTS: Final = ("saving.part", "receiving.part")
DISK_FULL_ERRNOS: Final = frozenset({errno.ENOSPC, errno.EDQUOT})
log = logging.getLogger("raft")


class Space(NamedTuple):
    """One measurement of the volume, in bytes."""

    total: int = 0
    free: int = 0
    room: int = 0
    """What ordinary writes may still use; negative while the reserve is in use."""
    needed: int = 0
    """The volume size that would hold this store with room to grow."""
    log_reserve: int = 0
    """The part of the reserve that is for the log."""
    set_aside: int = 0
    """The size of the damaged files that were set aside."""
    largest_snapshot: int = 0
    """The largest snapshot that would fit twice, and with a short log, if this node's files were deleted."""


def _kept_for_log(log_reserve: int, available: int) -> int:
    """Return how many of the `available` bytes a snapshot must leave for the log."""
    return min(log_reserve, available) // 4


def compute_space(total: int, free: int, reserved: int, used: int, snapshot: int) -> Space:
    """Compute the room and the recommended size of a volume.

    `reserved` is held for the log and the next snapshot, `used` is the size of the log and the newest snapshot, and
    `snapshot` is the size of the next snapshot.
    """
    log_reserve = min(LOG_RESERVE_BYTES, total // 8)
    used_by_others = max(0, total - free - reserved - used)
    # Two snapshots, a log of half a snapshot (which triggers the next one), the reserve and a margin.
    needed = used_by_others + snapshot * 5 // 2 + log_reserve + min(256 << 20, total // 8)
    # The room is what remains after the next snapshot, the log's reserve, and a margin of a quarter of that reserve.
    room = free + reserved - snapshot - log_reserve * 5 // 4
    available = free + reserved + used
    largest_snapshot = (available - _kept_for_log(log_reserve, available)) // 2
    return Space(total, free, room, needed, log_reserve, largest_snapshot=largest_snapshot)


class VolumeReserve:
    """Manages the reserve file. Every method blocks, and may be called from any thread."""

    def __init__(self, folder: Path, older: Callable[[], list[Path]]) -> None:
        """Manage the reserve in `folder`. `older()` returns the snapshots before the one in use."""
        self._folder = folder
        self._older = older
        self._reserve = folder / RESERVE_FILE
        self._device = os.stat(folder).st_dev
        """The volume's device number. A different number later means that the volume was unmounted."""
        self._lock = threading.Lock()
        # The two parts of the reserve: the bytes for the log, and the expected size of the next snapshot.
        self._log_reserve = LOG_RESERVE_BYTES
        self._snapshot_bytes = 0
        self._settled = 0, 0, 0.0
        """(Bytes used by others, bytes used by this node's files, time) of the last measurement with no deletion
        pending.
        """

    def fill_and_measure(self, snapshot: int, now: float) -> Space:
        """Fill the reserve as far as possible for a next snapshot of this size, and measure the volume. Raises
        OSError.
        """
        with self._lock:
            self._snapshot_bytes = snapshot
            sizes, reclaimable, reserve_is_complete = self._fill()
            total = self._total_bytes()
            reserve = _size(self._reserve)
            free = (
                self._free_bytes() if reserve_is_complete else 0
            )  # a quota can refuse space that the file system reports as free
            # An empty file counts as one byte, so that the sum is 0 only if no file is set aside.
            set_aside = sum(max(1, size) for path, size in sizes.items() if path.suffix == SET_ASIDE_SUFFIX)
            own_bytes = set_aside + sum(
                size for path, size in sizes.items() if path.suffix in (".seg", ".rss", ".part")
            )
            free += self._bytes_being_freed(total - free - reserve - own_bytes, own_bytes, now)
            return compute_space(total, free, reserve + reclaimable, own_bytes - reclaimable, snapshot)._replace(
                set_aside=set_aside
            )

    def expect_snapshot(self, snapshot: int) -> None:
        """Set the size of the next snapshot, for use before the first measurement."""
        self._snapshot_bytes = snapshot

    def refill(self) -> None:
        """Fill the reserve right after files were deleted, before something else on the volume takes their space."""
        with self._lock, contextlib.suppress(OSError):
            self._fill()

    def _fill(self) -> tuple[dict[Path, int], int, bool]:
        """Resize the reserve file to what the log and the next snapshot need.

        Return the size of each file, the bytes in other files that count toward the reserve, and whether the reserve
        reached its full size.
        """
        if os.stat(self._folder).st_dev != self._device:
            raise OSError(errno.ENODEV, "the volume is not mounted")
        # A file that is renamed meanwhile raises, rather than being left out of the sums.
        sizes = {path: path.lstat().st_size for path in self._folder.iterdir()}
        older = sorted(path for path in sizes if path.suffix == ".rss")[:-1]
        removable = {*older, *(path for path in sizes if path.suffix == SET_ASIDE_SUFFIX)}
        reclaimable = sum(size for path, size in sizes.items() if path in removable or path.name in PARTIAL_SNAPSHOTS)
        self._log_reserve = min(LOG_RESERVE_BYTES, self._total_bytes() // 8)
        # Round the size up to an eighth of the log's reserve, so that most calls find the file at the wanted size.
        step = max(1, self._log_reserve // 8)
        needed = self._log_reserve + max(0, self._snapshot_bytes - reclaimable)
        wanted = math.ceil(needed / step) * step
        complete = sizes.get(self._reserve) == wanted or self._resize(self._reserve, wanted)
        return sizes, reclaimable, complete

    def _total_bytes(self) -> int:
        volume = os.statvfs(self._folder)
        if not volume.f_blocks:
            raise OSError(errno.ENOSYS, "the file system does not report its size")
        return volume.f_blocks * volume.f_frsize

    def _bytes_being_freed(self, others: int, own: int, now: float) -> int:
        """Estimate the space of this node's deleted files that the file system has not freed yet.

        `own` is the size of this node's files, and `others` is the rest of the used space, without the reserve. Space
        that is not freed yet shows as a rise in `others` together with a fall in `own`, compared with the last
        measurement that had no such space.
        """
        settled_others, settled_own, settled_at = self._settled
        freeing = min(others - settled_others, settled_own - own) if now < settled_at + FREEING_DELAY_SECONDS else 0
        if freeing <= 0:
            self._settled = others, own, now
        return max(0, freeing)

    def free_for_log(self, size: int) -> bool:
        """Free space for a log write of `size` bytes that did not fit. Return whether anything was freed.

        Each call gives up only one thing, in the order that the module docstring gives.
        """
        with self._lock, contextlib.suppress(OSError):
            if self._drop_older():
                with contextlib.suppress(OSError):
                    self._fill()
                return True
            if _size(self._reserve):
                self._release(size + SLACK_BYTES)
                return True
            return self._drop_set_aside()
        return False

    def allocate_snapshot(self, part: Path, size: int) -> None:
        """Allocate up to `size` bytes for the snapshot file `part`, leaving a quarter of the log's reserve.

        If less than that reserve remains, a quarter of the remainder is left, because only a snapshot can remove a log
        that has used up the rest.

        Space is taken from the older snapshots, then from the reserve, and last from the files that were set aside.
        Errors are ignored, because writing the snapshot reports them.
        """
        with self._lock, contextlib.suppress(OSError):
            self._drop_older()
            kept_for_log = _kept_for_log(self._log_reserve, _size(self._reserve) + _size(part))
            while not self._resize(part, size):  # the log may take some of what is freed
                spare = _size(self._reserve) - kept_for_log
                if spare > 0:
                    self._release(min(spare, max(size - _size(part) - self._free_bytes(), 0) + SLACK_BYTES))
                elif not self._drop_set_aside():
                    return

    def has_set_aside(self) -> bool:
        return any(self._folder.glob(f"*{SET_ASIDE_SUFFIX}"))

    def drop_set_aside(self) -> bool:
        """Delete the damaged files that were set aside, and return whether there were any. Raises OSError."""
        with self._lock:
            return self._drop_set_aside()

    def _drop_set_aside(self) -> bool:
        paths = list(self._folder.glob(f"*{SET_ASIDE_SUFFIX}"))
        for path in paths:
            path.unlink(missing_ok=True)
        if paths:
            folder = os.open(self._folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                os.fsync(folder)
            finally:
                os.close(folder)
            log.info("deleted %d damaged files that were set aside", len(paths))
        return bool(paths)

    def _drop_older(self) -> bool:
        """Delete the snapshots before the one in use, and return whether there were any."""
        paths = self._older()
        for path in paths:
            path.unlink(missing_ok=True)
        return bool(paths)

    def _release(self, size: int) -> None:
        """Shrink the reserve file by `size` bytes."""
        os.truncate(self._reserve, max(0, _size(self._reserve) - size))

    def _free_bytes(self) -> int:
        volume = os.statvfs(self._folder)
        return volume.f_bavail * volume.f_frsize

    def _resize(self, path: Path, size: int) -> bool:
        """Allocate or truncate a file to `size`, as far as there is space. Return whether it has that size now."""
        try:
            handle = os.open(path, os.O_CREAT | os.O_RDWR | os.O_CLOEXEC, 0o600)
            try:
                current = os.fstat(handle).st_size
                if size <= current:
                    os.ftruncate(handle, size)
                    return True
                growth = min(size - current, self._free_bytes())
                if growth:
                    os.posix_fallocate(handle, current, growth)
                return current + growth == size
            finally:
                os.close(handle)
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:
                raise
            return False


def _size(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0
