"""Judges the pods that have a version on trial ("recipients") by their status in Kubernetes. Pure.

A pod that was Ready must stay Ready and restart no container. A pod that started with the version must become Ready
without a crash. No other pod can fail the canary, and neither can one that is terminating, Pending, or on a NotReady
Kubernetes node.

A pod either reads its files while it runs, or reads the secret only at startup. A pod's baseline is its status from
before it got the version. `verify` is an optional check of the application that the sidecar runs.
"""

import enum
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final, NamedTuple

from raftsafe.model.api.evidence import MAX_OBSERVATION_SECONDS, PodFacts
from raftsafe.model.kube.pods import mode_for
from raftsafe.node.canaries.progress import MIN_WAVE_SECONDS, PROGRESS_TIMEOUT_SECONDS, Evidence
from raftsafe.node.canaries.recipients import Recipient
from raftsafe.node.kube.census import Pod
from raftsafe.node.kube.health import Health
from raftsafe.node.store.canary import admission_index
from raftsafe.node.store.records import Record

STATUS_DELAY_SECONDS: Final = 2.0
"""How long the kubelet may take to report a change to the API server."""
MIN_STARTUP_SECONDS: Final = 60.0
"""The shortest time that a pod gets to become Ready."""
STARTUP_FACTOR: Final = 4
"""A new pod may take this many times as long to become Ready as the slowest other pod of its workload did."""
OBSERVATION_SECONDS: Final = 90.0
"""How long a pod that started with the version must stay Ready. Many programs retry a login before they exit."""
RETRY_SECONDS: Final = 20.0
"""How long after an application has started its sidecar may still report it as unreachable. It retries every 10 s."""


class Listing(NamedTuple):
    """The latest answers of the API server about the pods that take a secret."""

    pods: Sequence[Pod] = ()
    began: float = -math.inf
    """When the request for `pods` began, in monotonic seconds."""
    error: str = ""
    """Why there is no newer list; "" if the API server responds."""
    may_restart: tuple[tuple[str, bool], ...] = ()
    """Namespaces, and whether safe-control may restart workloads there."""
    kept: frozenset[str] = frozenset()
    """The UIDs of the pods that a restart would not replace, as in a paused Deployment."""
    outdated: frozenset[str] = frozenset()
    """The UIDs of the pods whose workload was restarted after their creation."""
    min_ready_seconds: Mapping[str, int] = MappingProxyType({})
    """The `minReadySeconds` of each workload, by namespace/Kind/name."""
    wall_ms: int = 0
    """`began` as Unix time."""
    podless: Mapping[str, str] = MappingProxyType({})
    """The service account of each workload that is between two pods, by namespace/Kind/name."""

    def by_workload(self) -> dict[str, list[Pod]]:
        """Return the pods by `Pod.group`."""
        groups: dict[str, list[Pod]] = {}
        for pod in self.pods:
            groups.setdefault(pod.group, []).append(pod)
        return groups

    @property
    def is_pending(self) -> bool:
        """Whether the first request has neither been answered nor failed."""
        return self.began == -math.inf and not self.error


def facts_of(secret: str, pod: Pod) -> PodFacts:
    """Return what its spec says about how a pod uses a secret while it runs."""
    pinned = pod.restarts or secret in pod.variables
    init = mode_for(pod.sidecars, secret) == "init"
    return PodFacts(pod.notify_kind, pod.verifies, pinned, init, kind=pod.kind)


class RecipientState(enum.Enum):
    """What the status of a recipient says about the version on trial."""

    HEALTHY = enum.auto()
    OBSERVED = enum.auto()
    """It is Ready, but a failure has not had the time to show."""
    STARTING = enum.auto()
    """It started with the version, and is not Ready or has not passed `verify` yet."""
    PENDING = enum.auto()
    """It has the version in its files, but its application has not started."""
    IGNORED = enum.auto()
    """Its status says nothing about the version."""
    FAILED = enum.auto()


@dataclass
class _Baseline:
    """The earlier status of a pod, against which a loss of readiness or a new crash is detected."""

    was_ready: bool
    crashes: int
    is_new: bool = False
    """Its application may have started with the version on trial."""
    started_with_it: bool = False
    """It certainly has."""
    running_since: float | None = None
    ready_since: float | None = None

    def reset(self, status: Health) -> None:
        """Start again from the present status, because the version has not caused it."""
        self.was_ready = False
        self.crashes = status.crashes
        self.running_since = self.ready_since = None


