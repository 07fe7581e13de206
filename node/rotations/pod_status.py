"""Reads the owner, the probes and the health of a pod from the API server's Pod object. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final, NamedTuple

from node.model import cut_off, pods
from node.model._lenient import convert
from node.model._workload import Metadata
from node.model.evidence import MAX_OBSERVATION_SECONDS
from node.rotations import _probes

Object = Mapping[str, Any]

LOST_WITH_NODE: Final = ("Unknown", "ContainerStatusUnknown")
"""The reasons that the kubelet gives for a container that ended because its Kubernetes node did."""
ENDED_BY_KUBERNETES: Final = ("Evicted", "Terminated", "NodeShutdown", "Shutdown", "NodeLost", "Preempting")
"""The reasons in the status of a pod that has failed through no fault of its application."""
CRASH_LOOP_MS: Final = 600_000
"""A container that has run for this long is in no crash loop. The kubelet then resets its back-off."""
CRASH_JITTER_MS: Final = 10_000
"""How much longer than its last run a container in a crash loop may last."""
_STOPPED_EXIT_CODES: Final = (0, 137, 143)
"""How a container ends that the kubelet stops: gracefully, by SIGKILL, or by SIGTERM."""
_PLAIN_EXITS: Final = ("Completed", "Error")
"""The kubelet's reasons for an exit whose cause it does not name, as it does with OOMKilled."""


class PodStatus(NamedTuple):
    """What Kubernetes reports about the application of a pod. Its native sidecars count as containers, and the
    containers of raftsafe are left out.
    """

    ready: bool = False
    """Its containers are ready, and so is the pod."""
    containers_ready: bool = False
    """Its containers and readiness gates are ready. True without `ready` if its Kubernetes node is NotReady."""
    ready_changed_ms: int = 0
    """When the pod last became ready or lost readiness; 0 if unknown."""
    running: bool = False
    """All its containers run, or one of its init containers does."""
    containers_started: bool = False
    """Its init containers have finished, and all its containers run."""
    leaving: bool = False
    """It is being deleted or evicted, or has completed."""
    node_restarted: bool = False
    """The last restart of a container was caused by its Kubernetes node."""
    crashes: int = 0
    """How often its containers have restarted or failed."""
    crashed_ms: int = 0
    """When the last of those containers ended; 0 if none has."""
    last_crash: str = ""
    """The name and exit code of that container, in words."""
    startup_seconds: float | None = None
    """The time from the start of its first container until it last became ready; None unless it is ready."""
    has_readiness_probe: bool = False
    detection_seconds: float = 0.0
    """How long its slowest probe takes to show a failure, once all initial delays have passed."""
    allowed_startup_seconds: float = 0.0
    """How long its probes allow a container to start."""
    is_starting: bool = False
    """It has never been ready, and no container has crashed."""
    finished: bool = False
    """Its phase is Succeeded or Failed."""
    succeeded: bool = False
    """It ran to completion, without being stopped."""
    looping_until_ms: int = 0
    """Until when a container that has crashed repeatedly can be expected to crash again."""

    def is_stable(self, wall_ms: int) -> bool:
        """Return whether it is ready, and not just between two crashes."""
        return self.ready and wall_ms >= self.looping_until_ms

    @property
    def is_up(self) -> bool:
        """Whether all its containers run, and nothing is taking it away."""
        return self.containers_started and not self.is_disrupted

    @property
    def is_disrupted(self) -> bool:
        """Whether something other than its application explains why it is not ready."""
        return self.leaving or (self.containers_ready and not self.ready)

    @property
    def is_sidecar_down(self) -> bool:
        """Whether the sidecar is not ready, which makes the pod look like one on a NotReady Kubernetes node."""
        return isinstance(self, _StatusWithoutSidecar)


class _StatusWithoutSidecar(PodStatus):
    """The status of a pod whose sidecar is down. It is a subclass because the fields of PodStatus are released."""

    __slots__ = ()


def milliseconds(timestamp: str | None) -> int:
    """Convert a Kubernetes timestamp to Unix milliseconds, or to 0 if it is missing or its year is out of range."""
    try:
        return round(datetime.fromisoformat(timestamp).timestamp() * 1000) if timestamp else 0
    except ValueError:
        return 0


