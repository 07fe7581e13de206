"""Ends a review that takes too much CPU time or memory. All namespaces share the webhook's one event loop.

A review is linear in the size of its pod, but a limit on that size would deny pods that are large and cheap. So a timer
measures the review itself. It counts CPU time, which neither a busy Kubernetes node nor a CPU limit adds to.
"""

import gc
import mmap
import signal
import threading
import time
import traceback
from collections.abc import Callable
from types import FrameType
from typing import Final

_CPU_SECONDS: Final = 0.6
"""The rest of a second is for decoding the largest request, and for encoding the response."""
_MEMORY_BYTES: Final = 64 << 20
_TICK_SECONDS: Final = 0.01


class OverBudget(BaseException):
    """Can be raised anywhere in a review, so no handler for a review's own errors may catch it."""

    def __init__(self, limit: str) -> None:
        super().__init__(
            f"the pod is too large: its review exceeds the limit of {limit}; use fewer containers, variables or "
            "volumes, or shorter annotations"
        )


def run[Result](review: Callable[[], Result]) -> Result:
    """Return the result of a pure function, or raise OverBudget. Only the main thread, which serves reviews, is
    limited.
    """
    if threading.current_thread() is not threading.main_thread():
        return review()
    deadline = time.thread_time() + _CPU_SECONDS
    ceiling = 0

    def check(_: int, frame: FrameType | None) -> None:
        nonlocal deadline, ceiling
        callers = [each.f_code for each, _ in traceback.walk_stack(frame)] if frame else []
        if _interruptible.__code__ not in callers:
            return
        # Most reviews end before the first tick, and never read the memory.
        resident = _resident_bytes()
        ceiling = ceiling or resident + _MEMORY_BYTES
        in_review = callers[: callers.index(_interruptible.__code__)]
        if any("importlib._bootstrap" in code.co_filename for code in in_review):
            deadline = time.thread_time() + _CPU_SECONDS  # Jinja2 is loaded once, which is no pod's fault
        elif resident > ceiling:
            raise OverBudget(f"{_MEMORY_BYTES >> 20} MiB")
        elif time.thread_time() > deadline:
            raise OverBudget(f"{_CPU_SECONDS:g} s of CPU time")

    # The handler stays afterwards. A last signal may be on its way to another thread, and would end the process.
    signal.signal(signal.SIGPROF, check)
    signal.setitimer(signal.ITIMER_PROF, _TICK_SECONDS, _TICK_SECONDS)
    was_collecting = gc.isenabled()
    gc.disable()  # a collection would charge this pod for other objects, and their finalizers could be interrupted
    try:
        return _interruptible(review)
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        if was_collecting:
            gc.enable()


def _interruptible[Result](review: Callable[[], Result]) -> Result:
    """The timer raises only while this is on the stack, and so never in the code that stops it."""
    return review()


def _resident_bytes() -> int:
    """Return the process's resident memory, or 0 on a system without /proc."""
    try:
        with open("/proc/self/statm", "rb") as file:
            return int(file.read().split()[1]) * mmap.PAGESIZE
    except OSError:
        return 0