@dataclass
class _RecipientTimes:
    """What the nodes have reported about one recipient. Times are monotonic seconds."""

    at_startup: bool
    """It reads the secret only at startup."""
    seen_at: float
    """When it was first reported."""
    confirmed_at: float | None = None
    """When its sidecar first reported the application as healthy with the version."""
    observed_until: float = 0.0
    """When it has passed, unless it fails before."""
    probed_until: float = -math.inf
    """From when on all its probes would have shown a failure. That is later if they exceed MAX_OBSERVATION_SECONDS."""
    connected_seconds: int = 0
    """How long it had been connected when it was first reported."""
    uses: bool = True


class PodHealth:
    """What one leader knows about the pods of one version on trial. Pods are identified by their UIDs."""

    def __init__(self) -> None:
        self._times: dict[str, _RecipientTimes] = {}
        """What the nodes have reported about each recipient, by UID."""
        self._baselines: dict[str, _Baseline] = {}
        """The baseline of each pod, by UID."""
        self._startup_seconds: dict[tuple[str, str], float] = {}  # of the slowest pod, by namespace and workload
        self._latest_recipients: dict[str, str] = {}  # namespace/name -> the UID of the last recipient with that name
        self._starting_at: dict[str, float] = {}  # namespace/name -> when it was last seen starting
        self._counted_from: dict[str, float] = {}  # namespace/name of a held pod -> from when its failed checks count
        self._listing = Listing()
        """The pod list from the last `update`."""
        self._excused: Set[str] = frozenset()
        self._is_paused = False
        """During a pause, a sidecar has no time limit for reporting its Ready pod healthy."""
        self._probed: set[str] = set()
        """The workloads in which a recipient has stayed healthy until all its probes could have acted."""
        self._first_start_at = math.inf
        """When the first pod of a wave that started with the version was reported."""
        self.states: dict[str, RecipientState] = {}
        """The state of each listed recipient."""
        self.failure = ""
        """The first pod that has failed, and why."""
        self.failed_pod = ""
        """That pod, as namespace/name."""

    @property
    def recipients(self) -> set[str]:
        """The UIDs of all pods that have had the version."""
        return set(self._times)

    @property
    def startup_recipients(self) -> set[str]:
        """The UIDs of the pods that read the secret only at startup, and started with the version."""
        return {uid for uid, times in self._times.items() if times.at_startup}

    def update(
        self,
        record: Record,
        holders: Iterable[Recipient],
        listing: Listing,
        now: float,
        excused: Set[str] = frozenset(),
    ) -> None:
        """Take in the reported recipients (`holders`) and the latest pod list, and recompute `states` and `failure`.

        For a pod that is not admitted yet, record its status as the baseline for when it gets the version. The pods
        with the UIDs `excused` neither fail nor delay a wave.
        """
        canary = record.trying
        assert canary is not None
        for recipient in holders:
            times = self._times.setdefault(
                recipient.uid,
                _RecipientTimes(
                    recipient.at_startup, now, connected_seconds=recipient.connected_seconds, uses=recipient.uses
                ),
            )
            if recipient.confirmed and times.confirmed_at is None:
                times.confirmed_at = now
        self._listing = listing
        self._excused = excused
        self.states = {}
        self._is_paused = canary.is_paused
        listed = [(pod, pod.status) for pod in listing.pods if pod.status is not None]
        # Remember the longest time that a pod of each workload has needed to start.
        for pod, status in listed:
            if pod.workload and status.startup_seconds is not None:
                key = pod.namespace, pod.workload
                self._startup_seconds[key] = max(self._startup_seconds.get(key, 0.0), status.startup_seconds)
        self._note_starting(listed, canary.since_ms, now)
        self._note_warming_up(listed)
        for pod, status in listed:
            if pod.uid in self._times:
                self._latest_recipients[pod.full_name] = pod.uid
                self.states[pod.uid], why = self._judge(pod, status, self._baseline(pod, status, canary.since_ms))
                if why and pod.uid in excused:
                    self._baselines[pod.uid].reset(status)
                elif why and not self.failure:
                    self.failure = f"{pod.full_name}: {why}"
                    self.failed_pod = pod.full_name
                continue
            # The comparison comes first, because admission_index computes a hash, and most pods never change.
            present = _Baseline(status.ready, status.crashes, is_new=status.is_starting and not status.running)
            if present != self._baselines.get(pod.uid) and not admission_index(record.name, canary, pod.full_name):
                self._baselines[pod.uid] = present

    def forget_failure(self) -> None:
        """Drop `failure`, because another secret may have caused it."""
        self.failure = ""
        self.failed_pod = ""

    def _note_starting(self, listed: Iterable[tuple[Pod, Health]], wave_began_ms: int, now: float) -> None:
        """Record when each pod was last seen starting, for `may_be_starting`.

        A pod that became Ready in this wave counts too, because it may have done so just before this leader was
        elected.
        """
        previous = self._starting_at
        self._starting_at = {}
        for pod, status in listed:
            if status.is_starting:
                self._starting_at[pod.full_name] = now
            elif pod.full_name in previous or (status.ready and status.ready_changed_ms >= wave_began_ms):
                self._starting_at[pod.full_name] = previous.get(pod.full_name, now)

    def may_be_starting(self, pod: str, now: float) -> bool:
        """Whether a slow start may explain why the application of a pod (namespace/name) cannot be reached.

        A pod without a readiness or startup probe is Ready at once, so it gets only RETRY_SECONDS.
        """
        return self._listing.is_pending or now - self._starting_at.get(pod, -math.inf) < RETRY_SECONDS

    def _note_warming_up(self, listed: Iterable[tuple[Pod, Health]]) -> None:
        """Record from when the failed checks of each held pod count, for `is_warming_up`."""
        previous = self._counted_from
        self._counted_from = {}
        for pod, status in listed:
            if not status.is_held:
                continue
            counted_from = math.inf
            if status.passes_own_probes:
                counted_from = min(previous.get(pod.full_name, math.inf), self._listing.began + status.check_seconds)
            self._counted_from[pod.full_name] = counted_from

    def is_warming_up(self, pod: str, now: float) -> bool:
        """Whether a held pod (namespace/name) may fail its check only because its own containers were not ready.

        A server can accept connections long before it answers, and only the kubelet can run every kind of probe. If
        the containers never get ready, the limit for becoming Ready fails the pod.
        """
        known_at = now if self._listing.error else self._listing.began
        return known_at < self._counted_from.get(pod, -math.inf)

    def may_be_shutting_down(self, name: str, failing_since: float) -> bool:
        """Whether a pod (namespace/name) that was restarted with the version may fail because it is being deleted.

        Only a list from after the failure can rule that out.
        """
        if self._listing.began < failing_since and not self._listing.error and self.startup_recipients:
            return True
        uid = self._latest_recipients.get(name, "")
        return uid in self.startup_recipients and self.states.get(uid) in (RecipientState.IGNORED, None)

    def serves_version(self, uid: str) -> bool:
        """Whether a pod is Ready, and has started with the version or has had the time to reload it.

        A graceful reload serves with the old value for a while, and nothing shows when that ends.
        """
        state = self.states.get(uid)
        if state is RecipientState.OBSERVED:
            return self._baselines[uid].started_with_it
        return state is RecipientState.HEALTHY

    def started_well(self) -> Iterator[Pod]:
        """Yield the pods that started with the version, and have stayed healthy for long enough or completed."""
        for pod in self._listing.pods:
            if pod.status is None or pod.uid not in self.states or not self._baselines[pod.uid].started_with_it:
                continue
            if self._times[pod.uid].uses and (pod.status.succeeded or self.states[pod.uid] is RecipientState.HEALTHY):
                yield pod

    def slow_workloads(self) -> set[str]:
        """Return the workloads whose pods are observed for less time than their probes can take."""
        return {pod.group for pod, times in self._ready_recipients() if times.probed_until > times.observed_until}

    def unprobed_workloads(self) -> set[str]:
        """Return the workloads with Ready recipients in which no pod was listed after its probes could have acted."""
        return {pod.group for pod, _ in self._ready_recipients() if pod.probes.after_change} - self._probed

    def _ready_recipients(self) -> Iterator[tuple[Pod, _RecipientTimes]]:
        for pod in self._listing.pods:
            if self.states.get(pod.uid) in (RecipientState.OBSERVED, RecipientState.HEALTHY):
                yield pod, self._times[pod.uid]

    def remaining_seconds(self) -> dict[str, int]:
        """Return how much longer each workload is observed. That is 0 if its new pods are all still starting."""
        remaining: dict[str, int] = {}
        for pod in self._listing.pods:
            state = None if pod.uid in self._excused else self.states.get(pod.uid)
            if state is RecipientState.OBSERVED:
                seconds = math.ceil(self._times[pod.uid].observed_until - self._listing.began)
                remaining[pod.group] = max(remaining.get(pod.group, 0), seconds)
            elif state is RecipientState.STARTING:
                remaining.setdefault(pod.group, 0)
        return remaining

    def evidence(self, now: float, unawaited: Set[str] = frozenset()) -> Evidence:
        """Summarize the pods' status for the decision about the next wave.

        The wave does not wait for pods that read the secret only at startup, or whose UID is in `unawaited`. A
        recipient that is no longer listed was deleted, and counts as disrupted.
        """
        statuses = {pod.full_name: pod.status for pod in self._listing.pods if pod.status is not None}
        deleted = {name for name, uid in self._latest_recipients.items() if uid not in self.states}
        jobs = {pod.full_name for pod in self._listing.pods if pod.is_job}
        responds = not self._listing.error
        awaited = (uid for uid, times in self._times.items() if not times.at_startup and uid not in unawaited)
        return Evidence(
            settled=all(self._is_settled(uid, now) for uid in awaited),
            not_ready=frozenset(name for name, status in statuses.items() if status.leaving or not status.ready) | jobs,
            disrupted=frozenset(name for name, status in statuses.items() if status.is_disrupted) | deleted,
            ready=frozenset(name for name, status in statuses.items() if status.ready and responds),
        )

    def _is_settled(self, uid: str, now: float) -> bool:
        """Whether a wave need not wait for this recipient. Without the API server, only its sidecar counts."""
        times = self._times[uid]
        state = self.states.get(uid)
        if uid in self._excused or (state is RecipientState.OBSERVED and self._is_latecomer(uid)):
            return True
        if self._listing.error:
            return state is not RecipientState.OBSERVED or now >= times.observed_until
        if state in (None, RecipientState.IGNORED):
            # It is gone or proves nothing, unless the list is older than the first report of it.
            return self._listing.began >= times.seen_at
        if state is RecipientState.PENDING:
            return now - times.seen_at >= PROGRESS_TIMEOUT_SECONDS
        return state is RecipientState.HEALTHY

    def _is_latecomer(self, uid: str) -> bool:
        """Whether a Ready pod started long after the first that did so with the version.

        It can still fail the canary. But waiting for each would never end in a workload that scales all the time.
        """
        is_late = self._times[uid].seen_at - self._first_start_at > OBSERVATION_SECONDS
        return is_late and self._baselines[uid].started_with_it

    def _baseline(self, pod: Pod, status: Health, wave_began_ms: int) -> _Baseline:
        """Return the baseline of a recipient, and create it if needed.

        A pod that started with the version has no past. For one that was not listed before it got the version, as after
        a leader change, the baseline is reconstructed from the timestamps in its status.
        """
        baseline = self._baselines.get(pod.uid)
        times = self._times[pod.uid]
        is_younger = pod.created_ms > wave_began_ms
        wave_began_ms -= wave_began_ms % 1000  # Kubernetes' timestamps have whole seconds
        # Keep the baseline, unless it is from before the pod was known to have started with the version.
        if baseline is not None and (baseline.started_with_it or not times.at_startup):
            return baseline
        if times.at_startup or is_younger:
            baseline = _Baseline(was_ready=False, crashes=0, is_new=True, started_with_it=True)
            if not times.at_startup:
                self._first_start_at = min(self._first_start_at, times.seen_at)
        elif pod.created_ms >= wave_began_ms and not status.ready:
            baseline = _Baseline(was_ready=False, crashes=0, is_new=True)
        else:
            # A crash or a loss of readiness since the wave began is attributed to the version.
            crashed_since = status.crashes > 0 and status.crashed_ms >= wave_began_ms
            was_ready = status.ready or (status.ready_changed_ms >= wave_began_ms and not status.is_starting)
            baseline = _Baseline(was_ready, status.crashes - 1 if crashed_since else status.crashes)
        self._baselines[pod.uid] = baseline
        return baseline

    def _judge(self, pod: Pod, status: Health, baseline: _Baseline) -> tuple[RecipientState, str]:
        """Return the state of a recipient and, if it has failed, why. Advances its baseline."""
        if status.is_disrupted or (status.node_restarted and status.crashes > baseline.crashes):
            baseline.reset(status)
            return RecipientState.IGNORED, ""
        if not baseline.was_ready and not baseline.is_new and (baseline.crashes or not status.ready):
            return RecipientState.IGNORED, ""  # it was failing before it got the version
        if status.crashes > baseline.crashes:
            return RecipientState.FAILED, status.last_crash
        if baseline.was_ready and not status.ready:
            return RecipientState.FAILED, "it was Ready, and lost readiness with this version"
        baseline.was_ready = status.ready
        # Its containers have not started, so its time to become Ready is not running yet.
        if not status.ready and not status.running:
            baseline.running_since = None
            return RecipientState.PENDING, ""
        if baseline.running_since is None:
            baseline.running_since = self._listing.began
        if status.ready:
            return self._judge_ready(pod, status, baseline)
        limit = self._startup_limit(pod, status) + status.hold_seconds
        if self._listing.began - baseline.running_since < limit:
            return RecipientState.STARTING, ""
        why = f"it started with this version, and was not Ready within {limit:.0f} s"
        if status.closed_gate:
            why += f"; its containers are ready, but its readiness gate {status.closed_gate} is closed"
        return RecipientState.FAILED, why

    def _judge_ready(self, pod: Pod, status: Health, baseline: _Baseline) -> tuple[RecipientState, str]:
        """Judge a recipient that is Ready. It is healthy once its sidecar has confirmed and its probes have had time to
        fail.
        """
        times = self._times[pod.uid]
        listed_at = self._listing.began
        if baseline.ready_since is None:
            baseline.ready_since = listed_at
        if times.confirmed_at is not None:
            since = max(times.confirmed_at, baseline.ready_since) if baseline.is_new else times.confirmed_at
            probe_seconds = self._probe_seconds(pod, status, since, is_new=baseline.is_new)
            times.probed_until = since + probe_seconds
            if listed_at >= times.probed_until:
                self._probed.add(pod.group)
            times.observed_until = since + min(MAX_OBSERVATION_SECONDS, max(MIN_WAVE_SECONDS, probe_seconds))
            if baseline.is_new:
                seconds = max(OBSERVATION_SECONDS, self._listing.min_ready_seconds.get(pod.group, 0))
                times.observed_until = max(times.observed_until, self._ready_at(status, times, since) + seconds)
            return (RecipientState.HEALTHY if listed_at >= times.observed_until else RecipientState.OBSERVED), ""
        if not times.at_startup:
            return RecipientState.IGNORED, ""  # its wave waits for its sidecar
        if listed_at - baseline.ready_since >= PROGRESS_TIMEOUT_SECONDS and not self._is_paused:
            return (
                RecipientState.FAILED,
                f"it is Ready, but its sidecar has not reported it healthy within {PROGRESS_TIMEOUT_SECONDS:.0f} s",
            )
        return RecipientState.STARTING, ""

    def _probe_seconds(self, pod: Pod, status: Health, since: float, *, is_new: bool) -> float:
        """Return how long after `since` the status of a Ready pod shows a failed probe at the latest.

        The initial delays of a new pod are counted by its kubelet's clock alone, from when it became Ready.
        """
        since_ms = self._listing.wall_ms + round((since - self._listing.began) * 1000)
        seconds = pod.probes.seconds_from(status.ready_changed_ms if is_new else since_ms)
        return seconds and seconds + STATUS_DELAY_SECONDS

    def _ready_at(self, status: Health, times: _RecipientTimes, seen_ready_at: float) -> float:
        """Return since when a pod has been Ready, which may be before this leader was elected.

        Its timestamp is from another clock, so it counts only as far back as the connection of its sidecar.
        """
        stamped_at = self._listing.began - (self._listing.wall_ms - status.ready_changed_ms) / 1000 + 1
        if times.confirmed_at != times.seen_at:  # this leader has seen it start
            return seen_ready_at
        return min(seen_ready_at, max(stamped_at, times.seen_at - times.connected_seconds))

    def _startup_limit(self, pod: Pod, status: Health) -> float:
        """Return the seconds that a pod may run without being Ready.

        That is a multiple of what the other pods of its workload needed, within limits. It is the maximum if that is
        unknown, its containers have not all started, or it waits for a readiness gate, which a load balancer can take
        minutes to open. It is never less than its probes allow.
        """
        usual = self._startup_seconds.get((pod.namespace, pod.workload))
        if usual is None or not status.containers_started or status.closed_gate:
            return max(PROGRESS_TIMEOUT_SECONDS, status.allowed_startup_seconds)
        expected = min(PROGRESS_TIMEOUT_SECONDS, max(MIN_STARTUP_SECONDS, STARTUP_FACTOR * usual))
        return max(expected, status.allowed_startup_seconds)