def parse(pod: Object) -> PodStatus | None:
    """Summarize the status of a Pod object's application containers. Return None if the object has no status."""
    if not (status := pod.get("status")):
        return None
    spec = pod["spec"]
    mains, natives, inits = _containers_by_role(spec)
    main_states = _statuses_of(status.get("containerStatuses"), mains)
    native_states = _statuses_of(status.get("initContainerStatuses"), natives)
    init_states = _statuses_of(status.get("initContainerStatuses"), inits)
    finished = status.get("phase") in ("Succeeded", "Failed")
    # The kubelet kills the native sidecars of a finished pod, so their exit codes mean nothing.
    containers, states = mains + natives, main_states + ([] if finished else native_states)
    conditions = {condition["type"]: condition for condition in status.get("conditions") or ()}
    # A readiness gate is an extra condition that a pod declares. While one is false, the containers do not count as
    # ready.
    gate_is_closed = conditions.get("Ready", {}).get("reason") == "ReadinessGatesNotReady"
    containers_ready = bool(main_states) and all(state.get("ready") for state in states) and not gate_is_closed
    ready = containers_ready and _is_true(conditions, "Ready")
    changed_ms = milliseconds(conditions.get("Ready", {}).get("lastTransitionTime"))
    started = bool(main_states) and all(_in_state(state, "running") is not None for state in states)
    crashed_ms, last_crash, reason = _latest_crash(containers, states + init_states, 0 if ready else changed_ms)
    crashes = sum(map(_crashes, states + init_states))
    return (_StatusWithoutSidecar if cut_off.is_sidecar_down(pod) else PodStatus)(
        ready=ready,
        containers_ready=containers_ready,
        ready_changed_ms=changed_ms,
        running=started or _is_initializing(init_states, native_states),
        containers_started=started,
        leaving=_is_stopped(pod, conditions) or _has_completed(spec, main_states),
        node_restarted=reason in LOST_WITH_NODE,
        crashes=crashes,
        crashed_ms=crashed_ms,
        last_crash=last_crash,
        startup_seconds=_startup_seconds(states, changed_ms) if ready else None,
        has_readiness_probe=any(container.get("readinessProbe") for container in containers),
        detection_seconds=probe_times(pod).after_change,
        allowed_startup_seconds=max(map(_allowed_startup_seconds, containers), default=0.0),
        is_starting=not (containers_ready or crashes or _changed_while_running(states, changed_ms)),
        finished=finished,
        succeeded=status.get("phase") == "Succeeded" and not _is_stopped(pod, conditions),
        looping_until_ms=max(map(_looping_until_ms, states), default=0),
    )


def probe_times(pod: Object) -> _probes.ProbeTimes:
    """Return how long the probes of a Pod object's application can take to show a wrong value."""
    status = pod.get("status") or {}
    mains, natives, _ = _containers_by_role(pod["spec"])
    listed = [*(status.get("containerStatuses") or ()), *(status.get("initContainerStatuses") or ())]
    states = _statuses_of(listed, mains + natives)
    starts = [milliseconds((_in_state(state, "running") or {}).get("startedAt")) for state in states]
    started_ms = max(starts) if starts and all(starts) else 0
    # The postStart hooks had ended when the pod became ready. After a later loss of readiness, that says little.
    ready: Object = next((each for each in status.get("conditions") or () if each["type"] == "Ready"), {})
    startup = _startup_seconds(states, milliseconds(ready.get("lastTransitionTime"))) if started_ms else None
    return _probes.probe_times(pod["spec"], mains + natives, started_ms, min(startup or 0.0, MAX_OBSERVATION_SECONDS))


def _containers_by_role(spec: Object) -> tuple[list[Object], list[Object], list[Object]]:
    """Return the application's main containers, its native sidecars, and its other init containers."""
    inits = _applications(spec.get("initContainers"))
    natives = [container for container in inits if container.get("restartPolicy") == "Always"]
    others = [container for container in inits if container.get("restartPolicy") != "Always"]
    return _applications(spec.get("containers")), natives, others


def _applications(containers: Sequence[Object] | None) -> list[Object]:
    return [container for container in containers or () if not pods.is_ours(container)]


def _statuses_of(states: Sequence[Object] | None, containers: Sequence[Object]) -> list[Object]:
    """Return the container statuses that belong to `containers`."""
    names = {container.get("name") for container in containers}
    return [state for state in states or () if state.get("name") in names]


def _is_true(conditions: Mapping[str, Object], kind: str) -> bool:
    return conditions.get(kind, {}).get("status") == "True"


def _in_state(container: Object, state: str) -> Object | None:
    """Return the details of a container status if it is in `state` (running, waiting or terminated); otherwise None."""
    details: Object | None = (container.get("state") or {}).get(state)
    return details


def _is_initializing(init_states: Sequence[Object], native_states: Sequence[Object]) -> bool:
    """Return whether an init container is running, or a native sidecar that has not passed its startup probe."""
    blocking = [*init_states, *(state for state in native_states if state.get("started") is False)]
    return any(_in_state(state, "running") is not None for state in blocking)


def _is_stopped(pod: Object, conditions: Mapping[str, Object]) -> bool:
    """Return whether the pod is being deleted, or is or was evicted."""
    was_ended = pod["status"].get("reason") in ENDED_BY_KUBERNETES
    return was_ended or bool(pod["metadata"].get("deletionTimestamp")) or _is_true(conditions, "DisruptionTarget")


