"""Decides the last stage of a canary: pods that read the secret only at startup. Pure.

The leader admits one service account. safe-control restarts one of its workloads, whose new pods start with the version
on trial. Once that has passed, the leader admits all service accounts, and the other workloads restart together. The
canary ends when each has passed or was skipped (updates.py). A workload's name only tells which pods belong together;
the service account alone decides which pods get the version.

Below the storage level EVIDENCE, service accounts can only be admitted one after the other, up to MAX_ACCOUNTS.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence, Set
from typing import Any, Final

from node.canaries import updates
from node.canaries.health import Listing, PodHealth
from node.canaries.progress import PROGRESS_TIMEOUT_SECONDS, Admission, Rollback
from node.canaries.report import CanaryReport
from node.canaries.updates import Phase, Update
from node.model.evidence import PodFacts, proof_of
from node.rotations.census import Pod
from node.store.canary import MAX_ACCOUNTS, Canary, Skipped, Wave
from node.store.records import Record
from node.store.rotation import NEXT
from sidecar.wire import names

STALLED_SECONDS: Final = updates.STALLED_SECONDS
RECOVERY_SECONDS: Final = 60.0
"""How long the canary waits for an unhealthy workload, which may just be recovering from the last undone version."""


def needs_restart(record: Record) -> bool:
    """Return whether trying the version justifies restarting pods.

    It does not if it is only the first step of a rotation with overlap. That step adds the next value, and leaves the
    current one unchanged.
    """
    assert record.trying is not None
    return not (record.trying.contents == "step" and record.rotation is not None and record.rotation.step == NEXT)


def restartable_workloads(secret: str, reports: Collection[CanaryReport], listing: Listing) -> dict[str, bool]:
    """Return the workloads whose new pods would try the secret, each with whether a sidecar has confirmed that.

    The spec decides while no pod of a workload is Ready, or if a node names only service accounts.
    """
    running = {pod.group for pod in listing.pods if pod.status and pod.status.ready and pod.status.is_up}
    uids = {uid for report in reports for uid in report.restartable or ()}
    accounts = {account for report in reports if report.restartable is None for account in report.candidates}
    may_restart = dict(listing.may_restart)

    def tries(pod: Pod) -> bool:
        is_unreported = pod.account in accounts or pod.group not in running
        uses = not pod.variables or secret in pod.variables or any(sidecar.named for sidecar in pod.sidecars)
        facts = PodFacts(
            notify=pod.notify_kind,
            pinned=True,
            tries_at_startup=pod.uid in uids or (is_unreported and uses),
            kind=pod.kind,
            may_restart=may_restart.get(pod.namespace, False),
        )
        # The log stores a service account only if its name has the form of a secret's name.
        return proof_of(facts).tries and names.is_secret(pod.account)

    trying = [pod for pod in listing.pods if pod.restarts and pod.workload and tries(pod)]
    between_pods = [group for group, account in listing.podless.items() if names.is_secret(account)]
    unconfirmed = dict.fromkeys([*between_pods, *(pod.group for pod in trying)], False)
    return unconfirmed | {pod.group: True for pod in trying if pod.uid in uids}


class StartupStage:
    """What one leader has seen of this stage. Times are monotonic seconds."""

    def __init__(self) -> None:
        self.updates: dict[str, Update] = {}
        """The workloads that take part, by namespace/Kind/name."""
        self._confirmed: set[str] = set()
        """Those that keep taking part while they have no connected pod."""
        self._had_new_pods = False
        self._began: float | None = None
        self._progress: object = None
        """The admissions and the phases of the admitted workloads, as last seen. Only compared for equality."""
        self._progress_at = 0.0

    @property
    def has_passed(self) -> bool:
        """Whether some workload has tried the version, and stayed healthy."""
        return any(update.phase is Phase.PASSED for update in self.updates.values())

    def follow(
        self, record: Record, workloads: Mapping[str, bool], health: PodHealth, listing: Listing, now: float
    ) -> None:
        """Take in a pod list. `workloads` is the result of `restartable_workloads`."""
        assert record.trying is not None
        self._follow(record.trying, record.skipped, workloads, health, listing, now)

    def _follow(
        self,
        canary: Canary,
        skipped: Skipped,
        workloads: Mapping[str, bool],
        health: PodHealth,
        listing: Listing,
        now: float,
    ) -> None:
        self._confirmed.update(name for name, is_confirmed in workloads.items() if is_confirmed)
        for name in self.updates.keys() - workloads.keys() - self._confirmed:
            del self.updates[name]
        for name in sorted(workloads.keys() - self.updates.keys()):
            self.updates[name] = Update(dict(skipped).get(name, ""))
        states = {uid: health.states[uid] for uid in health.startup_holders if uid in health.states}
        self._had_new_pods |= bool(states)
        by_workload = listing.by_workload() if self.updates else {}
        for name, update in self.updates.items():
            pods = [pod for pod in by_workload.get(name, ()) if pod.restarts]
            update.follow(canary, pods, states, listing, now, listing.podless.get(name, ""))

    def unfinished(self, excused: Set[str]) -> dict[str, Update]:
        """Return the workloads that have still to try the version. Those in `excused` were already unhealthy."""
        return {
            name: update
            for name, update in self.updates.items()
            if update.phase not in (Phase.PASSED, Phase.GONE) and not update.skipped_as and name not in excused
        }

    def next_step(
        self, canary: Canary, excused: Set[str], error: str, now: float, *, tried: bool, together: bool
    ) -> Admission | Rollback | None:
        """Return the next step once the waves are done, or None to wait.

        `error` is why the API server does not list the pods, if so. `tried` is whether any pod has tried the version,
        and `together` whether the storage level allows admitting all service accounts.
        """
        self._began = now if self._began is None else self._began
        unfinished = self.unfinished(excused)
        admitted = {name: update.phase for name, update in unfinished.items() if canary.restarts(update.account)}
        if (progress := (canary.accounts, canary.restart_stage, bool(error), admitted)) != self._progress:
            self._progress, self._progress_at = progress, now
        is_overdue = now - self._progress_at >= PROGRESS_TIMEOUT_SECONDS
        if error:
            return Rollback(f"the API server does not list the pods: {error}") if is_overdue else None
        if not unfinished:
            may_recover = now - self._began < RECOVERY_SECONDS and not excused.isdisjoint(self.updates)
            return None if may_recover else self._finish(canary, tried, is_overdue)
        admit_all = Admission(canary.wave, restart_stage="all") if together and canary.restart_stage != "all" else None
        if admit_all and self.has_passed:
            return admit_all
        admit_next = _admit_next(canary, list(unfinished.values()), together)
        if not admitted:
            return admit_next or admit_all or self._finish(canary, tried, is_overdue)
        if is_overdue and set(admitted.values()) == {Phase.NOT_RESTARTED}:
            return admit_next or _not_restarted(canary, min(admitted))
        return None

    def _finish(self, canary: Canary, tried: bool, is_overdue: bool) -> Admission | Rollback | None:
        """Decide once no workload is left to wait for. After restarts have begun, the version needs evidence."""
        phases = {update.phase for update in self.updates.values()} - {Phase.GONE}
        if tried or not canary.accounts or not (phases or self._had_new_pods):
            return Admission(Wave.OVER)
        return _not_restarted(canary) if is_overdue and Phase.PENDING not in phases else None

    def decide(self, *args: Any, **kwargs: Any) -> Admission | Rollback | None:
        """Accept both released signatures: that of `next_step` (0.5.0), and that of `_follow_and_decide` (0.4.0)."""
        if "tried" in kwargs:
            return self.next_step(*args, **kwargs)
        return self._follow_and_decide(*args, **kwargs)

    def _follow_and_decide(
        self, canary: Canary, end: Admission, candidates: Collection[str], health: PodHealth, pods: Listing, now: float
    ) -> Admission | Rollback | None:
        """Return the next step for the service accounts `candidates`. Without this stage, it would be `end`."""
        if not (canary.accounts or candidates):
            return end
        if pods.is_pending:
            return None
        if not pods.error:
            may_restart = dict(pods.may_restart)
            restartable = (pod for pod in pods.pods if pod.restarts and pod.workload and may_restart.get(pod.namespace))
            workloads = {pod.group: True for pod in restartable if pod.account in candidates}
            self._follow(canary, (), workloads, health, pods, now)
        tried = self.has_passed or not end.untried
        step = self.next_step(canary, frozenset(), pods.error, now, tried=tried, together=False)
        return end if step == Admission(Wave.OVER) and not self.has_passed else step


def _admit_next(canary: Canary, unfinished: Sequence[Update], together: bool) -> Admission | None:
    """Admit the service account of the best workload that is not admitted yet, if there is one and there is room."""
    waiting = [update for update in unfinished if not canary.account_index(update.account)]
    if not waiting or len(canary.accounts) >= MAX_ACCOUNTS:
        return None
    return Admission(canary.wave, account=min(waiting, key=_rank).account, restart_stage="first" if together else "")


def _rank(update: Update) -> tuple[bool, bool, int, str]:
    """Return a sort key that puts first a workload that is Ready, has readiness probes, and has few pods."""
    statuses = [pod.status for pod in update.pods if pod.status is not None]
    is_ready = bool(statuses) and all(status.ready for status in statuses)
    return not is_ready, not all(status.has_readiness_probe for status in statuses), len(statuses), update.account


def _not_restarted(canary: Canary, workload: str = "") -> Rollback:
    """Blame the admitted service account, or the workload if all are admitted."""
    subject = f"{canary.restarting}: no pod of this service account"
    if workload and canary.restart_stage == "all":
        namespace, kind, name = workload.split("/")
        subject = f"{namespace}/{name}: no pod of this {kind}"
    return Rollback(
        f"{subject} was restarted with the version within {PROGRESS_TIMEOUT_SECONDS / 60:g} minutes; check that "
        "safe-control is running, and the Events of the pods"
    )
