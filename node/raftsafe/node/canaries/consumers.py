"""Asks the API server how the workloads that use a secret are configured, for users who may not read them.

The result is only shown. It decides nothing, and leaves out the secret's applier, which takes no part in a canary.
"""

import asyncio
import functools
import math
from collections.abc import Mapping, Sequence, Set
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.api.evidence import NoFirstPod, NotHeld
from raftsafe.model.api.roles import decide_roles
from raftsafe.model.kube import cut_off, kube_paths, pods, rolling_update
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.timestamps import milliseconds
from raftsafe.model.kube.workload import RESTARTABLE_KINDS, template_of
from raftsafe.model.kube.workloads import waits_for_unready_pods, wants_pods
from raftsafe.node.base.clock import Clock
from raftsafe.node.canaries.bystanders import is_bystander
from raftsafe.node.canaries.cut_off import must_connect
from raftsafe.node.canaries.first_pods import WorkloadView
from raftsafe.node.canaries.health import OBSERVATION_SECONDS, STATUS_DELAY_SECONDS, Listing
from raftsafe.node.canaries.hold_facts import has_hold
from raftsafe.node.canaries.observer import CONTROL_ACCOUNT, DEFAULT_NAMESPACE
from raftsafe.node.canaries.replicas import ReplicaReader, Replicas
from raftsafe.node.canaries.role_facts import facts_of, seems_to_use
from raftsafe.node.canaries.unhealthy import failing_workloads
from raftsafe.node.canaries.updates import is_unready
from raftsafe.node.canaries.workloads import MAX_WORKLOADS, compare, read_documents
from raftsafe.node.delivery import policy
from raftsafe.node.kube.census import Census, Pod, list_objects, scopes
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.store.records import Record

TIMEOUT_SECONDS: Final = 3.5
"""Shorter than the deadline of a request, so that its response can give the cause."""
_API_GROUPS: Final = {
    kind: kube_paths.root(kube_paths.workloads(kind).api_version) for kind in ("CronJob", *RESTARTABLE_KINDS)
}
"""The kinds of workloads that can exist without a pod."""


class _Workload(NamedTuple):
    namespace: str
    account: str
    kind: str
    name: str
    wants_pods: bool = False
    holds: bool = False


