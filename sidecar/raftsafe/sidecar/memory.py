"""Protects the process's memory from other processes, and keeps its resident size small.

The memory holds the pod's secrets, so core dumps and debuggers are blocked. A sidecar runs in every pod, so unused
memory is returned to the kernel. A call that the kernel or the C library does not offer is skipped.

The memory is not locked against swap, because that would not cover the files, and locked memory cannot be released.
"""

import contextlib
import ctypes
import importlib
import math
import os
import resource
import sys
from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import asyncio  # the template process imports this module, and does not need asyncio

PR_SET_DUMPABLE: Final = 4
MADV_DONTNEED: Final = 4

RELEASE_DELAY_SECONDS: Final = 1.0
"""Minimum time from a dial or a write until the memory that it used is released."""
RELEASE_INTERVAL_SECONDS: Final = 6.0
"""Minimum time between two releases. A release takes 3 ms and causes page faults later, and the pods on a Kubernetes
node often change together, so releasing every second delays the next change.
"""

_libc = ctypes.CDLL(None)


def block_inspection() -> None:
    """Block core dumps and ptrace by the same user, with prctl(2). The core size limit covers kernels that ignore
    it.
    """
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with contextlib.suppress(AttributeError):
        _libc.prctl(PR_SET_DUMPABLE, 0, 0, 0, 0)


def mapped_files() -> frozenset[str]:
    """Return the paths of the files that are mapped into this process, or none if /proc cannot be read."""
    with contextlib.suppress(OSError), open("/proc/self/maps", encoding="utf-8", errors="surrogateescape") as file:
        # The sixth column of a mapping is the path of its file, if it has one.
        rows = [line.rstrip("\n").split(None, 5) for line in file]
        return frozenset(columns[5] for columns in rows if len(columns) == 6 and columns[5].startswith("/"))
    return frozenset()


def clean_ranges(lines: Iterable[str], files: Collection[str]) -> list[tuple[int, int]]:
    """Return (start, end) of the mappings of `files` whose pages can be dropped and read again from the file.

    `lines` are those of /proc/self/smaps (proc(5)). Such a mapping is private, not writable, and has no modified page
    in memory or in swap. Being read-only is not enough, because relocation modifies some read-only data.
    """
    ranges: list[tuple[int, int]] = []
    candidate: tuple[int, int] | None = None
    for line in lines:
        # A mapping starts with "start-end permissions offset device inode path", and "Name: size" lines follow. There
        # are thousands of those, so only the ones that matter are split.
        if "-" in line:
            columns = line.rstrip("\n").split(None, 5)
            start, _, end = columns[0].partition("-")
            is_read_only_file = len(columns) == 6 and columns[5] in files and columns[1] in ("r-xp", "r--p")
            candidate = (int(start, 16), int(end, 16)) if is_read_only_file else None
        # "Anonymous" counts the modified pages in memory, and "Swap", which comes later, those in swap.
        elif candidate and line.startswith("Anonymous:") and line.split()[1] == "0":
            ranges.append(candidate)
        elif candidate and line.startswith("Swap:") and line.split()[1] != "0" and candidate in ranges:
            ranges.remove(candidate)
    return ranges


def release(files: Collection[str]) -> None:
    """Return the memory that only startup and TLS handshakes needed to the kernel.

    This trims the heap and drops unmodified pages of `files`: about 10 MiB of code and data of Python and OpenSSL.
    Pages that are needed again come from the page cache, which all sidecars on the Kubernetes node share. Pass only
    files that were mapped before a second thread started, because the dynamic linker may still be relocating any other.
    """
    with contextlib.suppress(AttributeError, OSError, ValueError):
        _libc.malloc_trim(ctypes.c_size_t(0))
        with open("/proc/self/smaps", encoding="utf-8", errors="surrogateescape") as file:
            ranges = clean_ranges(file, files)
        for start, end in ranges:
            _libc.madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), ctypes.c_int(MADV_DONTNEED))


def seconds_until_release(since_last: float, jitter: float) -> float:
    """Return the seconds that must still pass before memory may be released again.

    `since_last` is the seconds since the last release, or infinity. `jitter`, from 0 to 1, keeps the pods on a
    Kubernetes node from all releasing at once.
    """
    return max(0.0, RELEASE_INTERVAL_SECONDS * (1 + jitter) - since_last)


class MemoryReleaser:
    """Releases memory once after a burst of dials and writes, then calls `on_released`.

    Create it before a second thread starts; see release().
    """

    def __init__(self, on_released: Callable[[], None]) -> None:
        self._files = mapped_files()
        """The files that were mapped at startup, whose unmodified pages may be dropped."""
        self._on_released = on_released
        self._timer: asyncio.TimerHandle | None = None
        self._released_at = -math.inf
        """The event loop's time of the last release."""

    def schedule(self, loop: asyncio.AbstractEventLoop, jitter: float) -> None:
        """Schedule a release, unless one is already scheduled."""
        if self._timer is None:
            seconds = max(RELEASE_DELAY_SECONDS, seconds_until_release(loop.time() - self._released_at, jitter))
            self._timer = loop.call_later(seconds, self._release, loop)

    def _release(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = None
        self._released_at = loop.time()
        release(self._files)
        self._on_released()


def resident_kib() -> int:
    """Return the resident size (VmRSS) of this process, or 0 if it is unknown."""
    try:
        with open("/proc/self/status", encoding="ascii", errors="replace") as file:
            return next((int(line.split()[1]) for line in file if line.startswith("VmRSS:")), 0)
    except OSError, ValueError, IndexError:
        return 0


def import_traceback_lightly() -> None:
    """Import `traceback`, and defer each of its own imports until it is used. Call this before importing asyncio.

    asyncio needs the module only to print tracebacks, which the sidecar never does. Its imports, such as pathlib and
    tokenize, would cost every pod 0.5 MiB.
    """
    mode = sys.get_lazy_imports()
    sys.set_lazy_imports("all")
    try:
        importlib.import_module("traceback")
    finally:
        sys.set_lazy_imports(mode)


def limit_resolver_threads() -> None:
    """Limit libuv to one resolver thread instead of four. A sidecar resolves one name at a time."""
    os.environ.setdefault("UV_THREADPOOL_SIZE", "1")
