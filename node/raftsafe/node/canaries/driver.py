"""Reports the health of this node's pods for each canary. On the leader, also advances or undoes each canary."""

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, Final

from raftsafe.model.api.answers import CanaryWorkload, Pause, Standing
from raftsafe.model.errors import Retry
from raftsafe.model.field_changes import FieldChanges
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.base.clock import Clock
from raftsafe.node.base.ticks import next_tick
from raftsafe.node.canaries import hold_facts
from raftsafe.node.canaries.commands import audited_command, log_step
from raftsafe.node.canaries.cut_off import connected_pods, digests_of
from raftsafe.node.canaries.health import Listing
from raftsafe.node.canaries.observer import MAX_VACANCY_PAUSE_SECONDS, PodObserver
from raftsafe.node.canaries.progress import Admission, Rollback
from raftsafe.node.canaries.recipients import find_trial_pods, merge_trial_pods
from raftsafe.node.canaries.report import CanaryReport, build_report, departures, encode_report, parse_report
from raftsafe.node.canaries.seen import Seen
from raftsafe.node.canaries.trial import Step, Trial
from raftsafe.node.canaries.undo import Undo
from raftsafe.node.certificates.trials import TrialChecker
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import RECEIPTS_PER_TURN
from raftsafe.node.kube.census import Pod
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.raft.staleness import current_members
from raftsafe.node.store import commands
from raftsafe.node.store.canary import Wave
from raftsafe.node.store.overlap import is_live
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.node.writes.committer import Committer

log = logging.getLogger("node.canary")

PASS_INTERVAL_SECONDS: Final = 1.0
"""The shortest time between two passes."""
SLEEP_PER_WORK_SECOND: Final = 20.0
"""Seconds to sleep per second spent on reports, so that delivery to thousands of pods has priority."""
DECISION_PAUSE_SECONDS: Final = 0.02
"""The pause before a decision about many pods, which blocks the event loop for about 0.1 s per 10,000. Raft sends its
heartbeats meanwhile, so that a report and the decisions on several canaries do not add up to an election timeout.
"""
MAX_ACTIVE_CANARIES: Final = 32
"""Canaries that run at one time. Others wait until one of these ends, and start oldest first."""
RESERVED_PER_NAMESPACE: Final = 4
"""Canaries that a namespace may run even beyond MAX_ACTIVE_CANARIES, up to as many again in the whole store."""
MAX_PAUSED_CANARIES: Final = 64
"""Paused canaries that are observed at one time, apart from the others. Any further ones stay as they are."""
FIRST_REPORT_DELAY_SECONDS: Final = 20.0
"""How long a node that has started sends no report. Its pods are still connecting, and would seem to be absent."""
NODE_AWAY_SECONDS: Final = 10.0
"""The time for the pods of a disconnected or stale store node to move to another one."""
_MAX_REMEMBERED_PASSES: Final = 1000
_MAX_SUSPECTED_SECRETS: Final = 1000
_NO_PODS: Final = Listing(error="there is no API server")


def _reserved_canaries(oldest_first: list[Record]) -> list[Record]:
    """Return the canaries beyond MAX_ACTIVE_CANARIES that run anyway, as the oldest few of their namespace."""
    counts: Counter[str] = Counter()
    reserved = []
    for position, record in enumerate(oldest_first):
        namespace = record.name.partition("/")[0]
        counts[namespace] += 1
        if position >= MAX_ACTIVE_CANARIES and counts[namespace] <= RESERVED_PER_NAMESPACE:
            reserved.append(record)
    return reserved[:MAX_ACTIVE_CANARIES]


def _observed_pauses(paused: list[Record]) -> list[Record]:
    """Return the paused canaries that run now. Namespaces take turns, and the newest go first, because an old one may
    never end.
    """
    counts: Counter[str] = Counter()
    turns = {}
    newest_first = sorted(paused, key=lambda record: -record.written_ms)
    for record in newest_first:
        namespace = record.name.partition("/")[0]
        counts[namespace] += 1
        turns[record.name] = counts[namespace]
    return sorted(newest_first, key=lambda record: turns[record.name])[:MAX_PAUSED_CANARIES]