class ConsumerFinder:
    """Finds the consumers of a secret. `namespace` is the store's own, or "" outside Kubernetes."""

    def __init__(self, api: KubeApi, namespace: str, clock: Clock) -> None:
        self._api = api
        self._namespace = namespace
        self._clock = clock
        self._census = Census(api, namespace, clock, keeps_lists=False)
        """Not shared with canaries and rotations, so that requests cannot delay them."""
        self._replicas = ReplicaReader(
            api, namespace or DEFAULT_NAMESPACE, CONTROL_ACCOUNT, clock, self._census.turns, keeps_lists=False
        )

    async def find(self, record: Record) -> Consumers:
        """Return the consumers. If the API server fails, return those found until then, and the error."""
        found: list[Consumer] = []
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                listed = await self._census.of(record, with_unscheduled=True)
                applications = [pod for pod in listed if pod.account != record.attributes.applier]
                found += await self._describe_pods(record, applications)
                podless = await self._list_podless(record, {pod.group for pod in listed})
        except ApiUnavailable as error:
            return Consumers(consumers=tuple(found), error=f"the API server does not list them: {error.reason}")
        except TimeoutError:
            return Consumers(consumers=tuple(found), error="the API server did not list them in time")
        found += [
            Consumer(
                namespace=each.namespace,
                kind=each.kind,
                workload=each.name,
                no_first_pod="",
                pending=each.wants_pods,
                holds=each.holds,
            )
            for each in podless
        ]
        busy = {pod.account for pod in listed} | {workload.account for workload in podless}
        idle = {grant for grant in record.grants if "*" not in grant} - busy - {record.attributes.applier}
        return Consumers(consumers=tuple(found), idle_accounts=tuple(sorted(idle)))

    async def _describe_pods(self, record: Record, listed: Sequence[Pod]) -> list[Consumer]:
        restarted = [pod for pod in listed if pod.restarts and pod.workload]
        forbidden = {
            namespace
            for namespace in sorted({pod.namespace for pod in restarted})
            if not await self._api.may_restart(self._namespace or DEFAULT_NAMESPACE, CONTROL_ACCOUNT, namespace)
        }
        documents = await read_documents(self._api, restarted)
        kept = compare(restarted, documents).kept
        replicas = await self._replicas.of({pod.group for pod in restarted}, documents, {})
        obstacles = self._why_no_first_pod(record.name, restarted, replicas)
        causes = await self._causes_if_disconnected([pod for pod in listed if must_connect(record.name, pod)])
        failing = self._failing_with_hold(restarted)
        ready = {(pod.group, pod.revision) for pod in listed if pod.status is None or pod.status.ready}
        return [
            replace(
                _describe(record, pod, pod.namespace not in forbidden, kept.get(pod.uid, ""), ready),
                no_first_pod=obstacles.get(pod.group, ""),
                serviceaccount=pod.serviceaccount,
                probe_seconds=self._probe_seconds(pod),
                if_disconnected=causes.get(pod.full_name, ""),
                blocks_update=_blocks_update(pod, documents.get(pod.group)),
                needs_min_ready=_needs_min_ready(pod, documents.get(pod.group)),
                holds=has_hold(pod),
                not_held=self._why_not_held(pod, replicas.get(pod.group), failing),
            )
            for pod in listed
        ]

    def _failing_with_hold(self, restarted: Sequence[Pod]) -> set[str]:
        if not any(map(has_hold, restarted)):
            return set()
        return failing_workloads(restarted, self._clock.wall_ms())

    def _why_not_held(self, pod: Pod, replicas: Replicas | None, failing: Set[str]) -> str:
        if not has_hold(pod):
            return ""
        if pod.group in failing:
            return NotHeld.UNHEALTHY
        if replicas is None or replicas.keeps_old_pod:
            return ""
        return NotHeld.NO_OLD_POD

    def _probe_seconds(self, pod: Pod) -> int:
        """Return how long a canary that began now would have to observe the pod, or the one that replaces it."""
        probes = pod.probes
        if not probes.after_change:
            return 0
        is_new = pod.restarts or not probes.started_ms
        seconds = probes.seconds_from(0 if is_new else self._clock.wall_ms())
        return math.ceil(seconds + STATUS_DELAY_SECONDS)

    async def _causes_if_disconnected(self, running: Sequence[Pod]) -> dict[str, str]:
        """Return what would explain a missing connection of each pod, by namespace/name."""
        created: dict[str, int] = {}
        try:
            for namespace, name in scopes({pod.account for pod in running}):
                selector = "" if name == "*" else kube_paths.by_name(name)
                created.update(
                    await list_objects(
                        self._api, kube_paths.root("v1"), "serviceaccounts", namespace, _creation, selector
                    )
                )
        except ApiUnavailable:  # the pods count even if their cause is not known
            created = dict.fromkeys((pod.account for pod in running), 0)
        return {
            pod.full_name: cut_off.cause(
                pod.created_ms,
                created.get(pod.account),
                bool(pod.status and pod.status.is_sidecar_down),
                self._clock.wall_ms(),
            )
            for pod in running
        }

    def _why_no_first_pod(self, secret: str, restarted: Sequence[Pod], found: Mapping[str, Replicas]) -> dict[str, str]:
        """Return why one pod could not go first at the moment in each of these pods' workloads, or ""."""
        by_workload = Listing(restarted).by_workload()
        workloads = []
        for name, owned in by_workload.items():
            may_hold = not all(is_bystander(secret, pod) for pod in owned)
            view = WorkloadView(owned, found.get(name), states={}, connected=set(), kept=set(), may_hold=may_hold)
            workloads.append(facts_of(name, view))
        reasons = {name: each.reason for name, each in decide_roles(secret, workloads).items()}
        for workload in workloads:
            if workload.name not in found:
                is_crowded = len(workloads) > MAX_WORKLOADS
                reasons[workload.name] = NoFirstPod.TOO_MANY_WORKLOADS if is_crowded else NoFirstPod.UNREADABLE
        return reasons

    async def _list_podless(self, record: Record, with_pods: Set[str]) -> list[_Workload]:
        """List the CronJobs, and the workloads other than `with_pods`, whose pods would get the secret."""
        found: set[_Workload] = set()
        for namespace in sorted({namespace for namespace, _ in scopes(record.grants)}):
            for kind, group in _API_GROUPS.items():
                parse = functools.partial(self._parse_podless, record, kind, with_pods)
                found.update(await list_objects(self._api, group, f"{kind.lower()}s", namespace, parse))
        return sorted(workload for workload in found if workload.account != record.attributes.applier)

    def _parse_podless(
        self, record: Record, kind: str, with_pods: Set[str], workload: Mapping[str, Any]
    ) -> _Workload | None:
        metadata = workload["metadata"]
        is_wanting = kind != "CronJob" and wants_pods(kind, workload)
        if is_wanting and f"{metadata['namespace']}/{kind}/{metadata['name']}" in with_pods:
            return None
        namespace = metadata["namespace"]
        template = template_of(kind, workload)
        account = template["spec"].get("serviceAccountName") or "default"
        is_granted = policy.is_granted(record.grants, namespace, account)
        if is_granted and pods.template_requests(template, namespace, self._namespace, record.name):
            holds = pods.template_holds(template, self._namespace)
            return _Workload(namespace, f"{namespace}/{account}", kind, metadata["name"], is_wanting, holds)
        return None


