"""Finds the pods that turn up with an older login after the leader has recorded that no pod uses it.

Such a pod reads the secret only at startup. It started beside a stale node, or had no grant at the time. The overlap of
that login then begins again once the pod has moved on, unless a user has forced the step.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from node.clock import Clock
from node.delivery import policy
from node.delivery.hub import Hub
from node.delivery.rollout import RECEIPTS_PER_TURN, concerns, standing_of
from node.rotations.report import StepReport
from node.store import overlap
from node.store.records import Record
from node.store.store import Store
from sidecar.wire import reasons

SCAN_INTERVAL_SECONDS: Final = 1.0


def _timed_versions(record: Record) -> Iterator[tuple[Record, int]]:
    """Yield each version with a login whose overlap is running, and the version that pods were known to have."""
    for version in (record, record.settled(), record.released(), record.released_trial()):
        rotation = None if version is None or not version.version or version.deleted else version.rotation
        if version is None or rotation is None or rotation.forced:
            continue
        if unused_ms := max(rotation.confirmed_ms, rotation.spare_unused_ms):
            yield version, overlap.confirmed_version(record, version, unused_ms)


def _report_key(name: str) -> str:
    return f"{name} late"


class LatePods:
    """Reports this node's late pods. The version in a report is the oldest that one of them uses."""

    def __init__(self, store: Store, hub: Hub, clock: Clock) -> None:
        self._store, self._hub, self._clock = store, hub, clock
        self._reports: dict[str, StepReport] = {}
        self._scan_at = 0.0
        self._watched: list[str] = []
        """The secrets in which an overlap was running at the last scan."""

    async def reports(self) -> dict[str, StepReport]:
        """Return a report for each secret that has a late pod on this node."""
        if self._clock.now() >= self._scan_at:
            self._scan_at, self._reports, self._watched = self._clock.now() + SCAN_INTERVAL_SECONDS, {}, []
            for record in self._store.with_applier():
                if confirmed := max((number for _, number in _timed_versions(record)), default=0):
                    self._watched.append(record.name)
                    if (oldest := await self._oldest_in_use(record, confirmed)) < confirmed:
                        self._reports[_report_key(record.name)] = StepReport(oldest, b"", (), 1)
        return self._reports

    def contradicted(self, by_node: Callable[[str], Mapping[str, StepReport | None]]) -> Iterator[Record]:
        """Yield one version of each secret, whose running overlap a late pod on any node contradicts."""
        for record in filter(None, map(self._store.get, self._watched)):
            if oldest := [report.version for report in by_node(_report_key(record.name)).values() if report]:
                yield from [version for version, had in _timed_versions(record) if min(oldest) < had][:1]

    async def _oldest_in_use(self, record: Record, oldest: int) -> int:
        """Return the oldest version below `oldest` that a granted application started with; 0 for an unknown one."""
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
                    oldest = min(oldest, standing.in_use or 0)
        return oldest
