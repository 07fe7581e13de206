"""Asks the store whether the secrets that an update drops have changed since they were copied.

Anyone can send a review. So the store is asked only about a workload that the API server has with the same UID, which
a stranger cannot guess, and only about the secrets that this workload replaces.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from raftsafe.client.errors import ClientError, Tolerating
from raftsafe.control.injector import omissions
from raftsafe.control.injector.admission import dropped_secrets
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api.answers import History
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document

THREADS: Final = 4

log = logging.getLogger("safe-control.webhook")


class ChangeFinder:
    """`read_object` takes a path of the API server, and `read_history` a secret's full name. Both may block."""

    def __init__(self, read_object: Callable[[str], Document | None], read_history: Callable[[str], History]) -> None:
        self._read_object = read_object
        self._read_history = read_history
        self._threads = ThreadPoolExecutor(THREADS, "changes")  # dedicated, so a slow store blocks nothing else

    async def __call__(self, review: Mapping[str, Any], timeout: float) -> dict[str, str] | None:
        """Return the changed secrets that an update drops, with their newest stamps, or None if nobody can tell."""
        if not dropped_secrets(review):
            return {}
        reading = self._threads.submit(self._changed, review["request"], time.monotonic() + timeout)
        try:
            return await asyncio.wait_for(asyncio.wrap_future(reading), timeout)
        except (TimeoutError, ClientError, UnavailableError, ForbiddenError) as error:
            cause = error.code if isinstance(error, ClientError) else type(error).__name__
            log.warning("cannot tell whether a workload goes back to an outdated Secret: %s", cause)
            return None

    def _changed(self, request: Mapping[str, Any], deadline: float) -> dict[str, str]:
        claimed = request["oldObject"]["metadata"]
        path = kube_paths.workloads(request["kind"]["kind"]).one(request["namespace"], str(claimed.get("name")))
        stored = self._read_object(path)
        if stored is None or stored["metadata"]["uid"] != claimed.get("uid"):
            return {}
        changed = {}
        for name, stamp in dropped_secrets({"request": {**request, "oldObject": stored}}).items():
            if time.monotonic() > deadline:
                raise TimeoutError
            with Tolerating("not_found"):
                history = self._read_history(name)
                if omissions.has_changed(history, stamp):
                    changed[name] = omissions.newest_stamp(history)
        return changed
