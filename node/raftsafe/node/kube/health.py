"""Derives the health of a pod's application from the pod, for canaries and rotations. Pure."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftsafe.model.kube import weight
from raftsafe.model.kube.pod import Container, ContainerStatus, Pod, Status, Terminated
from raftsafe.model.kube.timestamps import milliseconds
from raftsafe.node.kube import probes as probe_timing

CRASH_LOOP_MS: Final = 600_000
"""A container that has run for this long is in no crash loop. The kubelet then resets its back-off."""
CRASH_JITTER_MS: Final = 10_000
"""How much longer than its last run a container in a crash loop may last."""
_MAX_HOOK_SECONDS: Final = 300.0
"""How long a postStart hook is assumed to take at most."""
_STOPPED_EXIT_CODES: Final = (0, 137, 143)
"""How a container ends that the kubelet stops: gracefully, by SIGKILL, or by SIGTERM."""
_GATED: Final = "ReadinessGatesNotReady"
"""The kubelet gives this reason only once all containers are ready."""
_PLAIN_EXITS: Final = ("Completed", "Error")
"""The kubelet's reasons for an exit whose cause it does not name, as it does with OOMKilled."""


@dataclass(frozen=True, slots=True)
class Health:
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
    running_since_ms: int = 0
    """When the latest of those containers started; 0 if none runs."""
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
    crashed_container: str = ""
    startup_seconds: float | None = None
    """The time from the start of its first container until it last became ready; None unless it is ready."""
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
    is_sidecar_down: bool = False
    """The sidecar is not ready, which makes the pod look like one on a NotReady Kubernetes node."""
    is_held: bool = False
    """Its sidecar has not let it become Ready yet. It counts as starting, like a pod with a closed readiness gate."""
    passes_own_probes: bool = False
    """The kubelet calls each of its containers ready, whatever the hold and its readiness gates say."""
    closed_gate: str = ""
    """The readiness gate that alone keeps it from being Ready, if any."""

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


def of(pod: Pod) -> Health | None:
    """Summarize the status of a pod's application containers. Return None if it has no status."""
    if (status := pod.status) == Status():
        return None
    containers = _applications(pod.spec.lasting_containers)
    main_states, native_states, init_states = _states_by_role(pod)
    # The kubelet kills the native sidecars of a finished pod, so their exit codes mean nothing.
    states = main_states + ([] if status.has_ended else native_states)
    readiness = status.condition("Ready")
    # A readiness gate is an extra condition that a pod declares. While one is false, the containers do not count as
    # ready.
    is_gated = readiness.reason == _GATED
    passes_own_probes = bool(main_states) and all(each.ready for each in states)
    containers_ready = passes_own_probes and not is_gated and not pod.is_held
    ready = containers_ready and readiness.is_true
    changed_ms = readiness.changed_ms
    started = bool(main_states) and all(each.state.running for each in states)
    crash = _latest_crash(containers, states + init_states, 0 if ready else changed_ms)
    crashes = sum(map(_crashes, states + init_states))
    return Health(
        ready=ready,
        containers_ready=containers_ready,
        ready_changed_ms=changed_ms,
        running=started or _is_initializing(init_states, native_states),
        running_since_ms=max((each.started_ms for each in states + init_states if each.state.running), default=0),
        containers_started=started,
        leaving=pod.is_stopped or _has_completed(pod, main_states),
        node_restarted=crash.is_lost_with_node,
        crashes=crashes,
        crashed_ms=crash.at_ms,
        last_crash=crash.description,
        crashed_container=crash.container,
        startup_seconds=_startup_seconds(states, changed_ms) if ready else None,
        allowed_startup_seconds=max(map(_allowed_startup_seconds, containers), default=0.0),
        is_starting=not (containers_ready or crashes or _changed_while_running(states, changed_ms)),
        finished=status.has_ended,
        succeeded=status.phase == "Succeeded" and not pod.is_stopped,
        looping_until_ms=max(map(_looping_until_ms, states), default=0),
        is_sidecar_down=pod.is_sidecar_down,
        is_held=pod.is_held,
        passes_own_probes=passes_own_probes,
        closed_gate=_closed_gate(pod),
    )


def probe_times(pod: Pod) -> probe_timing.ProbeTimes:
    """Return how long the probes of a pod's application can take to show a wrong value."""
    containers = _applications(pod.spec.lasting_containers)
    states = pod.status.of(containers)
    starts = [each.started_ms for each in states]
    started_ms = max(starts) if starts and all(starts) else 0
    # The postStart hooks had ended when the pod became ready. After a later loss of readiness, that says little.
    startup = _startup_seconds(states, pod.status.condition("Ready").changed_ms) if started_ms else None
    return probe_timing.probe_times(pod.spec, containers, started_ms, min(startup or 0.0, _MAX_HOOK_SECONDS))


def _applications(containers: Iterable[Container]) -> list[Container]:
    return [container for container in containers if not container.is_ours]