async def _in_slices(receipts: list[Receipt]) -> AsyncIterator[list[Receipt]]:
    """Yield the receipts in slices, one for each iteration of the event loop, which Raft's heartbeats share."""
    for first in range(0, len(receipts), RECEIPTS_PER_TURN):
        yield receipts[first : first + RECEIPTS_PER_TURN]
        await asyncio.sleep(0)


class CanaryDriver:
    """Runs the canaries on one store node.

    `connected(record)` returns the status of a secret in each pod that is connected to this node, and
    `receipts(record)` what their sidecars last acknowledged. `departed()` returns the receipts of pods that have
    recently disconnected. Without an `observer` of the API server, only the reports of the sidecars count.
    """

    def __init__(
        self,
        raft: RaftNode,
        store: Store,
        committer: Committer,
        connected: Callable[[Record], Awaitable[list[Standing]]],
        clock: Clock,
        name: str,
        departed: Callable[[], Iterable[Receipt]] = tuple,
        checker: TrialChecker | None = None,
        receipts: Callable[[Record], Awaitable[list[Receipt]]] | None = None,
        observer: PodObserver | None = None,
        extra_failover_seconds: Callable[[str], float] = lambda member: 0.0,
        build_undo: Callable[[commands.Origin, Record, str], commands.Undo] | None = None,
    ) -> None:
        """Create the driver for the store node called `name`.

        `connected` returns the status of a secret in each pod that is connected to this node, and `receipts` what the
        sidecars of those pods last acknowledged. `departed` returns the last receipts of the pods that have recently
        disconnected. `observer` reads the status of pods from the API server. `build_undo` builds an undo after which
        an applier still accepts the canary's login.
        """
        self._build_undo = build_undo
        self._extra_failover_seconds = extra_failover_seconds
        """Returns how much longer than NODE_AWAY_SECONDS the pods of a member need, as in a large store."""
        self._checker = checker
        """Finds unusable certificates and changed fields in the versions that canaries are trying, or is None."""
        self._changes: dict[str, FieldChanges] = {}
        """On the leader, the fields that each active canary changes, by secret name."""
        self._departed = departed
        self._receipts = receipts
        self._observer = observer
        self._raft = raft
        self._store = store
        self._connected = connected
        self._clock = clock
        self._name = name
        self._committer = committer
        self._trials: dict[str, Trial] = {}
        """On the leader, what it has seen of each active canary, by secret name."""
        self._away_since: dict[str, float] = {}  # nodes that are disconnected or stale, and since when
        self._first_report_at = 0.0
        """This node sends no report before this monotonic time."""
        self._last_reports: dict[str, CanaryReport] = {}
        """The reports that this node announced last, by secret name."""
        self._passed: dict[str, int] = {}
        """The last version of each secret that this node has let pass, oldest first."""

    async def run(self) -> None:
        """Report and decide in a loop, until the task is cancelled."""
        self._first_report_at = self._clock.now() + FIRST_REPORT_DELAY_SECONDS
        try:
            while True:
                began = self._clock.now()
                active = self._active_canaries()
                await self._report(active)
                report_seconds = self._clock.now() - began
                await self._lead(active)
                if active:
                    await self._rest(report_seconds)
                else:
                    await next_tick(PASS_INTERVAL_SECONDS)
        finally:
            self._track_only([])

    async def _rest(self, report_seconds: float) -> None:
        """Sleep in proportion to the work of a pass. A vacancy ends that early, because its pod waits only briefly."""
        remaining = max(PASS_INTERVAL_SECONDS, SLEEP_PER_WORK_SECOND * report_seconds)
        interval = max(MAX_VACANCY_PAUSE_SECONDS, report_seconds)
        while remaining > interval:
            await asyncio.sleep(interval)
            remaining -= interval
            if any(record.trying is not None and record.trying.has_vacancy for record in self._store.canaries()):
                return
        await asyncio.sleep(remaining)

    def waiting(self, record: Record) -> list[CanaryWorkload]:
        """Return the workloads that the canary of a secret waits for. Only the leader knows any."""
        trial = self._trials.get(record.name)
        return [] if trial is None else trial.waiting(record)

    def pause(self, record: Record) -> Pause | None:
        """Return the pods at which the paused canary of a secret has stopped. Only the leader knows them."""
        trial = self._trials.get(record.name)
        return None if trial is None else trial.pause(record, self._secrets_of, self._clock.now())

    def passed_version(self, record: Record) -> int:
        """Return the last version of a secret that this node has let pass, or 0. The log does not tell it from a
        promotion.
        """
        return self._passed.get(record.name, 0)

    def _remember_pass(self, record: Record) -> None:
        self._passed.pop(record.name, None)
        self._passed[record.name] = record.version
        if len(self._passed) > _MAX_REMEMBERED_PASSES:
            del self._passed[next(iter(self._passed))]

    def _active_canaries(self) -> list[Record]:
        """Return the canaries that run now. A deletion or the wait for an applier suspends a canary."""
        by_age = {
            (record.trying.index, record.name): record
            for record in self._store.canaries()
            if record.trying is not None
            and not record.deleted
            and not record.awaits_applier
            and not self._is_early(record)
        }
        oldest_first: list[Record] = []
        paused: list[Record] = []
        for _, record in sorted(by_age.items()):
            # A pause can last for days, so it must not take the turn of a canary that would end by itself.
            if record.trying is not None and record.trying.is_paused:
                paused.append(record)
            else:
                oldest_first.append(record)
        reserved = _reserved_canaries(oldest_first)
        return oldest_first[:MAX_ACTIVE_CANARIES] + reserved + _observed_pauses(paused)

    def _is_early(self, record: Record) -> bool:
        """Return whether the canary has no pod yet and must wait for its validity window to begin.

        No pod could try the version before then, and the first pod would lose the version that is valid.
        """
        assert record.trying is not None
        return not record.trying.pods and record.attributes.starts_after(self._clock.wall_ms())

    async def _report(self, active: list[Record]) -> None:
        """Announce a report on each active canary. After the last canary ends, announce that once."""
        if self._clock.now() >= self._first_report_at and (active or self._last_reports):
            reports = {}
            digests = {}
            holds = {}
            for record in active:
                standings = await self._connected(record)
                digests[record.name] = digests_of(standings)
                holds[record.name] = hold_facts.announcement(standings)
                reports[record.name] = await self._report_on(record, standings)
            self._last_reports = reports
            encoded = {name: encode_report(report) for name, report in reports.items()}
            self._raft.announce(canaries=encoded, canary_pods=digests, canary_holds=holds)

    async def _report_on(self, record: Record, standings: list[Standing]) -> CanaryReport:
        """Build the report on this node's pods for one canary. `standings` are those of the connected ones."""
        receipts = [] if self._receipts is None else await self._receipts(record)
        departed = list(self._departed())
        found = [find_trial_pods(record, part, self._clock.wall_ms()) async for part in _in_slices(receipts + departed)]
        dropped_out = [departure async for part in _in_slices(departed) for departure in departures(record, part)]
        return build_report(record, standings, dropped_out, merge_trial_pods(found))

    def _track_only(self, records: list[Record]) -> None:
        """Keep the leader's state for these canaries, and drop it for all others."""
        self._trials = {record.name: self._trials.get(record.name) or Trial() for record in records}
        if self._observer is not None:
            self._observer.keep_only(self._trials)

    async def _lead(self, active: list[Record]) -> None:
        """On a leader with a quorum, take the next step of each active canary. Any other node drops its state."""
        # While no step can be committed, no timeout may run either: it would undo the canary after the level has risen.
        can_commit = self._raft.leading and self._raft.has_quorum and self._store.level >= LOWEST_WRITABLE
        if not active or not can_commit:
            self._track_only([])
            self._away_since = {}
            return
        self._track_only(active)
        defects = await self._checker.defects(active) if self._checker else {}
        self._changes = self._checker.changes(active) if self._checker else {}
        announced = self._announced("canaries")
        digests = self._announced("canary_pods")
        away = self._away_nodes()
        for record in active:
            reports = {node: parse_report(by_secret.get(record.name)) for node, by_secret in announced.items()}
            # A stale node that has this change of the secret still counts, since it may serve an unhealthy pod.
            counted_reports = {
                node: node_report
                for node, node_report in reports.items()
                if node not in away or (node_report is not None and node_report.index == record.index)
            }
            connected = connected_pods(digests[node].get(record.name) for node in counted_reports)
            with contextlib.suppress(Retry):  # the next pass tries again
                await self._advance(record, counted_reports, connected, defects.get(record.name, ""))

    def _announced(self, part: str) -> dict[str, dict[str, Any]]:
        """Return one unparsed part of the announcements by member, and then by secret."""
        announced = {node: parts.get(part) for node, parts in self._raft.announcements().items()}
        return {node: reports if isinstance(reports, dict) else {} for node, reports in announced.items()}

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

    async def _decide(
        self, record: Record, reports: dict[str, CanaryReport | None], connected: set[bytes] | None
    ) -> Step | None:
        """Return the next step of a canary from the nodes' reports and the latest pod list, or None to wait."""
        trial = self._trials[record.name]
        pods = _NO_PODS if self._observer is None else self._observer.latest(record, trial.candidates)
        if len(pods.pods) > RECEIPTS_PER_TURN:
            await asyncio.sleep(DECISION_PAUSE_SECONDS)
        replicas = self._observer.replicas(record) if self._observer else None
        seen = Seen(
            record=record,
            by_node=reports,
            listing=pods,
            now=self._clock.now(),
            replicas=replicas,
            connected=connected,
            changes=self._changes.get(record.name),
            holds=self._holds_of(record),
            active=list(filter(None, map(self._store.get, self._trials))),
        )
        step = trial.next_step(seen)
        if isinstance(step, Undo):
            return trial.explain(record, step, pods, self._secrets_of)
        return step

    def _holds_of(self, record: Record) -> hold_facts.Holds:
        return hold_facts.merged(by_secret.get(record.name) for by_secret in self._announced("canary_holds").values())

    def _secrets_of(self, pod: Pod) -> list[Record]:
        """Return the secrets that a pod names, and the first ones of its namespace."""
        named = pod.variables.union(*(sidecar.named for sidecar in pod.sidecars))
        own = self._store.list(pod.namespace, limit=_MAX_SUSPECTED_SECRETS)
        return [*own, *filter(None, map(self._store.get, named))]

    async def _advance(
        self, record: Record, reports: dict[str, CanaryReport | None], connected: set[bytes] | None, defect: str
    ) -> None:
        """Commit the next step of a canary, unless there is none or the secret has changed meanwhile. Raises Retry.

        `defect` is the reason why its certificate is unusable, which undoes the canary at once, or "". So does an
        expiry that applies only to the version on trial.
        """
        now_ms = self._clock.wall_ms()
        if not is_live(record, now_ms) and record.settled().is_valid(now_ms):
            defect = defect or "it has expired, and the version before it has not"
        step = Rollback(defect) if defect else await self._decide(record, reports, connected)
        if step is None or record is not self._store.get(record.name):
            return
        origin = commands.node_origin(self._clock, self._name)
        has_hold = self._trials[record.name].has_hold
        command, event = audited_command(step, record, origin, has_hold)
        if isinstance(command, commands.Undo) and self._build_undo is not None:
            command = self._build_undo(origin, record, command.why)
        # This comes first, because another node may show the end of the canary before the commit returns.
        if isinstance(step, Admission) and step.wave == Wave.OVER and not step.untried:
            self._remember_pass(record)
        result = await self._committer.commit(command, event)
        if result.ok:
            log_step(record, step)