def _has_completed(spec: Object, states: Sequence[Object]) -> bool:
    """Return whether a container has completed and will not be restarted, and no other has failed."""
    exit_codes = [(_in_state(state, "terminated") or {}).get("exitCode") for state in states]
    return spec.get("restartPolicy", "Always") != "Always" and 0 in exit_codes and not any(exit_codes)


def _looping_until_ms(container: Object) -> int:
    """Return when a container that has crashed repeatedly will have outlived its last run, or 0 for any other."""
    last = (container.get("lastState") or {}).get("terminated")
    if not last or container.get("restartCount", 0) <= 1:
        return 0
    lasted_ms = milliseconds(last.get("finishedAt")) - milliseconds(last.get("startedAt") or last.get("finishedAt"))
    started_ms = milliseconds((_in_state(container, "running") or {}).get("startedAt"))
    return started_ms + lasted_ms + CRASH_JITTER_MS if lasted_ms < CRASH_LOOP_MS else 0


def _crashes(container: Object) -> int:
    """Count a container's restarts. A failure counts even before the kubelet has restarted the container."""
    has_failed = (_in_state(container, "terminated") or {}).get("exitCode", 0) != 0
    backs_off = (_in_state(container, "waiting") or {}).get("reason") == "CrashLoopBackOff"
    return int(container.get("restartCount", 0)) + (1 if has_failed or backs_off else 0)


def _latest_crash(containers: Sequence[Object], states: Sequence[Object], unready_ms: int) -> tuple[int, str, str]:
    """Return the most recent `_last_crash` of any container. `unready_ms` is since when the pod is not ready, or 0."""
    specs = {container.get("name"): container for container in containers}
    crashes = (_last_crash(state, specs.get(state.get("name"), {}), unready_ms) for state in states)
    return max(crashes, default=(0, "", ""))


def _last_crash(container: Object, spec: Object, unready_ms: int) -> tuple[int, str, str]:
    """Return when the container last crashed, a description, and the kubelet's reason."""
    if not _crashes(container):
        return 0, "", ""
    ended = _in_state(container, "terminated") or {}
    # It is not in a failed state now, so the crash is in its previous state.
    if not ended.get("exitCode"):
        ended = (container.get("lastState") or {}).get("terminated") or {}
    outcome = f"exited with code {ended['exitCode']}" if "exitCode" in ended else "restarted"
    if probes := _suspected_probes(spec, ended, unready_ms):
        outcome = f"was probably stopped by its {' or '.join(probes)} probe (exit code {ended['exitCode']})"
    return milliseconds(ended.get("finishedAt")), f"container {container['name']} {outcome}", ended.get("reason", "")


def _suspected_probes(spec: Object, ended: Object, unready_ms: int) -> list[str]:
    """Return the kinds of probes for which the kubelet may have stopped a container.

    Its status does not say so, and the exit code alone suggests another cause, or none.
    """
    if ended.get("exitCode") not in _STOPPED_EXIT_CODES or ended.get("reason") not in _PLAIN_EXITS:
        return []
    was_never_ready = 0 < unready_ms <= milliseconds(ended.get("startedAt"))
    return [
        kind for kind in (("startup", "liveness") if was_never_ready else ("liveness",)) if spec.get(f"{kind}Probe")
    ]


def _changed_while_running(states: Sequence[Object], ready_changed_ms: int) -> bool:
    """Whether readiness changed after all containers had started. The kubelet first reports it before they do."""
    started_ms = [milliseconds((_in_state(state, "running") or {}).get("startedAt")) for state in states]
    return bool(started_ms) and all(0 < start < ready_changed_ms for start in started_ms)


def _startup_seconds(states: Sequence[Object], ready_ms: int) -> float | None:
    """Return the time from the start of the first container until the pod became ready, or None if unknown."""
    started_ms = min(milliseconds((_in_state(state, "running") or {}).get("startedAt")) for state in states)
    return max(0.0, (ready_ms - started_ms) / 1000) if started_ms and ready_ms else None


def _allowed_startup_seconds(container: Object) -> float:
    """Return how long the startup and readiness probes together allow a container to start."""
    probes = (container.get(kind) or {} for kind in ("startupProbe", "readinessProbe"))
    return float(sum(probe.get("initialDelaySeconds", 0) + _probes.failure_seconds(probe) for probe in probes))


# Released names, which raftsafe itself no longer uses.


def workload(metadata: Object) -> str:
    """Return Kind/name of the workload that replaces the pod in a rolling update, or ""."""
    found = convert(metadata, Metadata).restartable_workload
    return found.kind_and_name if found else ""
