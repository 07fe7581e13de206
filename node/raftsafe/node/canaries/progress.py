"""Decides when a canary admits its next wave of pods, and when it is rolled back. Pure.

A pod that has not reported is not healthy: a wave waits for each of its pods, and for the report of each store node.
The first row that applies decides:

    an admitted pod is unhealthy                          roll back
    no node has an admitted pod                           admit a successor; roll back if the version is suspect
    no progress for PROGRESS_TIMEOUT_SECONDS              roll back
    a node or an admitted pod has not reported            wait
    the wave is too young for a failure to have shown     wait
    otherwise                                             admit the next wave, or end the canary

No time limit rolls a paused canary back, and trial.py takes none of its waves after the first.

Times are monotonic seconds.

The first wave admits one pod by name. The second admits a quarter of the pods: each pod has a pseudorandom number, and
those below the canary's `bound` are admitted. The third admits all. A departure records how an admitted pod dropped
out, and a canary is vacant while it has no admitted pod. No wave admits a pinned pod.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftsafe.model.api import evidence as model
from raftsafe.node.canaries.report import CanaryReport, Departure, DepartureKind, EligiblePod, quarter_bound
from raftsafe.node.canaries.undo import Undo
from raftsafe.node.store.canary import MAX_PODS, Canary, RestartStage, Skipped, Wave
from raftsafe.node.store.records import Record

# BLAMED_POD_PATTERN in model/api/answers.py looks for these words.
NOT_REPORTED: Final = "has not reported"

MIN_WAVE_SECONDS: Final = model.MIN_WAVE_SECONDS
PROGRESS_TIMEOUT_SECONDS: Final = 300.0
"""How long a wave may go without one more healthy pod before it is rolled back. An application that restarts for its
new files takes minutes at most, and a user who waits for the value needs a result."""
POD_GONE_SECONDS: Final = 15.0
"""How long no node may see a pod before it counts as gone. A pod that has lost its store node connects to another in
about 2 s, or within 10 s if that node hangs."""
NOT_READY_SECONDS: Final = 75.0
"""How long a pod may be unreachable while it is still listed as Ready. Kubernetes marks a node NotReady after 50 s."""
NO_POD_SECONDS: Final = 10.0
"""How long to wait for a pod that can try the version, before it goes to all pods untried. A pod may be moving to
another store node, and safe-control, which polls every 5 s, has to see the canary to write its Event."""
MAX_UNREACHABLE_PODS: Final = 2
"""When this many pods have terminated with an unreachable application, and no other has the version, it is blamed."""


class Admission(NamedTuple):
    """The decision to admit more pods, or to end the canary successfully. It becomes a commands.Admit."""

    wave: int
    """The Wave to enter, or the current one."""
    pod: str = ""
    """In Wave.ONE_POD, the pod to admit."""
    bound: int = 0
    """In Wave.QUARTER, pods with a lower number are admitted."""
    untried: bool = False
    """In Wave.OVER, no pod has tried the version."""
    account: str = ""
    """The service account whose new pods start with the version (startup.py)."""
    restart_stage: RestartStage = ""
    tried: bool = False
    """A pod has tried the version so far."""
    skipped: Skipped = ()


class Rollback(NamedTuple):
    """The decision to return all pods to the previous version. It becomes a commands.Undo."""

    why: str
    """The reason, which is shown to users."""


class Evidence(NamedTuple):
    """What the pods' status in Kubernetes adds to the reports of the sidecars (health.py)."""

    settled: bool = True
    """The probes of the pods in the canary have had the time to fail."""
    not_ready: frozenset[str] = frozenset()
    """The pods that are not Ready, are terminating, or belong to a Job. They are admitted last."""
    ready: frozenset[str] = frozenset()
    """The pods that are Ready. Empty while the API server does not respond."""
    disrupted: frozenset[str] = frozenset()
    """The pods that are deleted, terminating, or on a NotReady Kubernetes node."""


NO_EVIDENCE: Final = Evidence()


