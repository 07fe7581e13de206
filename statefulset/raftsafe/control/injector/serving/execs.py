"""Reads the pod in which Velero is about to execute a hook, to find the prefix that the hook needs."""

import asyncio
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from raftsafe.control.injector import backup_hooks
from raftsafe.kube.api import Api
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document

THREADS: Final = 4


class PrefixFinder:
    """Answers the reviews of `pods/exec`, whose object is only a container's name and a command."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._threads = ThreadPoolExecutor(THREADS, "execs")  # dedicated, so slow requests block nothing else

    async def __call__(self, request: Mapping[str, Any]) -> list[str]:
        """Return the words that must precede the request's command. Raises UnavailableError or ForbiddenError."""
        reading = self._threads.submit(self._read_pod, request["namespace"], request["name"])
        pod = await asyncio.wrap_future(reading)
        return backup_hooks.prefix_in_running_pod(pod, request["object"].get("container", "")) if pod else []

    def _read_pod(self, namespace: str, name: str) -> Document | None:
        """safe-control may list pods, but not get them."""
        pods = self._api.items(kube_paths.PODS.within(namespace), fieldSelector=kube_paths.by_name(name))
        return next(pods, None)
