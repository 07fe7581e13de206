"""Asks the API server about the pods of each canary, in the background, so that a slow server delays no decision.

Pods that read the secret only at startup can try a version only if safe-control restarts their workload.
"""

import asyncio
import functools
import math
from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass, field
from typing import Final

from raftsafe.model.kube import control
from raftsafe.node.base.clock import Clock
from raftsafe.node.canaries.health import Listing
from raftsafe.node.canaries.podless import PodlessWorkloads
from raftsafe.node.canaries.replicas import ReplicaReader, Replicas
from raftsafe.node.canaries.workloads import WorkloadLists, Workloads, compare
from raftsafe.node.delivery import policy
from raftsafe.node.kube.census import Census, Pod
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.store.canary import Canary
from raftsafe.node.store.records import Record

PAUSE_SECONDS: Final = 1.0
"""The shortest time between two lists for one canary."""
PAUSE_FACTOR: Final = 4
"""Seconds of pause for each second that a list took."""
QUIET_SECONDS: Final = 600.0
"""After this long without a change to its pods, a canary waits for a person or a date. The pause then grows too."""
MAX_PAUSE_SECONDS: Final = 30.0
MAX_VACANCY_PAUSE_SECONDS: Final = 5.0
"""The limit while a first pod is expected. It waits only briefly for its admission (delivery/first_set.py)."""
TIMEOUT_SECONDS: Final = 30.0
"""How long a list may take before the API server counts as unavailable."""
DEFAULT_NAMESPACE: Final = control.DEFAULT_NAMESPACE
CONTROL_ACCOUNT: Final = control.ACCOUNT


@dataclass
class _Watch:
    """The pod lists of one canary."""

    put_index: int
    """Identifies the version on trial."""
    changed_at: float
    """When its pods last differed from the list before, in monotonic seconds."""
    podless: PodlessWorkloads
    listing: Listing = field(default_factory=Listing)
    replicas: dict[str, Replicas] = field(default_factory=dict)
    """The last known state of each workload that asks for restarts, by namespace/Kind/name."""
    may_evict: dict[str, bool] = field(default_factory=dict)
    """Namespaces, and whether safe-control may evict pods there."""
    began: float = -math.inf
    """When the last list began, in monotonic seconds."""
    pause_seconds: float = 0.0
    """By how much a slow API server or a long quiet would delay the next list."""
    task: asyncio.Task[None] | None = None

    def is_due(self, canary: Canary, now: float) -> bool:
        pause_seconds = min(self.pause_seconds, MAX_VACANCY_PAUSE_SECONDS if canary.has_vacancy else MAX_PAUSE_SECONDS)
        return (self.task is None or self.task.done()) and now >= self.began + PAUSE_SECONDS + pause_seconds


def _takes_part(record: Record, pod: Pod) -> bool:
    """Return False for the applier, and for what remains of an evicted pod. The end of a Job's pod is a result."""
    is_remnant = pod.status is not None and pod.status.finished and bool(pod.workload)
    return not is_remnant and not policy.is_applier(record, pod.namespace, pod.serviceaccount)


