"""Creates a namespace's CA bundle while its first pod is admitted, so that the kubelet finds it at the first attempt.

Only the controller updates a bundle (tasks.py). It also creates one that could not be created here.
"""

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from raftsafe.control.controller import bundle
from raftsafe.control.controller.namespaces.deletions import inherits_grants
from raftsafe.install.installation import NAMESPACE
from raftsafe.kube.api import Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.kube import kube_paths
from raftsafe.sidecar.wire import names

_WAIT_SECONDS: Final = 0.5
"""How long an admission waits. The check then goes on, while the pod is stored and scheduled."""
_REUSE_SECONDS: Final = 3.0
"""How long a finished check also serves later pods. Deleting a namespace and creating it again takes longer."""
_MAX_CHECKS: Final = 256
"""Limits the queue while the API server is slow."""
_THREADS: Final = 2

_log = logging.getLogger("safe-control.webhook")


class BundleCreator:
    """Creates missing bundles for the store in `store_namespace`. `ca` returns its CA, and may block or raise
    UnavailableError.
    """

    def __init__(self, api: Api, ca: Callable[[], str], store_namespace: str = NAMESPACE) -> None:
        self._api = api
        self._ca = ca
        self._store_namespace = store_namespace
        self._threads = ThreadPoolExecutor(_THREADS, "bundles")
        self._checks: dict[str, asyncio.Future[None]] = {}

    async def __call__(self, namespace: str) -> None:
        """Wait briefly until the namespace has a bundle. A failure is logged, and denies no pod."""
        check = self._checks.get(namespace)
        if check is None and names.is_namespace(namespace) and len(self._checks) < _MAX_CHECKS:
            loop = asyncio.get_running_loop()
            check = self._checks[namespace] = loop.run_in_executor(self._threads, self._create_if_missing, namespace)
            check.add_done_callback(lambda _: loop.call_later(_REUSE_SECONDS, self._checks.pop, namespace))
        if check is not None and not check.done():
            await asyncio.wait([check], timeout=_WAIT_SECONDS)

    def _create_if_missing(self, namespace: str) -> None:
        path = kube_paths.CONFIG_MAPS.within(namespace)
        try:
            if self._api.get(kube_paths.below(path, bundle.BUNDLE)) is not None:
                return
            if inherits_grants(self._api, self._store_namespace, namespace):
                return
            if self._api.create(path, bundle.bundle(self._ca())):
                _log.info("CA bundle published to %s", namespace)
        except (UnavailableError, ForbiddenError) as error:
            _log.warning("cannot publish the CA bundle to %s, so a new pod may wait for it: %s", namespace, error)
