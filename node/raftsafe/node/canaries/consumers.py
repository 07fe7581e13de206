"""Asks the API server how the workloads that use a secret are configured, for users who may not read them.

The result is only shown. It decides nothing, and leaves out the secret's applier, which takes no part in a canary.
"""

import asyncio
import functools
from collections.abc import Mapping, Sequence, Set
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.kube import control, cut_off, kube_paths, pods, rolling_update
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.timestamps import milliseconds
from raftsafe.model.kube.workload import RESTARTABLE_KINDS, template_of
from raftsafe.model.kube.workloads import not_replaced, waits_for_unready_pods, wants_pods
from raftsafe.node.base.clock import Clock
from raftsafe.node.canaries.workloads import read_documents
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


class ConsumerFinder:
    """Finds the consumers of a secret. `namespace` is the store's own, or "" outside Kubernetes."""

    def __init__(self, api: KubeApi, namespace: str, clock: Clock) -> None:
        self._api = api
        self._namespace = namespace
        self._clock = clock
        self._census = Census(api, namespace, clock, keeps_lists=False)
        """Not shared with canaries and rotations, so that requests cannot delay them."""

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
            Consumer(namespace=each.namespace, kind=each.kind, workload=each.name, pending=each.wants_pods)
            for each in podless
        ]
        busy = {pod.account for pod in listed} | {workload.account for workload in podless}
        idle = {grant for grant in record.grants if "*" not in grant} - busy - {record.attributes.applier}
        return Consumers(consumers=tuple(found), idle_accounts=tuple(sorted(idle)))

    async def _describe_pods(self, record: Record, listed: Sequence[Pod]) -> list[Consumer]:
        restarted = [pod for pod in listed if pod.restarts and pod.workload]
        store_namespace = self._namespace or control.DEFAULT_NAMESPACE
        forbidden = {
            namespace
            for namespace in sorted({pod.namespace for pod in restarted})
            if not await self._api.may_restart(store_namespace, control.ACCOUNT, namespace)
        }
        documents = await read_documents(self._api, restarted)
        causes = await self._causes_if_disconnected([pod for pod in listed if _must_connect(record.name, pod)])
        described = []
        for pod in listed:
            consumer = replace(
                _describe(record, pod),
                may_restart=pod.namespace not in forbidden or not pod.restarts,
                if_disconnected=causes.get(pod.full_name, ""),
            )
            workload = documents.get(pod.group) if pod.restarts else None
            described.append(consumer if workload is None else _with_workload(consumer, pod, workload))
        return described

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
            return _Workload(namespace, f"{namespace}/{account}", kind, metadata["name"], is_wanting)
        return None


def _must_connect(secret: str, pod: Pod) -> bool:
    """Return whether the pod is cut off unless its sidecar is connected.

    That excludes a pod that has not started, is leaving, is on a NotReady Kubernetes node, has no sidecar, or belongs
    to a Job, which completes with the values that it has.
    """
    status = pod.status
    if status is None or status.finished or status.leaving or (status.is_disrupted and not status.is_sidecar_down):
        return False
    return pod.scheduled and pod.has_started and not pod.is_job and pods.mode_for(pod.sidecars, secret) == "run"


def _is_unready(pod: Pod) -> bool:
    """Return whether the pod has started, and is not Ready because of its application."""
    status = pod.status
    if status is None or status.ready or status.is_disrupted:
        return False
    return bool(status.running or status.leaving or status.crashes)


def _with_workload(consumer: Consumer, pod: Pod, workload: Document) -> Consumer:
    """Add what a restart of its workload does to the pod."""
    kept, why = not_replaced(consumer.workload, workload["spec"], [{"name": pod.name}])
    update = rolling_update.first_step(pod.kind, workload)
    return replace(
        consumer,
        not_replaced=why if kept else "",
        blocks_update=_is_unready(pod) and waits_for_unready_pods(pod.kind, workload["spec"]),
        stops_all_pods=update.stops_all and update.replicas == 1,
    )


def _creation(account: Mapping[str, Any]) -> tuple[str, int]:
    metadata = account["metadata"]
    return f"{metadata['namespace']}/{metadata['name']}", milliseconds(metadata.get("creationTimestamp"))


def _describe(record: Record, pod: Pod) -> Consumer:
    is_init = pods.mode_for(pod.sidecars, record.name) == "init"
    is_settled = record.trying is None and not record.awaits_applier
    reading = pod.reads.of(record.name)
    return Consumer(
        namespace=pod.namespace,
        pod=pod.name,
        serviceaccount=pod.serviceaccount,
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
        started_with_value=is_settled and pod.created_ms > max(record.updated_ms, record.attributes.start_ms),
        leaving=pod.status is not None and pod.status.leaving,
        ready=None if pod.status is None else pod.status.ready,
        pending=not pod.has_started,
        checks_in_container=bool(pod.check_container),
    )