class CanaryProgress:
    """What one leader has seen of one canary. It is not replicated, so a new leader starts every timer again."""

    def __init__(self) -> None:
        self._canary: Canary | None = None
        """The stored canary as of the current wave. Any change to it begins a new wave."""
        self._wave_began_at = 0.0
        """When this leader first saw the current wave."""
        self._most_healthy = 0
        """The highest number of healthy pods in this wave so far."""
        self._progress_at = 0.0
        """When this wave last made progress. PROGRESS_TIMEOUT_SECONDS counts from here."""
        self._waiting_since: dict[str, float] = {}
        """The pod that each node has waited for the longest, and when it was first reported as that."""
        self._vacant_since: float | None = None
        """Since when no node has had an admitted pod; None while one has."""
        self._was_tried = False
        """Whether an admitted pod may have had this version, rather than only one that it replaced."""
        self._has_passed_wave = False
        """Whether any wave has been healthy with this version."""
        self._departures: dict[str, Departure] = {}
        """The latest departure of each pod. Kept here, because the node that reported it may restart."""
        self._excused: set[tuple[str, int]] = set()
        """The (pod, at_ms) of each departure that Kubernetes has explained. Nodes keep reporting it as LOST."""

    def next_step(
        self, record: Record, by_node: Mapping[str, CanaryReport | None], now: float, evidence: Evidence = NO_EVIDENCE
    ) -> Admission | Undo | None:
        """Return the next step of the canary of `record`, or None to wait; see the table above.

        `by_node` has an entry for every store node that must report, with None if it has not."""
        assert record.trying is not None
        # The steps of the startup stage start no wave.
        canary = replace(record.trying.without_restarts(), since_ms=0, has_hold=False)
        if canary != self._canary:
            self._begin_wave(canary, now)
        self._has_passed_wave |= record.trying.tried
        # A report counts only if it is about the secret's latest change.
        reports = [report for report in by_node.values() if report is not None and report.index == record.index]
        all_reported = len(reports) == len(by_node)
        self._track_progress(reports, all_reported, now)
        self._track_departures(reports, evidence)
        for report in reports:
            if report.failure_message:
                return Undo.from_report(report)
        if all_reported and not any(report.admitted_count for report in reports):
            return self._decide_vacant(canary, reports, now, evidence)
        # Time out only while something is missing: a node's report, or the health of an admitted pod.
        is_overdue = now - self._progress_at >= PROGRESS_TIMEOUT_SECONDS and not canary.is_paused
        if is_overdue and (not all_reported or self._waiting_since):
            return _undo_for_timeout(by_node, reports)
        if not all_reported:
            return None
        self._vacant_since = None
        is_too_young = now - self._wave_began_at < MIN_WAVE_SECONDS or not evidence.settled
        if is_too_young or any(report.waiting_count for report in reports):
            return None
        self._has_passed_wave = True
        return _next_wave(canary, reports)

    def _begin_wave(self, canary: Canary, now: float) -> None:
        """Restart the timers of the wave. If another version is on trial, also forget what the last one has shown."""
        if self._canary is None or self._canary.index != canary.index:
            self._has_passed_wave = False
            self._departures = {}
        self._canary = canary
        self._wave_began_at = self._progress_at = now
        self._most_healthy = 0
        self._waiting_since = {}
        self._vacant_since = None
        # A pod that was admitted before this version was written may only have had the one that it replaced.
        self._was_tried = any(admitted_at >= canary.index for _, admitted_at in canary.pods)

    def _track_progress(self, reports: list[CanaryReport], all_reported: bool, now: float) -> None:
        """Advance `_progress_at` if more pods are healthy than before, or if the pods that were awaited have changed.

        The second rule keeps a long rolling update from timing out. During one, some new pod is always starting, and
        the number of healthy pods does not grow.
        """
        self._was_tried |= any(report.admitted_count for report in reports)
        healthy_count = sum(report.admitted_count - report.waiting_count for report in reports)
        if healthy_count > self._most_healthy:
            self._most_healthy = healthy_count
            self._progress_at = now
        if all_reported:
            awaited = (report.oldest_waiting.pod for report in reports if report.oldest_waiting)
            self._waiting_since = {pod: self._waiting_since.get(pod, now) for pod in awaited}
            self._progress_at = max(self._progress_at, min(self._waiting_since.values(), default=now))

    def _track_departures(self, reports: list[CanaryReport], evidence: Evidence) -> None:
        """Keep each pod's latest departure. A pod that was evicted or lost its Kubernetes node counts as LEFT."""
        for report in reports:
            for departure in report.departures:
                known = self._departures.get(departure.pod)
                if known is None or departure.at_ms >= known.at_ms:
                    self._departures[departure.pod] = departure
        for pod, departure in self._departures.items():
            if departure.kind is DepartureKind.LOST and pod in evidence.disrupted:
                self._excused.add((pod, departure.at_ms))
            if (pod, departure.at_ms) in self._excused:
                self._departures[pod] = departure._replace(kind=DepartureKind.LEFT)

    def has_left(self, pod: str) -> bool:
        """Return whether a pod is known to have been shut down."""
        return pod in self._departed_pods(DepartureKind.LEFT, DepartureKind.UNCONFIRMED, DepartureKind.UNREACHABLE)

    def is_unable(self, pod: str) -> bool:
        """Return whether a pod has dropped out because it cannot try the version."""
        return pod in self._departed_pods(DepartureKind.UNABLE)

    def _departed_pods(self, *kinds: DepartureKind) -> list[str]:
        """Return the pods whose latest departure is of one of these kinds."""
        return [pod for pod, departure in self._departures.items() if departure.kind in kinds]

    def _decide_vacant(
        self, canary: Canary, reports: list[CanaryReport], now: float, evidence: Evidence
    ) -> Admission | Undo | None:
        """Decide while no pod is in the canary, because none has been admitted yet or all have dropped out.

        Pods that have dropped out first get time to reconnect. Unless the version is blamed, another pod follows."""
        if self._vacant_since is None:
            self._vacant_since = now
        vacant_seconds = now - self._vacant_since
        # Pods were admitted before, so look at how they dropped out.
        if canary.pods or canary.wave > Wave.ONE_POD:
            kinds = {
                departure.kind
                for pod, departure in self._departures.items()
                if canary.wave > Wave.ONE_POD or pod == canary.first
            }
            # A sidecar also says goodbye when it moves to another store node.
            if kinds != {DepartureKind.UNABLE} and vacant_seconds < POD_GONE_SECONDS:
                return None
            # A lost pod is excused if its Kubernetes node has failed. Wait until Kubernetes could have noticed that.
            lost_but_ready = evidence.ready.intersection(self._departed_pods(DepartureKind.LOST))
            if lost_but_ready and vacant_seconds < NOT_READY_SECONDS:
                return None
            # A pause outlasts the nodes' memory of why a pod has left.
            may_be_forgotten = bool(canary.pause) and canary.wave == Wave.ONE_POD
            is_unexplained = not kinds and not may_be_forgotten
            undo = self._blame_version(canary, vanished=DepartureKind.LOST in kinds or is_unexplained)
            if undo is not None:
                return undo
        if vacant_seconds < NO_POD_SECONDS and _has_only_pods_with_problems(reports):
            return None  # they may be starting, and a failure proves nothing until they have been healthy
        if successor := _admit_successor(canary, reports, evidence.not_ready):
            return successor
        if canary.is_paused:
            # This only tells trial.py that the wave expects no pod. A paused canary does not end by itself.
            return Admission(Wave.OVER) if vacant_seconds >= NO_POD_SECONDS else None
        return self._decide_without_successor(vacant_seconds)

    def _blame_version(self, canary: Canary, vanished: bool) -> Undo | None:
        """Return a rollback if the version may have killed the pods that had it, so that no other pod gets it.

        `vanished` means that an admitted pod has disappeared without a goodbye."""
        if vanished and canary.wave > Wave.ONE_POD:
            return Undo("all pods in the canary are gone")
        if vanished and self._was_tried:
            return Undo(f"{canary.first}, which was in the canary, is gone", canary.first)
        suspects = self._departed_pods(DepartureKind.UNREACHABLE)
        if len(suspects) >= MAX_UNREACHABLE_PODS:
            return Undo(
                f"{suspects[-1]}, like a pod before it, stopped responding with this version and terminated",
                suspects[-1],
            )
        return None

    def _decide_without_successor(self, vacant_seconds: float) -> Admission | Undo | None:
        """Decide while no pod can try the version: wait, and then end the canary.

        The wait is long if pods were shut down, because they may be replaced. The canary is rolled back if no wave has
        passed and a pod terminated before it was healthy. Otherwise the version goes to all pods."""
        expects_replacement = any(departure.kind is not DepartureKind.UNABLE for departure in self._departures.values())
        if vacant_seconds < (PROGRESS_TIMEOUT_SECONDS if expects_replacement else NO_POD_SECONDS):
            return None
        doubtful = self._departed_pods(DepartureKind.UNCONFIRMED, DepartureKind.UNREACHABLE)
        if doubtful and not self._has_passed_wave:
            pod = doubtful[-1]
            why = f"{pod}, which was in the canary, terminated before it was healthy, and no pod has replaced it"
            return Undo(why, pod)
        return Admission(Wave.OVER, untried=not self._has_passed_wave)


