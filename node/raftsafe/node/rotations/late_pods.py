"""Finds the pods that turn up with an older login after the leader has recorded that no pod uses it.

Such a pod reads the secret only at startup. It started beside a stale node, or had no grant at the time. The overlap of
that login then begins again once the pod has moved on, unless a user has forced the step.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from raftsafe.node.base.clock import Clock
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.rollout import RECEIPTS_PER_TURN, concerns, standing_of
from raftsafe.node.rotations.report import StepReport
from raftsafe.node.store import overlap
from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import MAX_HOLDUPS, Rotation
from raftsafe.node.store.store import Store
from raftsafe.sidecar.wire import reasons

SCAN_INTERVAL_SECONDS: Final = 1.0


def _timed_versions(record: Record) -> Iterator[tuple[Record, int]]:
    """Yield each version with a login whose overlap is running, and the version that pods were known to have."""
    for version in (record, record.settled(), record.released(), record.released_trial()):
        rotation = None if version is None or not version.version or version.deleted else version.rotation
        if version is None or rotation is None or rotation.forced:
            continue
        if unused_ms := max(rotation.confirmed_ms, rotation.spare_unused_ms):
            yield version, overlap.confirmed_version(record, version, unused_ms)


def _reopened(version: Record, reports: list[StepReport]) -> Rotation:
    """Return the rotation of `version`, waiting again for the late pods of `reports`."""
    assert version.rotation is not None
    named = tuple(holdup for report in reports for holdup in report.lagging)[:MAX_HOLDUPS]
    count = sum(report.lagging_count for report in reports)
    return replace(version.rotation, confirmed_ms=0, spare_unused_ms=0, waiting=named, waiting_count=count)


def _report_key(name: str) -> str:
    return f"{name} late"


class LatePods:
    """Reports this node's late pods. The version in a report is the oldest that one of them uses."""

    def __init__(self, store: Store, hub: Hub, clock: Clock) -> None:
        self._store = store
        self._hub = hub
        self._clock = clock
        self._reports: dict[str, StepReport] = {}
        self._scan_at = 0.0
        self._watched: list[str] = []
        """The secrets in which an overlap was running at the last scan."""

    async def reports(self) -> dict[str, StepReport]:
        """Return a report for each secret that has a late pod on this node."""
        if self._clock.now() >= self._scan_at:
            self._scan_at = self._clock.now() + SCAN_INTERVAL_SECONDS
            self._reports = {}
            self._watched = []
            for record in self._store.with_applier():
                if confirmed := max((number for _, number in _timed_versions(record)), default=0):
                    self._watched.append(record.name)
                    if late := await self._started_before(record, confirmed):
                        named = tuple((pod, "needs_restart") for pod in sorted(late, key=late.__getitem__))
                        report = StepReport(min(late.values()), b"", named[:MAX_HOLDUPS], len(late))
                        self._reports[_report_key(record.name)] = report
        return self._reports

    def contradicted(
        self, by_node: Callable[[str], Mapping[str, StepReport | None]]
    ) -> Iterator[tuple[Record, Rotation]]:
        """Yield one version of each secret whose running overlap a late pod contradicts, with its new rotation."""
        for record in filter(None, map(self._store.get, self._watched)):
            reports = list(filter(None, by_node(_report_key(record.name)).values()))
            for version, had in _timed_versions(record):
                if late := [report for report in reports if report.version < had]:
                    yield version, _reopened(version, late)
                    break

    async def _started_before(self, record: Record, version: int) -> dict[str, int]:
        """Return the granted pods that started with an older version, each with its number; 0 for an unknown one."""
        late = {}
        for count, number in enumerate(self._hub.affected_subscribers(record), start=1):
            if count % RECEIPTS_PER_TURN == 0:
                await asyncio.sleep(0)
            pod = self._hub.subscriber(number)
            if pod is None or pod.mode == "init" or not policy.is_pinned(pod.mode, pod.pinned, record.name):
                continue
            for receipt in self._hub.receipts_of((number,)):
                standing = standing_of(record, receipt, self._clock.wall_ms(), False, record.index)
                is_application = not policy.is_applier(record, receipt.namespace, receipt.serviceaccount)
                counts = is_application and concerns(record, receipt) and standing.reason != reasons.NOT_GRANTED
                if counts and receipt.at_ms and standing.pinned and standing.in_use != 0:
                    late[f"{receipt.namespace}/{receipt.pod}"] = standing.in_use or 0
        return {pod: started_with for pod, started_with in late.items() if started_with < version}
