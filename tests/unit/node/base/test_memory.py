"""Freed memory goes back to the kernel."""

import asyncio
import platform
from pathlib import Path

import pytest

from raftsafe.node.base import memory

from ....waiting import eventually


def resident_mib() -> float:
    status = Path("/proc/self/status").read_text()
    return int(status.partition("RssAnon:")[2].split()[0]) / 1024


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has malloc_trim")
async def test_holes_in_the_heap_are_returned(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "TRIM_INTERVAL_SECONDS", 0.01)
    blocks = [bytearray(b"x") * (64 << 10) for _ in range(1000)]
    del blocks[::2]
    before = resident_mib()
    trimming = asyncio.create_task(memory.keep_heap_trimmed())
    try:
        await eventually(lambda: resident_mib() <= before - 20, "the heap is trimmed", seconds=30, error=TimeoutError)
    finally:
        trimming.cancel()
    assert resident_mib() <= before - 20
