"""Reads the specs of SafeSecrets, so that the admin API can refuse a write that one of them would revert.

A store must accept writes while the API server is down, so a SafeSecret that cannot be read counts as absent. A value
that is written then still lasts (node/api/comebacks.py).
"""

import asyncio
import functools
import json
from collections.abc import Set
from typing import Final

from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.census import list_objects
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi

TIMEOUT_SECONDS: Final = 2.0
"""It leaves most of a request's deadline for its write."""
PAUSE_SECONDS: Final = 10.0
"""How long writes go unchecked after a failure, so that they do not all wait for the timeout."""
_MAX_READ_BY_NAME: Final = 16
"""The SafeSecrets of a larger batch are listed."""
_MAX_RESPONSE_BYTES: Final = 4 << 20
"""An object in etcd has up to 1.5 MiB."""


class SafeSecrets:
    def __init__(self, api: KubeApi, clock: Clock) -> None:
        self._api = api
        self._clock = clock
        self._paused_until = 0.0

    async def specs(self, names: Set[str]) -> dict[str, Document]:
        """Return the spec of each of these secrets that has a SafeSecret, unless that is being deleted."""
        if self._clock.now() < self._paused_until:
            return {}
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                if len(names) > _MAX_READ_BY_NAME:
                    return dict(await self._list(names))
                return dict(filter(None, [await self._read(name) for name in names]))
        except ApiUnavailable, TimeoutError, ValueError:
            self._paused_until = self._clock.now() + PAUSE_SECONDS
            return {}

    async def _read(self, name: str) -> tuple[str, Document] | None:
        path = kube_paths.SAFE_SECRETS.one(*name.split("/"))
        status, _, body = await self._api.request("GET", path, most=_MAX_RESPONSE_BYTES)
        # Only a missing object gets a Status. A server that does not know the kind, as in `safe dev`, has none.
        if status == 404 and b"NotFound" in body:
            return None
        if status != 200:
            raise ApiUnavailable(f"it returned {status}")
        return _named_spec({name}, json.loads(body))

    async def _list(self, names: Set[str]) -> list[tuple[str, Document]]:
        namespace, *others = {name.partition("/")[0] for name in names}
        root = kube_paths.root(kube_paths.SAFE_SECRETS.api_version)
        parse = functools.partial(_named_spec, names)
        return await list_objects(self._api, root, "safesecrets", "*" if others else namespace, parse)


def _named_spec(wanted: Set[str], resource: Document) -> tuple[str, Document] | None:
    metadata = resource["metadata"]
    name = f"{metadata['namespace']}/{metadata['name']}"
    return (name, resource["spec"]) if name in wanted and not metadata.get("deletionTimestamp") else None