def _blocks_update(pod: Pod, workload: Document | None) -> bool:
    return workload is not None and is_unready(pod) and waits_for_unready_pods(pod.kind, workload["spec"])


def _needs_min_ready(pod: Pod, workload: Document | None) -> bool:
    if workload is None or rolling_update.first_step(pod.kind, workload).stops_all:
        return False
    return bool((workload["spec"].get("minReadySeconds") or 0) < OBSERVATION_SECONDS)


def _creation(account: Mapping[str, Any]) -> tuple[str, int]:
    metadata = account["metadata"]
    return f"{metadata['namespace']}/{metadata['name']}", milliseconds(metadata.get("creationTimestamp"))


def _describe(
    record: Record, pod: Pod, may_restart: bool, not_replaced: str, ready_templates: set[tuple[str, str]]
) -> Consumer:
    is_init = pods.mode_for(pod.sidecars, record.name) == "init"
    is_settled = record.trying is None and not record.awaits_applier
    reading = pod.reads.of(record.name)
    return Consumer(
        namespace=pod.namespace,
        pod=pod.name,
        kind=pod.kind,
        workload=pod.group.rpartition("/")[2],
        notify_kind=pod.notify_kind,
        verifies=pod.verifies,
        pinned=is_init or pod.restarts or record.name in pod.variables,
        init=is_init,
        has_probe=pod.has_probe,
        probes_only_port=pod.probes_only_port,
        named_fields=tuple(sorted(reading.named)),
        gets_all_fields=reading.gets_all,
        unnamed=is_bystander(record.name, pod),
        may_restart=may_restart or not pod.restarts,
        not_replaced=not_replaced,
        started_with_value=is_settled and pod.created_ms > max(record.updated_ms, record.attributes.start_ms),
        template_unready=(pod.group, pod.revision) not in ready_templates,
        leaving=pod.status is not None and pod.status.leaving,
        ready=None if pod.status is None else pod.status.ready,
        pending=not pod.has_started,
        lacks_check_port=pod.status is not None and pod.status.lacks_check_port,
        uses=seems_to_use(record.name, pod),
    )