def _states_by_role(pod: Pod) -> tuple[list[ContainerStatus], list[ContainerStatus], list[ContainerStatus]]:
    """Return the statuses of the application's main containers, its native sidecars, and its other init containers."""
    inits = _applications(pod.spec.init_containers)
    natives = [container for container in inits if container.is_native_sidecar]
    others = [container for container in inits if not container.is_native_sidecar]
    return pod.status.of(_applications(pod.spec.containers)), pod.status.of(natives), pod.status.of(others)


def _is_initializing(init_states: Sequence[ContainerStatus], native_states: Sequence[ContainerStatus]) -> bool:
    """Return whether an init container is running, or a native sidecar that has not passed its startup probe."""
    blocking = [*init_states, *(each for each in native_states if each.started is False)]
    return any(each.state.running for each in blocking)


def _has_completed(pod: Pod, states: Sequence[ContainerStatus]) -> bool:
    """Return whether a container has completed and will not be restarted, and no other has failed."""
    exit_codes = {each.state.terminated.exit_code for each in states if each.state.terminated}
    return pod.spec.restart_policy != "Always" and exit_codes == {0}


def _looping_until_ms(container: ContainerStatus) -> int:
    """Return when a container that has crashed repeatedly will have outlived its last run, or 0 for any other."""
    last = container.last_state.terminated
    if not last or container.restart_count <= 1:
        return 0
    lasted_ms = milliseconds(last.finished_at) - milliseconds(last.started_at or last.finished_at)
    return container.started_ms + lasted_ms + CRASH_JITTER_MS if lasted_ms < CRASH_LOOP_MS else 0


def _failure(container: ContainerStatus) -> Terminated | None:
    """Return how the container ended, if it is in a failed state now."""
    ended = container.state.terminated
    return ended if ended and ended.exit_code else None


def _crashes(container: ContainerStatus) -> int:
    """Count a container's restarts. A failure counts even before the kubelet has restarted the container."""
    backs_off = container.state.waiting and container.state.waiting.reason == "CrashLoopBackOff"
    return container.restart_count + (1 if _failure(container) or backs_off else 0)


class _Crash(NamedTuple):
    at_ms: int = 0
    container: str = ""
    description: str = ""
    is_lost_with_node: bool = False


def _latest_crash(containers: Sequence[Container], states: Sequence[ContainerStatus], unready_ms: int) -> _Crash:
    """Return the most recent `_last_crash` of any container. `unready_ms` is since when the pod is not ready, or 0."""
    specs = {container.name: container for container in containers}
    crashes = (_last_crash(each, specs.get(each.name, Container()), unready_ms) for each in states if _crashes(each))
    return max(crashes, default=_Crash())


def _last_crash(container: ContainerStatus, spec: Container, unready_ms: int) -> _Crash:
    name = container.name
    if (ended := _failure(container) or container.last_state.terminated) is None:
        return _Crash(0, name, f"container {name} restarted")
    outcome = f"exited with code {ended.exit_code}"
    if probes := _suspected_probes(spec, ended, unready_ms):
        outcome = f"was probably stopped by its {' or '.join(probes)} probe (exit code {ended.exit_code})"
    return _Crash(milliseconds(ended.finished_at), name, f"container {name} {outcome}", ended.is_lost_with_node)


def _suspected_probes(spec: Container, ended: Terminated, unready_ms: int) -> list[str]:
    """Return the kinds of probes for which the kubelet may have stopped a container.

    Its status does not say so, and the exit code alone suggests another cause, or none.
    """
    if ended.exit_code not in _STOPPED_EXIT_CODES or ended.reason not in _PLAIN_EXITS:
        return []
    was_never_ready = 0 < unready_ms <= milliseconds(ended.started_at)
    probes = {"startup": spec.startup_probe if was_never_ready else None, "liveness": spec.liveness_probe}
    return [kind for kind, probe in probes.items() if probe]


def _changed_while_running(states: Sequence[ContainerStatus], ready_changed_ms: int) -> bool:
    """Whether readiness changed after all containers had started. The kubelet first reports it before they do."""
    return bool(states) and all(0 < each.started_ms < ready_changed_ms for each in states)


def _startup_seconds(states: Sequence[ContainerStatus], ready_ms: int) -> float | None:
    """Return the time from the start of the first container until the pod became ready, or None if unknown."""
    started_ms = min(each.started_ms for each in states)
    return max(0.0, (ready_ms - started_ms) / 1000) if started_ms and ready_ms else None


def _closed_gate(pod: Pod) -> str:
    if pod.status.condition("Ready").reason != _GATED:
        return ""
    gates = (gate.condition_type for gate in pod.spec.readiness_gates)
    closed = (gate for gate in gates if not pod.status.condition(gate).is_true)
    return weight.shortened(next(closed, ""))


def _allowed_startup_seconds(container: Container) -> float:
    """Return how long the startup and readiness probes together allow a container to start."""
    probes = filter(None, (container.startup_probe, container.readiness_probe))
    return float(sum(probe.initial_delay_seconds + probe_timing.failure_seconds(probe) for probe in probes))