def _has_only_pods_with_problems(reports: list[CanaryReport]) -> bool:
    best_pods = [EligiblePod(*report.next_pod) for report in reports if report.next_pod]
    return bool(best_pods) and all(pod.has_problem for pod in best_pods)


def _admit_successor(canary: Canary, reports: list[CanaryReport], not_ready: frozenset[str]) -> Admission | None:
    """Admit one more pod to a canary that has none, or return None if there is no such pod.

    The first wave admits by name, and prefers a pod that is Ready and proves the most. If no pod's name can be stored,
    or the canary is already in the second wave, the bound is raised just above the next pod's number instead.
    """
    pinned = {number for report in reports for number in report.pinned}
    eligible = (pod for report in reports if report.next_pod for pod in (report.next_pod, *report.spare_pods))
    ranked = [(pod in not_ready, rank, number, pod) for rank, number, pod in eligible if number not in pinned]
    if ranked and canary.wave == Wave.ONE_POD and len(canary.pods) < MAX_PODS:
        *_, best_pod = min(ranked)
        return Admission(Wave.ONE_POD, pod=best_pod)
    numbers = {number for report in reports for number in report.numbers if number >= canary.bound} - pinned
    return Admission(Wave.QUARTER, bound=min(numbers) + 1) if numbers and canary.wave < Wave.ALL_PODS else None


def _next_wave(canary: Canary, reports: list[CanaryReport]) -> Admission:
    """Return the step after a healthy wave. A second wave that has lost pods is first filled up again."""
    if all(report.admitted_count == report.pod_count for report in reports):
        return Admission(Wave.OVER)
    bound = quarter_bound(reports)
    if canary.wave == Wave.ONE_POD or (canary.wave == Wave.QUARTER and bound > canary.bound):
        return Admission(Wave.QUARTER, bound=bound)
    return Admission(Wave.ALL_PODS)


def _undo_for_timeout(by_node: Mapping[str, CanaryReport | None], reports: list[CanaryReport]) -> Undo:
    """Name the pod, or else the store node, that a wave has waited for too long. `reports` are the current ones."""
    for report in reports:
        if report.oldest_waiting:
            minutes = PROGRESS_TIMEOUT_SECONDS / 60
            why = f"{report.oldest_waiting.description} {NOT_REPORTED} healthy within {minutes:g} minutes"
            return Undo(why, report.oldest_waiting.pod)
    silent_node = next((node for node, report in by_node.items() if report not in reports), "")
    return Undo(f"{silent_node} has not reported the health of its pods")
