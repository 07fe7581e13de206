"""Asks the API server about the pods and workloads of a canary."""

import asyncio
from collections.abc import Iterable, Set
from typing import Final, NamedTuple

from raftsafe.model.kube import control
from raftsafe.node.base.clock import Clock
from raftsafe.node.canaries.look import Listing
from raftsafe.node.canaries.workloads import WorkloadLists
from raftsafe.node.kube.census import Census, Pod
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.store.quotas import namespace_of
from raftsafe.node.store.records import Record

TIMEOUT_SECONDS: Final = 30.0
"""How long a listing may take before the API server counts as unavailable."""
PERMISSION_SECONDS: Final = 10.0
"""How long the answer is kept that safe-control may not restart workloads. The permission is kept ten times as long."""


class _Permission(NamedTuple):
    is_granted: bool
    until: float


def _restartable(pods: Iterable[Pod]) -> set[str]:
    return {pod.group for pod in pods if pod.workload}


class PodObserver:
    """`namespace` is the store's own, or "" outside Kubernetes."""

    def __init__(self, api: KubeApi, namespace: str, clock: Clock) -> None:
        self._api = api
        self._namespace = namespace or control.DEFAULT_NAMESPACE
        self._clock = clock
        self._census = Census(api, namespace, clock)
        self._workloads = WorkloadLists(api, clock, self._census.turns)
        self._permissions: dict[str, _Permission] = {}

    @property
    def busy_seconds(self) -> float:
        """How long the API server has worked on all lists so far."""
        return self._census.turns.listing_seconds

    async def list(self, record: Record, expected: Set[str]) -> Listing:
        """List the pods that use a secret, their workloads, and the `expected` ones. Raises ApiUnavailable."""
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                return await self._list(record, expected)
        except TimeoutError:
            raise ApiUnavailable(f"no response within {TIMEOUT_SECONDS:g} s") from None

    async def _list(self, record: Record, names: Set[str]) -> Listing:
        # The workloads come first. Their status would otherwise count pods that the list lacks, and a restart that has
        # just happened would look like one that is still needed.
        while True:
            wall_ms = self._clock.wall_ms()
            documents = await self._workloads.documents(names)
            pods = await self._census.of(record, with_unscheduled=True)
            if (owners := _restartable(pods)) <= names:
                break
            names = names | owners
        namespaces = {pod.namespace for pod in pods if pod.restarts}
        allowed = [namespace for namespace in sorted(namespaces) if await self._may_restart(namespace)]
        served = await self._served_checks(namespace_of(record.name), pods)
        return Listing(wall_ms, pods, documents, frozenset(allowed), served)

    async def _served_checks(self, namespace: str, pods: Iterable[Pod]) -> frozenset[str]:
        """List the whole namespace only if the pods that use the secret leave a doubt about their check's port."""
        own = [pod for pod in pods if pod.namespace == namespace]
        if any(pod.verifies for pod in own) or not any(pod.has_optional_check for pod in own):
            return frozenset()
        return await self._census.served_checks(namespace)

    async def _may_restart(self, namespace: str) -> bool:
        now = self._clock.now()
        known = self._permissions.get(namespace)
        if known is None or now >= known.until:
            self._permissions = {name: each for name, each in self._permissions.items() if now < each.until}
            is_granted = await self._api.may_restart(self._namespace, control.ACCOUNT, namespace)
            known = _Permission(is_granted, now + PERMISSION_SECONDS * (10 if is_granted else 1))
            self._permissions[namespace] = known
        return known.is_granted
