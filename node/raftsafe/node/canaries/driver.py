"""Reports on this node's pods for each canary. On the leader, also looks at the cluster, decides and commits."""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from raftsafe.model.canaries import Cause, Step
from raftsafe.model.errors import Rejected, Retry, describe_unexpected
from raftsafe.model.field_changes import FieldChanges
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.base.clock import Clock
from raftsafe.node.base.ticks import next_tick
from raftsafe.node.canaries import decide, report, selection
from raftsafe.node.canaries.commands import audited_command, log_decision
from raftsafe.node.canaries.look import Listing, Look, survey
from raftsafe.node.canaries.observer import PodObserver
from raftsafe.node.certificates.trials import TrialChecker
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import RECEIPTS_PER_TURN
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.raft.staleness import current_members
from raftsafe.node.store import commands, proposing
from raftsafe.node.store.overlap import is_live
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.node.store.verdict import Undone, Verdict
from raftsafe.node.writes.committer import Committer

log = logging.getLogger("node.canary")

PASS_SECONDS: Final = 0.25
"""The shortest time between two reports, and between two looks at a canary whose next step may come at any moment."""
CALM_SECONDS: Final = 1.0
"""The same while a canary only watches, or waits for a user."""
MAX_PAUSE_SECONDS: Final = 30.0
QUIET_SECONDS: Final = 600.0
"""After this long without a step, the pause between two looks grows too."""
SLEEP_PER_WORK_SECOND: Final = 20.0
"""Seconds to sleep per second spent on reports, so that delivery to thousands of pods has priority."""
SLEEP_PER_LIST_SECOND: Final = 4.0
FIRST_REPORT_DELAY_SECONDS: Final = 20.0
"""How long a node that has started sends no report. Its pods are still connecting, and would seem to be absent."""
NODE_AWAY_SECONDS: Final = 10.0
"""The time for the pods of a disconnected or stale store node to move to another one."""

_REPORTS: Final = "canary_reports"
"""The part of a node's announcement that has its reports, by secret."""


@dataclass
class _Pace:
    """When the leader looks at one canary. No decision depends on it."""

    put_index: int
    due: float = -math.inf
    task: asyncio.Task[None] | None = None
    workloads: frozenset[str] = frozenset()
    """Those of the last listing, which saves a request in the next."""
    error: str = ""


