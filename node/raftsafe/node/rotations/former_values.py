"""Keeps provisional values from an applier while a pod may still use those of a lost store.

After a total loss, an apply generates new values, but running pods keep their former ones until the restore. An applier
that put the new values into effect would lock those pods out. A store cannot know whether it replaces a lost one, so
each provisional first version must be *cleared*: all nodes report on their pods, and a node that serves the applier
compares the reports with the API server's list of pods. See docs/internals/delivery.md#provisional-values.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from raftsafe.node.base.clock import Clock
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.kube.census import Census, Pod
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.rotations.progress import MAX_CLOCK_SKEW_MS
from raftsafe.node.rotations.report import StepReport, pod_digest
from raftsafe.node.store.quotas import namespace_of
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store

LIST_AGAIN_SECONDS: Final = 5.0


def may_have_former_value(pod: Pod, record: Record, node_started_ms: int) -> bool:
    """Judge a pod that no node has reported on. One that names the secret cannot have started without a value.

    Any other can have one only if it is older than this store, which this node has been a part of since it started."""
    if pod.created_ms > record.created_ms + MAX_CLOCK_SKEW_MS or not pod.has_started:
        return False
    if any(record.name in sidecar.named for sidecar in pod.sidecars) or record.name in pod.variables:
        return True
    return pod.created_ms <= node_started_ms + MAX_CLOCK_SKEW_MS


def _report_key(record: Record) -> str:
    return f"{record.name} former"


class FormerValues:
    """Clears provisional versions for the appliers of one node. In each pass, call `reports` and then `check`."""

    def __init__(self, store: Store, hub: Hub, census: Census, clock: Clock) -> None:
        self._store = store
        self._hub = hub
        self._census = census
        self._clock = clock
        self._tasks: dict[str, asyncio.Task[None]] = {}
        """The running comparisons with the API server's list, by secret name."""
        self._list_at: dict[str, float] = {}
        """When a secret's pods may be listed again."""
        self._started_ms = clock.wall_ms()

    async def reports(self, names: Iterable[str]) -> dict[str, StepReport]:
        """Report on this node's pods. Those with a former value count as lagging."""
        reports = {}
        for record in self._provisional(names):
            numbers = self._hub.affected_subscribers(record) | self._hub.subscribers_keeping(record.name)
            # A restore may yet grant the secret to the pods of its own namespace.
            grants = (*record.grants, f"{namespace_of(record.name)}/*") if record.open_grants else record.grants
            pods = [
                pod
                for pod in map(self._hub.subscriber, numbers)
                if pod is not None and policy.is_granted(grants, pod.namespace, pod.serviceaccount)
            ]
            digests = [
                pod_digest(pod.namespace, pod.serviceaccount, pod.pod) for pod in pods if record.name not in pod.kept
            ]
            reports[_report_key(record)] = StepReport(record.version, b"".join(digests), (), len(pods) - len(digests))
            await asyncio.sleep(0)
        return reports

    def check(self, names: Iterable[str], by_node: Callable[[str], Mapping[str, StepReport | None]]) -> None:
        """Start a comparison for each version that an applier waits for, unless a connected pod has a former value."""
        now = self._clock.now()
        self._list_at = {name: at for name, at in self._list_at.items() if at > now}
        for record in filter(self._is_due, self._provisional(names)):
            # The pods of a node that reports only on the applier are judged as disconnected.
            is_complete = all(by_node(f"{record.name} applier").values())
            reports = list(filter(None, by_node(_report_key(record)).values()))
            if is_complete and not any(report.lagging_count for report in reports):
                self._list_at[record.name] = now + LIST_AGAIN_SECONDS
                self._tasks[record.name] = asyncio.create_task(self._compare(record, reports))

    def cancel(self) -> None:
        for task in self._tasks.values():
            task.cancel()

    def _provisional(self, names: Iterable[str]) -> list[Record]:
        records = map(self._store.get, names)
        return [record for record in records if record is not None and record.needs_clearance]

    def _is_due(self, record: Record) -> bool:
        if record.name in self._tasks or record.name in self._list_at or self._hub.is_cleared(record):
            return False
        namespace, _, account = str(record.attributes.applier).partition("/")
        return bool(self._hub.subscribers_wanting(namespace, account, record.name))

    async def _compare(self, record: Record, reports: list[StepReport]) -> None:
        """Clear the version unless a pod that is not connected may have a former value."""
        reported = set[bytes]().union(*(report.digests() for report in reports))
        try:
            with contextlib.suppress(ApiUnavailable):  # a later pass tries again
                others = [pod for pod in await self._census.of(record) if pod_digest(*pod.key) not in reported]
                if not any(may_have_former_value(pod, record, self._started_ms) for pod in others):
                    self._hub.set_cleared(record)
        finally:
            del self._tasks[record.name]
