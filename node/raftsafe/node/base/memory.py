"""Returns freed memory to the kernel, so that a node's resident size follows what it holds.

Every TLS connection allocates a buffer of 256 KiB, and touches little of it. As connections come and go, other data
passes through the same pages, until the whole heap is resident. By itself, glibc returns only the end of the heap.
"""

import asyncio
import ctypes
import time
from typing import Final

from raftsafe.node.base.ticks import next_tick

TRIM_INTERVAL_SECONDS: Final = 5.0
MAX_CPU_SHARE: Final = 0.001
"""Trimming a large heap takes longer, and is then done less often."""

_libc = ctypes.CDLL(None)


def trim_heap() -> float:
    """Return the heap's free pages to the kernel, and return the CPU time that this took. Only glibc can do that."""
    began = time.thread_time()
    if (malloc_trim := getattr(_libc, "malloc_trim", None)) is not None:
        malloc_trim(ctypes.c_size_t(0))
    return time.thread_time() - began


async def keep_heap_trimmed() -> None:
    while True:
        await next_tick(TRIM_INTERVAL_SECONDS)
        await asyncio.sleep(trim_heap() / MAX_CPU_SHARE)
