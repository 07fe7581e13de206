"""Turns an input that hangs, or that takes too much memory, into a finding."""

import resource
import signal
import sys
from collections.abc import Callable
from typing import Final

SECONDS: Final = 10
MEBIBYTES: Final = 1024


def limited(
    target: Callable[[bytes], None], *, seconds: float = SECONDS, mebibytes: int = MEBIBYTES
) -> Callable[[bytes], None]:
    """Use it in a process of its own, because it takes over SIGALRM and measures the whole process's peak memory."""

    def run(data: bytes) -> None:
        timed_out = False

        def interrupt(*_: object) -> None:
            nonlocal timed_out
            timed_out = True
            raise TimeoutError(f"the input took more than {seconds} s")

        signal.signal(signal.SIGALRM, interrupt)
        # The product may catch the error and go on, so the timer repeats, and the flag is checked afterwards.
        signal.setitimer(signal.ITIMER_REAL, seconds, seconds)
        try:
            target(data)
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
        if timed_out:
            interrupt()
        if _peak_mebibytes() > mebibytes:
            raise MemoryError(f"the process took more than {mebibytes} MiB")

    return run


def _peak_mebibytes() -> float:
    bytes_per_unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * bytes_per_unit / (1 << 20)
