"""Release the kills of a plan at their scheduled times.

Kills that would fall after the end of the run, because earlier recoveries were slow, are skipped. The verdict counts
them.
"""

import time
from collections.abc import Iterator, Sequence

from raftsafe.dev.chaos.plan import Kill


def scheduled(kills: Sequence[Kill], duration: float) -> Iterator[Kill]:
    """Yield each kill at its time, and then sleep until `duration` seconds have passed since the start."""
    began = time.monotonic()
    end = began + duration
    for kill in kills:
        time.sleep(max(0.0, began + kill.at - time.monotonic()))
        if time.monotonic() >= end:
            break
        yield kill
    time.sleep(max(0.0, end - time.monotonic()))