class PodObserver:
    """Keeps the latest Listing of each canary. `namespace` is the store's own, or "" outside Kubernetes."""

    def __init__(self, api: KubeApi, namespace: str, clock: Clock) -> None:
        self._api = api
        self._namespace = namespace or DEFAULT_NAMESPACE
        self._clock = clock
        self._new_podless = functools.partial(PodlessWorkloads, api, namespace)
        self._census = Census(api, namespace, clock, with_finished=True)
        """Lists the pods that use a secret."""
        self._workloads = WorkloadLists(api, clock, self._census.turns)
        self._replicas = ReplicaReader(api, self._namespace, CONTROL_ACCOUNT, clock, self._census.turns)
        self._watches: dict[str, _Watch] = {}
        """The pod lists of each observed canary, by secret name."""

    def latest(self, record: Record, candidates: Collection[str]) -> Listing:
        """Return the latest listing for the canary of `record` without waiting, and start a new list if one is due.

        `candidates` are the service accounts (namespace/name) whose pods might be restarted with the version.
        """
        assert record.trying is not None
        watch = self._watches.get(record.name)
        if watch is None or watch.put_index != record.trying.index:
            # Cancel any list that is still running for the previous version.
            self.keep_only(self._watches.keys() - {record.name})
            watch = _Watch(record.trying.index, self._clock.now(), self._new_podless(record))
            self._watches[record.name] = watch
        if watch.is_due(record.trying, self._clock.now()):
            namespaces = {account.partition("/")[0] for account in candidates}
            watch.task = asyncio.create_task(self._refresh(watch, record, namespaces))
        return watch.listing

    def replicas(self, record: Record) -> Mapping[str, Replicas]:
        """Return the state of the workloads as of the `latest` listing, or of the last one that could read them."""
        return watch.replicas if (watch := self._watches.get(record.name)) else {}

    def keep_only(self, secrets: Collection[str]) -> None:
        """Stop observing every secret that is not in `secrets`."""
        for name in self._watches.keys() - set(secrets):
            if task := self._watches.pop(name).task:
                task.cancel()

    async def _refresh(self, watch: _Watch, record: Record, namespaces: set[str]) -> None:
        """List the pods, find out which of them safe-control could restart in `namespaces`, and schedule the next list.

        On a failure, the previous listing is kept together with the error.
        """
        began = self._clock.now()
        may_restart = dict(watch.listing.may_restart)
        wall_ms = self._clock.wall_ms()
        pods_before = watch.listing.pods
        listing_seconds_before = self._census.turns.listing_seconds
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                listed = await self._census.of(record, with_unscheduled=True)
                pods = [pod for pod in listed if _takes_part(record, pod)]
                namespaces |= {pod.namespace for pod in pods if pod.restarts}
                podless = await watch.podless.find(record, pods)
                namespaces |= {group.partition("/")[0] for group in podless}
                for namespace in sorted(namespaces - may_restart.keys()):
                    may_restart[namespace] = await self._api.may_restart(self._namespace, CONTROL_ACCOUNT, namespace)
                workloads = await self._read_workloads(watch, record, pods, podless.keys())
            watch.listing = Listing(
                pods,
                began,
                may_restart=tuple(may_restart.items()),
                kept=frozenset(workloads.kept),
                outdated=frozenset(workloads.outdated),
                # One failed read must not shorten an observation.
                min_ready_seconds={**watch.listing.min_ready_seconds, **workloads.min_ready_seconds},
                wall_ms=wall_ms,
                podless={group: each for group, each in podless.items() if may_restart[group.partition("/")[0]]},
            )
        except ApiUnavailable as error:
            watch.listing = watch.listing._replace(error=error.reason)
        except TimeoutError:
            watch.listing = watch.listing._replace(error=f"no response within {TIMEOUT_SECONDS:g} s")
        now = self._clock.now()
        if watch.listing.pods != pods_before or watch.listing.error:
            watch.changed_at = now
        busy_seconds = self._census.turns.listing_seconds - listing_seconds_before
        watch.began = began
        watch.pause_seconds = max(PAUSE_FACTOR * busy_seconds, (now - watch.changed_at - QUIET_SECONDS) / 10)

    async def _read_workloads(self, watch: _Watch, record: Record, pods: list[Pod], podless: Set[str]) -> Workloads:
        """Read the workloads whose pods may start with the version, and update `watch.replicas` while it is needed."""
        owned = [pod for pod in pods if pod.workload and (pod.restarts or pod.created_ms > record.written_ms)]
        documents = await self._workloads.documents(owned)
        if record.trying is not None and record.trying.restart_stage != "all":
            restarted = {pod.group for pod in owned if pod.restarts}.union(podless)
            watch.replicas |= await self._replicas.of(restarted, documents, watch.may_evict)
        return compare(owned, documents)
