"""Reads the LimitRanges and ResourceQuotas that a new pod has to fit, and the Services that may select it.

A pod is injected even if that fails.
"""

import asyncio
import functools
import logging
import weakref
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Final

from raftsafe.kube.api import Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.pod_summary import pick
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument

TIMEOUT_SECONDS: Final = 1.0
"""How long to wait for the policies. The API server waits twice as long for the webhook."""
THREADS: Final = 4

_Objects = tuple[MutableDocument, ...] | None

log = logging.getLogger("safe-control.webhook")


class PolicyReader:
    """Lists a namespace's policies for each review. Nothing is cached, because a LimitRange and the namespace's first
    pod are often created together. Reviews share a read that has not started yet, so a burst needs few.
    """

    def __init__(self, api: Api) -> None:
        self._api = api
        self._threads = ThreadPoolExecutor(THREADS, "policies")  # dedicated, so slow requests block nothing else
        self._newest_read = weakref.WeakValueDictionary[tuple[str, bool], Future[_Objects]]()
        """By namespace, and by whether it includes Services."""

    async def __call__(self, namespace: str, with_services: bool = False) -> _Objects:
        """Return the namespace's policies, or None if they cannot be read in time."""
        key = namespace, with_services
        reading = self._newest_read.get(key)
        if reading is None or reading.running() or reading.done():
            reading = self._newest_read[key] = self._threads.submit(self._read, *key)
        done, _ = await asyncio.wait([asyncio.wrap_future(reading)], timeout=TIMEOUT_SECONDS)
        if not done:
            _warn(namespace, "timeout")
            return None
        return done.pop().result()

    def _read(self, namespace: str, with_services: bool) -> _Objects:
        # Version 0 is served from the API server's cache, without a request to etcd.
        list_cached = functools.partial(self._api.items, resourceVersion="0")
        paths = kube_paths.LIMIT_RANGES.within(namespace), kube_paths.RESOURCE_QUOTAS.within(namespace)
        try:
            policies = [pick(policy, ("spec", "status")) for path in paths for policy in list_cached(path)]
            services = list_cached(kube_paths.SERVICES.within(namespace)) if with_services else ()
            return (*policies, *({"kind": "Service", "spec": service["spec"]} for service in services))
        except (UnavailableError, ForbiddenError) as error:
            _warn(namespace, str(error))
            return None


def _warn(namespace: str, cause: str) -> None:
    log.warning("cannot list LimitRanges and ResourceQuotas in %s, so the sidecar may not fit: %s", namespace, cause)
