"""Asks the store whether secrets have changed since their import. A workload is admitted if that fails."""

import asyncio
import logging
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from raftsafe.client.errors import ClientError, Tolerating
from raftsafe.control.injector import omissions
from raftsafe.model.api.answers import History

TIMEOUT_SECONDS: Final = 1.5
"""How long to wait for the store. The API server waits two seconds for the review of a workload."""
THREADS: Final = 4

log = logging.getLogger("safe-control.webhook")


class ChangeFinder:
    """`read_history` takes a secret's full name. It may block, and raises ClientError."""

    def __init__(self, read_history: Callable[[str], History]) -> None:
        self._read_history = read_history
        self._threads = ThreadPoolExecutor(THREADS, "changes")  # dedicated, so a slow store blocks nothing else

    async def __call__(self, names: Sequence[str]) -> str:
        """Return the first of these secrets that is known to have changed, or ""."""
        reading = self._threads.submit(self._first_changed, names, time.monotonic() + TIMEOUT_SECONDS)
        try:
            return await asyncio.wait_for(asyncio.wrap_future(reading), TIMEOUT_SECONDS)
        except (TimeoutError, ClientError) as error:
            cause = error.code if isinstance(error, ClientError) else "timeout"
            log.warning("cannot tell whether a workload goes back to an outdated Secret %s: %s", names[0], cause)
            return ""

    def _first_changed(self, names: Sequence[str], deadline: float) -> str:
        for name in names:
            if time.monotonic() > deadline:
                raise TimeoutError
            with Tolerating("not_found"):
                if omissions.has_changed(self._read_history(name)):
                    return name
        return ""
