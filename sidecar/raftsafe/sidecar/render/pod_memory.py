"""Lets a template grow only into memory that its pod really has.

A pod-level limit is shared with the application, and a container cannot read its pod's cgroup. So the kernel is asked:
at any limit, it discards pages that are marked MADV_FREE before it kills a process (madvise(2)). While it keeps a
*cushion* of such pages, that much memory is free. An ordinary template needs too little to cause a measurement.

The application can still take the memory afterwards. crashes.py covers that.
"""

import contextlib
import gc
import math
import mmap
import resource
import time
from collections.abc import Callable, Iterator
from typing import Final

from raftsafe.sidecar.render import headroom

_MADV_FREE: Final = 8
"""From Linux's mman-common.h. A Python that was built for old systems, as conda-forge's is, has no mmap.MADV_FREE."""
_UNMEASURED_BYTES: Final = 4 << 20
_CUSHION_BYTES: Final = 8 << 20
_STEP_BYTES: Final = 2 << 20
_PIECE_BYTES: Final = 256 << 10
"""How much of the cushion is filled at a time. The kernel cannot discard a piece until it is marked."""


def run(render: Callable[[], bytes]) -> bytes:
    """Call `render`, with twice the memory each time that it runs out. Raises MemoryError if there is no more."""
    cpu_limit, max_cpu_limit = resource.getrlimit(resource.RLIMIT_CPU)
    started = time.process_time()
    wanted = _UNMEASURED_BYTES
    granted = wanted
    while granted == wanted:
        # Without memory, a function of C can also fail with SystemError. ImportError comes from the one import that
        # preload.py cannot foresee: that of a codec, if the template computes the name of the method `encode`.
        with contextlib.suppress(MemoryError, ImportError, SystemError), _growth_limit(granted):
            return render()
        gc.collect()
        wanted *= 2
        try:
            granted = _available(wanted)
        except OSError:  # this kernel lacks MADV_FREE, or the process's own limits leave no room for the cushion
            return render()
        # The attempts that were cut short do not count toward the template's CPU time.
        spent = math.ceil(time.process_time() - started)
        resource.setrlimit(resource.RLIMIT_CPU, (min(cpu_limit + spent, max_cpu_limit), max_cpu_limit))
    with _growth_limit(granted):
        return render()


@contextlib.contextmanager
def _growth_limit(size: int) -> Iterator[None]:
    """Let the process grow by at most `size` bytes, within the limit that it has."""
    before = resource.getrlimit(resource.RLIMIT_DATA)
    soft, hard = before
    used = headroom.data_bytes()
    if used is not None and (soft == resource.RLIM_INFINITY or used + size < soft):
        resource.setrlimit(resource.RLIMIT_DATA, (used + size, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, before)


def _available(wanted: int) -> int:
    """Return how many of the `wanted` bytes this process can take. Raises OSError.

    It takes them in steps, because the kernel gives up the pod's page cache only for memory that it cannot discard.
    """
    with contextlib.ExitStack() as mappings:
        cushion = mappings.enter_context(mmap.mmap(-1, _CUSHION_BYTES, mmap.MAP_PRIVATE))
        with contextlib.suppress(OSError):  # a kernel without huge pages
            cushion.madvise(mmap.MADV_NOHUGEPAGE)
        for taken in range(0, wanted, _STEP_BYTES):
            kept = _refill(cushion)
            if kept < 2 * _STEP_BYTES:
                return taken
            try:
                mappings.enter_context(mmap.mmap(-1, _STEP_BYTES, mmap.MAP_PRIVATE | mmap.MAP_POPULATE))
            except OSError:  # the process's own limit is less than a step beyond the cushion
                return min(wanted, taken + kept + _STEP_BYTES)
    return wanted


def _refill(cushion: mmap.mmap) -> int:
    """Write to each page of the cushion, and return how many bytes the kernel has kept. A discarded page reads as 0."""
    marks = b"\1" * (_PIECE_BYTES // mmap.PAGESIZE)
    for start in range(0, _CUSHION_BYTES, _PIECE_BYTES):
        cushion[start : start + _PIECE_BYTES : mmap.PAGESIZE] = marks
        cushion.madvise(_MADV_FREE, start, _PIECE_BYTES)
    return cushion[:: mmap.PAGESIZE].count(1) * mmap.PAGESIZE
