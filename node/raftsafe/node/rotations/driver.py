"""Reports which of this node's pods have each rotation step. On the leader, also takes the steps that are due.

The wait for an applier is tracked in the same way as a step: both wait until a set of pods has confirmed a version.
Reports travel as Raft announcements, outside the log.

A rotation replaces a secret's generated values in steps, each of which is a new version. A pass is one iteration of the
driver's loop. A "note" is a command that records progress and changes no value.
"""

import asyncio
import contextlib
import functools
import itertools
import logging
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, Final

from msgspec.structs import replace

from raftsafe.model.errors import Rejected, Retry
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.base.clock import Clock
from raftsafe.node.base.ticks import next_tick
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.encryptor import Encryptor
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import RECEIPTS_PER_TURN
from raftsafe.node.kube.census import Census, Pod
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.raft.staleness import current_members
from raftsafe.node.rotations import applier, crowded
from raftsafe.node.rotations.former_values import FormerValues
from raftsafe.node.rotations.late_pods import LatePods
from raftsafe.node.rotations.progress import StepProgress, Waiting
from raftsafe.node.rotations.report import StepReport, Tally, parse_report
from raftsafe.node.rotations.turns import select_tracked
from raftsafe.node.store import commands
from raftsafe.node.store.applier import Cause
from raftsafe.node.store.quotas import namespace_of
from raftsafe.node.store.records import Record, Version
from raftsafe.node.store.rotation import NEXT, Rotation
from raftsafe.node.store.store import Store
from raftsafe.node.writes.committer import AuditEvent, Committer
from raftsafe.node.writes.generated.steps import (
    Step,
    due_step,
    end_spare_login,
    make_room,
    next_step,
    note_step,
    reissue_step,
    replace_again,
)

log = logging.getLogger("node.rotation")

PASS_INTERVAL_SECONDS: Final = 0.25
"""The shortest time between two passes."""
SLEEP_PER_WORK_SECOND: Final = 20.0
"""Seconds to sleep per second of work, so that writes and delivery have priority."""
MAX_STEPS_PER_PASS: Final = 4
"""Limits the scheduled steps, so that rotations that an outage has delayed do not all start at once."""
COOLDOWN_SECONDS: Final = 0.005
"""After a scheduled step, its namespace waits this long for the log and for each affected pod of this node. Every
COOLDOWN_BYTES of the secret add that time again. So a short period cannot flood the store.
"""
COOLDOWN_BYTES: Final = 32 << 10
REPEAT_REPORT_SECONDS: Final = 2.0
"""When an unchanged report is announced again, for a node that has just connected."""
RETRY_REFUSED_SECONDS: Final = 15.0
"""When a step that the store has refused is tried again."""


def _report_key(record: Record) -> str:
    """Return the key of a report. A report on an applier must never count for the rotation step of the same version."""
    return record.name if record.applying is None else f"{record.name} applier"


def _repair(record: Record, wall_ms: int, *, is_crowded: bool) -> Callable[..., Step] | None:
    """Return what builds the step that the wait for an applier needs, if the version that waits cannot be released."""
    if applier.must_reissue(record, wall_ms):
        return reissue_step
    if is_crowded and crowded.needs_cleanup(record):
        return make_room
    return replace_again if applier.must_replace_again(record, wall_ms) else None


def _due_ms(record: Record, version: Record | None, wall_ms: int, *, is_crowded: bool) -> int | None:
    """Return when the leader must next write the secret. `version` is the one whose rotation runs, if any."""
    if _repair(record, wall_ms, is_crowded=is_crowded) is not None:
        return min(record.updated_ms, wall_ms)
    if version is None or version.rotation is None:
        return None
    retires = is_crowded or applier.retires_meanwhile(record, wall_ms)
    may_write = version is record or (version.rotation.step and retires)
    return version.rotation.timed_ms(record.name, version.attributes) if may_write else None