class CanaryDriver:
    """Runs the canaries on the store node called `name`."""

    def __init__(
        self,
        raft: RaftNode,
        store: Store,
        committer: Committer,
        clock: Clock,
        name: str,
        *,
        receipts: Callable[[Record], Awaitable[list[Receipt]]],
        observer: PodObserver,
        checker: TrialChecker | None = None,
        extra_failover_seconds: Callable[[str], float] = lambda member: 0.0,
        build_undo: Callable[[commands.Origin, Record, str], commands.Undo] | None = None,
    ) -> None:
        """`receipts` returns what the sidecars that a secret concerns have last told this node. `checker` finds
        unusable certificates and changed fields. `extra_failover_seconds` returns how much longer than
        NODE_AWAY_SECONDS the pods of a member need. `build_undo` builds an undo after which an applier still accepts
        the canary's login.
        """
        self._raft = raft
        self._store = store
        self._committer = committer
        self._clock = clock
        self._name = name
        self._receipts = receipts
        self._observer = observer
        self._checker = checker
        self._extra_failover_seconds = extra_failover_seconds
        self._build_undo = build_undo
        self._first_report_at = clock.now() + FIRST_REPORT_DELAY_SECONDS
        self._has_reports = False
        """Whether the last announcement had any."""
        self._paces: dict[str, _Pace] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._away_since: dict[str, float] = {}
        """The nodes that are disconnected or stale."""

    async def run(self) -> None:
        """Report and lead in a loop, until the task is cancelled."""
        self._first_report_at = self._clock.now() + FIRST_REPORT_DELAY_SECONDS
        try:
            while True:
                if pause := await self.step():
                    await asyncio.sleep(pause)
                else:
                    await next_tick(CALM_SECONDS)
        finally:
            for task in self._tasks:
                task.cancel()

    async def step(self) -> float:
        """Report, and start the looks that are due. Return the seconds until the next call, or 0 without a canary."""
        began = self._clock.now()
        active = selection.active(self._store.canaries(), self._clock.wall_ms())
        await self._report(active)
        report_seconds = self._clock.now() - began
        await self._lead(active)
        if not active:
            return 0.0
        return max(min(map(self._interval, active)), SLEEP_PER_WORK_SECOND * report_seconds)

    def _interval(self, record: Record) -> float:
        assert record.trying is not None
        plan = record.trying.plan
        if plan is None or plan.released_ms:
            return PASS_SECONDS
        moving = (each for each in plan.participants if each.obstacle is None and not each.is_healthy)
        is_urgent = not plan.behind and any(each.step is not Step.QUEUED for each in moving)
        return PASS_SECONDS if is_urgent else CALM_SECONDS

    async def _report(self, active: list[Record]) -> None:
        """Announce a report on each active canary. After the last one has ended, announce that once."""
        if self._clock.now() < self._first_report_at or not (active or self._has_reports):
            return
        reports = {}
        for record in active:
            receipts = await self._receipts(record)
            pods = []
            # Raft's heartbeats share the event loop.
            for first in range(0, len(receipts), RECEIPTS_PER_TURN):
                pods += report.describe(record, receipts[first : first + RECEIPTS_PER_TURN], self._clock.wall_ms())
                await asyncio.sleep(0)
            reports[record.name] = tuple(report.build(record, pods))
        self._has_reports = bool(reports)
        self._raft.announce(**{_REPORTS: reports})

    # -- the leader ----------------------------------------------------------------------------------------------------

    def _keep_only(self, records: list[Record]) -> None:
        """Forget the other canaries. Their tasks end by themselves, because one may still have to audit its commit."""
        running = {record.name: record.trying.index for record in records if record.trying}
        kept = {name: pace for name, pace in self._paces.items() if running.get(name) == pace.put_index}
        self._paces = {name: kept.get(name) or _Pace(index) for name, index in running.items()}

    async def _lead(self, active: list[Record]) -> None:
        """Start a task for each canary that is due, so that a slow list delays no report and no other canary."""
        can_commit = self._raft.leading and self._raft.has_quorum and self._store.level >= LOWEST_WRITABLE
        if not active or not can_commit:
            self._keep_only([])
            self._away_since = {}
            return
        self._keep_only(active)
        changes = self._checker.changes(active) if self._checker else {}
        away = self._away_nodes()
        for record in active:
            pace = self._paces[record.name]
            if (pace.task is None or pace.task.done()) and self._clock.now() >= pace.due:
                defect = self._expiry(record)
                advancing = self._advance(record, pace, changes.get(record.name, FieldChanges()), defect, away)
                pace.task = asyncio.create_task(advancing)
                self._tasks.add(pace.task)
                pace.task.add_done_callback(self._tasks.discard)

    def _expiry(self, record: Record) -> str:
        now_ms = self._clock.wall_ms()
        has_expired = not is_live(record, now_ms) and record.settled().is_valid(now_ms)
        return "it has expired, and the version before it has not" if has_expired else ""

    def _away_nodes(self) -> set[str]:
        """Return the members that have been disconnected or stale for so long that their pods have moved."""
        now = self._clock.now()
        current = current_members(self._raft, self._name)
        self._away_since = {
            node: self._away_since.get(node, now) for node in self._raft.announcements() if node not in current
        }
        return {
            node
            for node, since in self._away_since.items()
            if now - since >= NODE_AWAY_SECONDS + self._extra_failover_seconds(node)
        }

    async def _advance(self, record: Record, pace: _Pace, changes: FieldChanges, defect: str, away: set[str]) -> None:
        """Take the next step of one canary. `defect` is why no pod could use its version, or ""."""
        began = self._clock.now()
        try:
            if defect:
                await self._commit(record, Undone(Cause.DEFECT, detail=commands.one_line(defect)))
            elif wave := proposing.wave_admission(record, self._origin(), self._store.level):
                await self._committer.commit(wave, None)
            elif (decision := await self._decide(record, pace, changes, away)) is not None:
                await self._commit(record, decision)
        except Retry:
            pass  # the next look decides again
        except Exception as error:  # one canary must not stop the others
            why = error.message if isinstance(error, Rejected) else f"internal error: {describe_unexpected(error)}"
            self._note(record, pace, why)
            pace.due = began + CALM_SECONDS

    def _origin(self) -> commands.Origin:
        return commands.node_origin(self._clock, self._name)

    def _note(self, record: Record, pace: _Pace, error: str) -> None:
        if error and error != pace.error:
            log.warning("the canary of %s cannot advance: %s", record.name, error)
        pace.error = error

    async def _decide(
        self, record: Record, pace: _Pace, changes: FieldChanges, away: set[str]
    ) -> Plan | Verdict | None:
        """Look at the cluster, and return what is to be stored, if anything."""
        assert record.trying is not None
        # The reports are taken first, so that the list shows whether a pod that they call unhealthy is terminating.
        sidecars, are_complete = self._sidecars(record, away)
        plan = record.trying.plan
        listing = await self._list(record, pace) if are_complete else None
        if listing is None:
            return decide.without_listing(record, _errors_of_first_pods(plan, sidecars))
        if len(listing.pods) > RECEIPTS_PER_TURN:
            await asyncio.sleep(PASS_SECONDS)  # Raft sends its heartbeats before a decision blocks the event loop
        workloads, unread = survey(record, changes, listing, sidecars)
        others = (self._store.get(name) for name in self._paces if name != record.name)
        partners = (self._store.get(name) for name, _ in (plan.partners if plan else ()))
        running = [other for other in others if other is not None and other.trying is not None]
        look = Look(listing.wall_ms, workloads, unread, running, list(filter(None, partners)))
        decision = decide.decide(record, look)
        return None if decision == plan else decision

    def _sidecars(self, record: Record, away: set[str]) -> tuple[dict[bytes, report.Sidecar], bool]:
        """Return what the nodes report, and whether each one has that may serve pods."""
        reports = {}
        for node, parts in self._raft.announcements().items():
            by_secret = parts.get(_REPORTS)
            reports[node] = report.parse(by_secret.get(record.name), record) if isinstance(by_secret, dict) else None
        are_complete = all(found is not None or node in away for node, found in reports.items())
        # A stale node's report still counts, since it may serve an unhealthy pod.
        return report.merge(filter(None, reports.values())), are_complete

    async def _list(self, record: Record, pace: _Pace) -> Listing | None:
        """Return the listing, or None if the API server fails. Either way, schedule the next."""
        assert record.trying is not None
        plan = record.trying.plan or Plan()
        began = self._clock.now()
        busy_before = self._observer.busy_seconds
        listing = None
        try:
            expected = pace.workloads.union(each.workload for each in plan.participants)
            listing = await self._observer.list(record, expected)
            pace.workloads = frozenset(pod.group for pod in listing.pods if pod.workload)
            self._note(record, pace, "")
        except ApiUnavailable as error:
            self._note(record, pace, f"the API server does not list its pods: {error.reason}")
        busy_seconds = self._observer.busy_seconds - busy_before
        quiet_seconds = (self._clock.wall_ms() - record.updated_ms) / 1000 - QUIET_SECONDS
        if not selection.waits_for_user(record):
            quiet_seconds = 0
        interval = CALM_SECONDS if listing is None else self._interval(record)
        pause = max(interval, SLEEP_PER_LIST_SECOND * busy_seconds, quiet_seconds / 10)
        pace.due = began + min(pause, MAX_PAUSE_SECONDS)
        return listing

    async def _commit(self, record: Record, decision: Plan | Verdict) -> None:
        """Commit a decision, unless the secret has changed meanwhile. Raises Retry."""
        if record is not self._store.get(record.name) or not self._raft.leading:
            return
        origin = self._origin()
        command, event = audited_command(decision, record, origin, self._store.level)
        if isinstance(command, commands.Undo) and self._build_undo is not None:
            command = replace(self._build_undo(origin, record, command.why), verdict=command.verdict)
        if (await self._committer.commit(command, event)).ok:
            log_decision(record, decision)


def _errors_of_first_pods(plan: Plan | None, sidecars: dict[bytes, report.Sidecar]) -> dict[str, str]:
    errors = {}
    for each in plan.participants if plan else ():
        sidecar = sidecars.get(report.digest(each.uid)) or sidecars.get(report.digest(each.pod))
        if sidecar is not None and sidecar.error:
            errors[each.pod] = commands.one_line(sidecar.error)
    return errors
