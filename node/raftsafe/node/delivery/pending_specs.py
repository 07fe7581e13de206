"""Lets a new pod wait until safe-control has written the SafeSecrets that were applied together with its release.

Helm applies a SafeSecret after the workloads. Without this wait, a busy safe-control can lose the race against the new
image's first pod, which would then serve with the old key while the new one is on trial.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from raftsafe.model.kube import kube_paths
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.store import authors
from raftsafe.node.store.records import Record

LOOKUP_SECONDS: Final = 1.0
"""A pod is not kept waiting for an API server that takes longer."""
MAX_LOOKUPS: Final = 8
_MAX_RESPONSE_BYTES: Final = 4 << 20


class _Metadata(msgspec.Struct):
    generation: int


class _Status(msgspec.Struct, rename="camel"):
    observed_generation: int = 0


class _SafeSecret(msgspec.Struct):
    metadata: _Metadata
    status: _Status = msgspec.field(default_factory=_Status)


def _is_declared(record: Record) -> bool:
    """The newest version may be the store's own, as after an undo."""
    return any(version.author == authors.SAFESECRET for version in (record.content(), *record.history))


class PendingSpecs:
    """`get` returns a stored secret by its name."""

    def __init__(self, api: KubeApi, get: Callable[[str], Record | None]) -> None:
        self._api = api
        self._get = get

    async def first_of(self, namespace: str, names: Iterable[str]) -> str:
        """Return one of the namespace's secrets whose SafeSecret has a spec that safe-control has not seen, or ""."""
        own = (self._get(name) for name in sorted(names) if name.startswith(f"{namespace}/"))
        declared = [record.name for record in own if record and _is_declared(record)][:MAX_LOOKUPS]
        answers = await asyncio.gather(*map(self._is_pending, declared))
        return next((name for name, is_pending in zip(declared, answers, strict=True) if is_pending), "")

    async def _is_pending(self, secret: str) -> bool:
        namespace, _, name = secret.partition("/")
        path = kube_paths.SAFE_SECRETS.one(namespace, name)
        with contextlib.suppress(ApiUnavailable, TimeoutError, msgspec.DecodeError):
            async with asyncio.timeout(LOOKUP_SECONDS):
                status, _, body = await self._api.request("GET", path, most=_MAX_RESPONSE_BYTES)
            if status == 200:
                resource = msgspec.json.decode(body, type=_SafeSecret)
                return resource.status.observed_generation < resource.metadata.generation
        return False