def interleave_namespaces(due: list[tuple[int, Record]]) -> list[Record]:
    """Order the (due time, secret) pairs fairly: the oldest of each namespace, then the second oldest, and so on."""
    seen: Counter[str] = Counter()

    def rank_in_namespace(record: Record) -> int:
        seen[namespace_of(record.name)] += 1
        return seen[namespace_of(record.name)]

    return sorted((record for _, record in sorted(due, key=lambda entry: entry[0])), key=rank_in_namespace)


class RotationDriver:
    """Runs the rotations, and the waits for appliers, on one store node."""

    def __init__(
        self,
        raft: RaftNode,
        store: Store,
        committer: Committer,
        encryptor: Encryptor,
        decryptor: Decryptor,
        hub: Hub,
        census: Census,
        clock: Clock,
        name: str,
    ) -> None:
        """Create the driver for the store node called `name`.

        `hub` knows the sidecars that are connected to this node, and `census` lists a secret's pods from the API
        server.
        """
        self._raft = raft
        self._store = store
        self._hub = hub
        self._census = census
        self._encryptor = encryptor
        self._decryptor = decryptor
        self._clock = clock
        self._name = name
        self._committer = committer
        self._former_values = FormerValues(store, hub, census, clock)
        self._late_pods = LatePods(store, hub, clock)
        self._tallies: dict[str, Tally] = {}
        """What this node's pods have confirmed for each awaited version, by `_report_key`."""
        self._last_reports: dict[str, StepReport] = {}
        """The reports that this node announced last, at `_announced_at`, by `_report_key`."""
        self._announced_at = 0.0
        self._progress: dict[str, StepProgress] = {}
        """On the leader, the progress of each awaited version on all nodes, by `_report_key`."""
        self._list_tasks: dict[StepProgress, asyncio.Task[None]] = {}
        """The running tasks that list a secret's pods from the API server."""
        self._retry_at: dict[str, float] = {}
        """When to retry a refused step, by secret name."""
        self._cooldown_until: dict[str, float] = {}
        """When each namespace may take its next scheduled step."""

    async def run(self) -> None:
        """Run passes until the task is cancelled.

        A pass is skipped while no secret has generated fields or an applier, and this node has no report left to
        withdraw.
        """
        try:
            while True:
                if self._store.generates or self._last_reports:
                    work_seconds = await self.run_pass()
                    await asyncio.sleep(max(PASS_INTERVAL_SECONDS, SLEEP_PER_WORK_SECOND * work_seconds))
                else:
                    await next_tick(PASS_INTERVAL_SECONDS)
        finally:
            self._former_values.cancel()
            for task in self._list_tasks.values():
                task.cancel()

    async def run_pass(self) -> float:
        """Run one pass: report on this node's pods and, on the leader, take the steps that are ready.

        Return the seconds spent on finding and reporting, which excludes waiting for the log.
        """
        began = self._clock.now()
        # A leader that cannot commit a step yet acts as a follower, so that no timeout runs.
        is_leader = self._raft.leading and self._raft.has_quorum and self._store.level >= LOWEST_WRITABLE
        waiting, due = await self._find_work(is_leader)
        waiting = self._awaited_versions() + waiting
        tracked = select_tracked(waiting, self._clock.wall_ms())
        await self._report(tracked)
        self._former_values.check((record.name for record in tracked), self._reports_by_node)
        work_seconds = self._clock.now() - began
        # Keep the progress only on the leader, and only for versions that still wait with the same grants.
        known = ((record, self._progress.get(_report_key(record))) for record in (waiting if is_leader else ()))
        self._progress = {
            _report_key(record): progress for record, progress in known if progress and progress.is_for(record)
        }
        if is_leader:
            with contextlib.suppress(Retry):  # the next pass tries again
                for version, reopened in self._late_pods.contradicted(self._reports_by_node):
                    await self._note(version, "reopen", reopened)
                for record in tracked:
                    await (self._track_step(record) if record.applying is None else self._track_applier(record))
                await self._take_due_steps(interleave_namespaces(due))
        return work_seconds

    async def _take_due_steps(self, due: list[Record]) -> None:
        """Take the first few of the due steps whose namespaces are not cooling down from an earlier step."""
        self._cooldown_until = {
            namespace: until for namespace, until in self._cooldown_until.items() if until > self._clock.now()
        }
        wall_ms = self._clock.wall_ms()
        repairs = {record.name: _repair(record, wall_ms, is_crowded=self._is_crowded(record)) for record in due}
        ready = (
            record for record in due if self._cooldown_until.get(namespace_of(record.name), 0) <= self._clock.now()
        )
        for record in itertools.islice(ready, MAX_STEPS_PER_PASS):
            cooldown = (
                COOLDOWN_SECONDS
                * (1 + len(self._hub.affected_subscribers(record)))
                * (1 + len(record.sealed) / COOLDOWN_BYTES)
            )
            self._cooldown_until[namespace_of(record.name)] = self._clock.now() + cooldown
            await self._advance(record, repairs[record.name] or due_step)

    async def _find_work(self, is_leader: bool) -> tuple[list[Record], list[tuple[int, Record]]]:
        """Return the secrets whose step waits for pods and, on the leader, those with a step that is due and its due
        time.

        A canary and a deletion pause a rotation. The wait for an applier pauses its writes, but the version that
        applications have is still tracked, and loses an old login while the newest is not valid, or is crowded.
        """
        waiting = []
        due = []
        wall_ms = self._clock.wall_ms()
        now = self._clock.now()
        self._retry_at = {name: retry_at for name, retry_at in self._retry_at.items() if retry_at > now}
        for count, record in enumerate(self._rotating(), start=1):
            if count % RECEIPTS_PER_TURN == 0:
                await asyncio.sleep(0)
            version = record if record.applying is None else applier.served(record, wall_ms)
            if record.deleted or record.trying is not None:
                version = None
            is_crowded = self._is_crowded(record)
            if is_crowded and not crowded.needs_cleanup(record):
                version = record.released().without_wait()  # even behind a canary, which no pod has yet
            if version is not None and version.rotation is not None and version.rotation.waits_for_pods:
                waiting.append(version)
            if is_leader and record.name not in self._retry_at:
                due_ms = _due_ms(record, version, wall_ms, is_crowded=is_crowded)
                if due_ms is not None and due_ms <= wall_ms:
                    due.append((due_ms, record))
        return waiting, due

    def _is_crowded(self, record: Record) -> bool:
        return crowded.is_refused(record, self._clock.wall_ms(), functools.partial(self._decrypt, record.name))

    def _decrypt(self, name: str, content: Version) -> dict[str, bytes]:
        return self._decryptor.open_value(name, content.generation, content.write_id, content.sealed)

    def _rotating(self) -> list[Record]:
        """Return the secrets with generated fields in the newest version, or in one that applications keep."""
        return self._store.generated() + [
            each for each in self._store.with_applier() if each.kept and not each.rotation
        ]

    def _awaited_versions(self) -> list[Record]:
        """Return the versions that appliers must confirm."""
        pending = (record for record in self._store.with_applier() if record.applying is not None)
        return [version for record in pending if (version := applier.awaited(record, self._clock.wall_ms()))]

    async def _report(self, records: list[Record]) -> None:
        """Build a report on each of `records`, and announce them if they have changed or a repeat is due."""
        previous_tallies = self._tallies
        self._tallies = {}
        reports = {}
        for record in records:
            tally = previous_tallies.get(_report_key(record))
            if tally is None or tally.version != record.version:
                tally = Tally(record.version)
            self._tallies[_report_key(record)] = tally
            subscribers = list(self._hub.affected_subscribers(record))
            for first in range(0, len(subscribers), RECEIPTS_PER_TURN):
                receipts = self._hub.receipts_of(subscribers[first : first + RECEIPTS_PER_TURN])
                tally.add(record, self._without_busy_applier(record, receipts), self._clock.wall_ms())
                await asyncio.sleep(0)
            reports[_report_key(record)] = tally.take()
        reports |= await self._former_values.reports(record.name for record in records)
        reports |= await self._late_pods.reports()
        if reports != self._last_reports or (
            reports and self._clock.now() >= self._announced_at + REPEAT_REPORT_SECONDS
        ):
            self._last_reports = reports
            self._announced_at = self._clock.now()
            self._raft.announce(rotations=reports)

    def _is_paused(self, version: Record) -> bool:
        """Return whether this is the version that applications have while the secret waits for its applier."""
        record = self._store.get(version.name)
        return version.applying is None and record is not None and record.applying is not None

    def _without_busy_applier[PodOrReceipt: (Pod, Receipt)](
        self, version: Record, pods: Iterable[PodOrReceipt]
    ) -> Iterable[PodOrReceipt]:
        """Leave out the applier's pods if their progress is tracked separately."""
        if not self._is_paused(version):
            return pods
        return [pod for pod in pods if not policy.is_applier(version, pod.namespace, pod.serviceaccount)]

    def _reports_by_node(self, key: str) -> dict[str, StepReport | None]:
        """Return each current member's report with this key, or None if it has none.

        A stale node is left out. Its pods are in the API server's list, and count as disconnected.
        """
        present = current_members(self._raft, self._name)
        announced = {
            node: parts.get("rotations") for node, parts in self._raft.announcements().items() if node in present
        }
        return {
            node: parse_report(reports.get(key) if isinstance(reports, dict) else None)
            for node, reports in announced.items()
        }

    async def _track_step(self, record: Record) -> None:
        """Advance a rotation if all its pods have the current step. Otherwise record what it waits for, if that
        changed.
        """
        rotation = record.rotation
        now = self._clock.now()
        assert rotation is not None
        progress = self._progress.setdefault(record.name, StepProgress(record, now))
        waiting = progress.waiting(record, self._reports_by_node(record.name))
        if await self._make_room_for_released(record, progress):
            return
        if not waiting.total and not self._is_paused(record):
            if record.name not in self._retry_at:
                await self._advance(record)
            return
        if waiting.total:
            self._list_if_due(record, progress)
        elif rotation.step != NEXT:
            confirmed = replace(rotation.unblocked(), confirmed_ms=self._clock.wall_ms(), forced=False)
            await self._note(record, "confirm", confirmed)
            return
        if waiting != Waiting(rotation.waiting, rotation.waiting_count) and progress.may_note(now):
            noted = replace(rotation.unblocked(), waiting=waiting.first, waiting_count=waiting.total)
            causes = {
                "waiting": [" ".join(filter(None, holdup)) for holdup in waiting.first],
                "waiting_count": waiting.total,
            }
            await self._note(record, "wait", noted, **causes)

    async def _make_room_for_released(self, record: Record, progress: StepProgress) -> bool:
        """Make room for a login that was released without the applier (crowded.py). Return whether that was tried."""
        if not progress.lacks_room or record.name in self._retry_at:
            return False
        facts = record, self._clock.wall_ms(), functools.partial(self._decrypt, record.name)
        if crowded.was_released(*facts):
            await self._advance(record, end_spare_login)
        elif crowded.precedes_released(*facts):
            rotation = record.released().rotation
            await self._advance(record, due_step if rotation is not None and rotation.step else reissue_step)
            self._retry_at[record.name] = self._clock.now() + RETRY_REFUSED_SECONDS  # it may find no slot for it
        elif crowded.is_staged(record):  # the step that makes that login current waits for the applier again
            await self._note_applier(record, record, "forced")
        else:
            return False
        return True

    async def _note(self, version: Record, action: str, rotation: Rotation, **audit_fields: Any) -> None:
        """Record the rotation of the newest version, or of an older one that pods keep. Raises Retry."""
        record = self._store.get(version.name)
        if record is None or record.index != version.index:
            return
        kept = 0 if version.version == record.version else version.version
        await self._commit_step(record, lambda origin: note_step(origin, record, action, rotation, kept), audit_fields)

    async def _track_applier(self, version: Record) -> None:
        """Record the applier's progress with `version`, from `applier.awaited`: confirmed, accepted already, or
        waiting.

        "Accepted" means that the applier has confirmed the same values in an earlier version, so applications need not
        wait for it. That is checked only when the version is first tracked.
        """
        record = self._store.get(version.name)
        now = self._clock.now()
        if record is None or record.applying is None or record.index != version.index:
            return
        is_new = _report_key(version) not in self._progress
        progress = self._progress.setdefault(_report_key(version), StepProgress(version, now))
        cause = applier.cause(
            version, progress.waiting(version, self._reports_by_node(_report_key(version))), progress.live_pods
        )
        if cause is None:
            await self._note_applier(record, version, "confirmed")
            return
        if await self._make_room_for_released(record, progress):
            return
        self._list_if_due(version, progress)
        if is_new and self._is_accepted(record, version.version):
            del self._progress[_report_key(version)]  # so that this is checked again if the note is lost
            await self._note_applier(record, version, "accepted")
        elif cause != record.applying.cause and progress.may_note(now):
            await self._note_applier(record, version, "waiting", cause)

    def _is_accepted(self, record: Record, version: int) -> bool:
        """Whether applications still wait for a version whose values the applier accepts already."""
        decrypt = functools.partial(self._decrypt, record.name)
        assert record.applying is not None
        try:
            return record.applying.released != version and applier.is_accepted(record, version, decrypt)
        except NotAuthentic:
            return False

    async def _note_applier(
        self, record: Record, version: Record, outcome: commands.ApplierOutcome, cause: Cause = ""
    ) -> None:
        """Commit and audit the applier's progress with `version`. Raises Retry."""
        origin = commands.node_origin(self._clock, self._name)
        command = commands.NoteApplier(
            **origin, name=record.name, index=record.index, version=version.version, outcome=outcome, cause=cause
        )
        fields = {"applier": record.attributes.applier, "outcome": outcome, "cause": cause or None}
        await self._committer.commit(command, AuditEvent("applier.step", fields))

    def _list_if_due(self, record: Record, progress: StepProgress) -> None:
        """Start listing the secret's pods if a list is due and none is running."""
        if progress.wants_census(self._clock.now()) and progress not in self._list_tasks:
            self._list_tasks[progress] = asyncio.create_task(self._list_pods(record, progress))

    async def _list_pods(self, record: Record, progress: StepProgress) -> None:
        """List the secret's pods into `progress`. This runs as a task, so that a slow API server delays no other
        rotation.
        """
        began = self._clock.now()
        try:
            pods = self._without_busy_applier(record, await self._census.of(record))
            progress.on_census(list(pods), began, self._clock.now())
        except ApiUnavailable as error:
            progress.on_census_error(error.reason, self._clock.now())
        finally:
            del self._list_tasks[progress]

    async def _advance(self, record: Record, build: Callable[..., Step] = next_step) -> None:
        """Take the next step of a rotation. If the store refuses it, record the reason and delay the next attempt."""
        released = record.released()
        rotation = released.rotation
        refusal = await self._commit_step(
            record, lambda origin: build(self._encryptor, self._decryptor, self._clock, origin, record), {}
        )
        if refusal is None:
            return
        self._retry_at[record.name] = self._clock.now() + RETRY_REFUSED_SECONDS
        # Only the first refusal is recorded: the numbers in it change with every write to the namespace.
        if rotation is None:
            log.warning("%s cannot be written again for its applier: %s", record.name, refusal)
        elif not rotation.failure or rotation.retry_ms:
            log.warning("%s cannot be rotated: %s", record.name, refusal)
            # During the wait for an applier, the step may still be waiting for pods.
            base = rotation if record.awaits_applier else rotation.unblocked()
            failed = replace(base, failure=commands.one_line(refusal), retry_ms=0)
            await self._note(released, "fail", failed, reason=failed.failure)

    async def _commit_step(
        self, record: Record, build_step: Callable[[commands.Origin], Step], audit_fields: dict[str, Any]
    ) -> str | None:
        """Build, commit and audit a step. Raises Retry.

        Return why it was refused, or None if it was taken or is obsolete because the secret has changed."""
        if record is not self._store.get(record.name):
            return None
        try:
            step = build_step(commands.node_origin(self._clock, self._name))
            result = await self._committer.commit(step.command, AuditEvent("rotation.step", step.audit | audit_fields))
        except Rejected as error:
            return error.message
        except NotAuthentic:
            return "its value cannot be decrypted"
        return None if result.ok or result.code in ("conflict", "deleted", "not_found") else result.message
