"""Decides whether a pod has failed with the version on trial. Pure.

No failure is remembered, because each stays visible: a crash in the pod's count, and the others for as long as they
last. A pod that is terminating, or on a Kubernetes node that is NotReady or has restarted, says nothing.
"""

from collections.abc import Iterator
from typing import Final

from raftsafe.model.canaries import Cause, Step
from raftsafe.node.canaries.look import Pod, Workload
from raftsafe.node.canaries.report import Fact
from raftsafe.node.store.commands import one_line
from raftsafe.node.store.plan import MAX_LISTED, Participant
from raftsafe.node.store.verdict import Undone

TIMEOUT_SECONDS: Final = 300.0
"""How long a canary waits for anything that has no limit of its own."""
MIN_STARTUP_SECONDS: Final = 60.0
STARTUP_FACTOR: Final = 4
"""A new pod may take this many times as long to become Ready as the slowest old pod of its workload did."""
MIN_CHECK_SECONDS: Final = 20.0
"""How long after its containers are ready a sidecar may still report an application as unreachable."""
MAX_LOST_PODS: Final = 5


def failure(participant: Participant, workload: Workload, since_ms: int, now_ms: int) -> Undone | None:
    """Return the first failure in a workload. Pods other than its first may have had the version since `since_ms`."""
    if participant.lost_pods >= MAX_LOST_PODS:
        return Undone(Cause.PODS_VANISH, participant.pod)
    return next(filter(None, _failures(participant, workload, since_ms, now_ms)), None)


def _failures(participant: Participant, workload: Workload, since_ms: int, now_ms: int) -> Iterator[Undone | None]:
    first = workload.find(participant.pod, participant.uid)
    if first is not None:
        yield _of_first_pod(participant, first, now_ms)
    for pod in workload.pods:
        has_version = pod.has_value or Fact.UNUSABLE in pod.sidecar.facts
        if pod is not first and has_version and is_judged(participant, pod):
            yield _of_other_pod(participant, pod, since_ms, now_ms)


def is_judged(participant: Participant, pod: Pod) -> bool:
    """Return whether the health of a pod that is not the first says anything about the version."""
    if pod.spec.restarts:
        return pod.spec.revision not in participant.old  # a later template is replacing the others
    was_workload_ailing = participant.is_failing or len(participant.ailing) >= MAX_LISTED
    return not was_workload_ailing and pod.spec.uid not in participant.ailing


def _of_first_pod(participant: Participant, pod: Pod, now_ms: int) -> Undone | None:
    status = pod.status
    if status.is_disrupted:
        return None
    if status.crashes > participant.crashes:
        return _crashed(pod)
    if participant.is_healthy:
        if pod.is_unwell or Fact.UNUSABLE in pod.sidecar.facts:
            return _undone(Cause.CHECK_FAILED, pod, pod.sidecar.error)
        return None if status.ready else _undone(Cause.LOST_READINESS, pod)
    up_since_ms = status.ready_changed_ms if status.ready else None
    if not status.ready and status.passes_own_probes and participant.step is Step.CHECKING:
        up_since_ms = participant.since_ms  # Kubernetes does not say when the containers of a held pod became ready
    return _while_starting(participant, pod, participant.since_ms, up_since_ms, now_ms)


def _of_other_pod(participant: Participant, pod: Pod, since_ms: int, now_ms: int) -> Undone | None:
    status = pod.status
    has_crashed = status.crashes > 0 and (pod.spec.restarts or _is_since(status.crashed_ms, since_ms))
    if status.is_disrupted or (has_crashed and status.node_restarted):
        return None
    if has_crashed:
        return _crashed(pod)
    if pod.is_healthy_with_value:
        return None
    return _while_starting(participant, pod, since_ms, status.ready_changed_ms if status.ready else None, now_ms)


def _crashed(pod: Pod) -> Undone:
    is_check = bool(pod.spec.check_container) and pod.spec.check_container == pod.status.crashed_container
    return _undone(Cause.CHECK_FAILED if is_check else Cause.CRASHED, pod, pod.status.last_crash)


def _while_starting(
    participant: Participant, pod: Pod, since_ms: int, up_since_ms: int | None, now_ms: int
) -> Undone | None:
    """Judge a pod that has not been seen healthy. Its containers are ready since `up_since_ms`, or not for None."""
    status = pod.status
    if Fact.UNUSABLE in pod.sidecar.facts:
        return _undone(Cause.CHECK_FAILED, pod, pod.sidecar.error)
    if not pod.has_value and not pod.spec.restarts:
        return None
    # A server can accept connections long before it answers, and only the kubelet can run every kind of probe.
    check_ms = 1000 * max(pod.spec.check_seconds, MIN_CHECK_SECONDS)
    if pod.is_unwell and up_since_ms is not None and now_ms >= up_since_ms + check_ms:
        return _undone(Cause.CHECK_FAILED, pod, pod.sidecar.error)
    if not (status.ready or status.is_starting) and _is_since(status.ready_changed_ms, since_ms):
        return _undone(Cause.LOST_READINESS, pod)
    if not (status.running or status.ready) or not pod.is_connected or pod.is_healthy_with_value:
        return None
    limit_seconds = TIMEOUT_SECONDS if status.ready else _startup_seconds(participant, pod)
    if now_ms < max(since_ms, status.running_since_ms) + 1000 * limit_seconds:
        return None
    return _undone(Cause.NEVER_READY, pod, _why_not_ready(pod, limit_seconds))


def _is_since(stamped_ms: int, since_ms: int) -> bool:
    return stamped_ms >= since_ms - since_ms % 1000  # Kubernetes' timestamps have whole seconds


def _startup_seconds(participant: Participant, pod: Pod) -> float:
    """Return how long a pod may run without being Ready. That is never less than its probes and its check allow."""
    status = pod.status
    expected = max(MIN_STARTUP_SECONDS, STARTUP_FACTOR * participant.startup_seconds)
    # An init container may be a migration, and a load balancer can take minutes to open a readiness gate.
    if not participant.startup_seconds or not status.containers_started or status.closed_gate:
        expected = TIMEOUT_SECONDS
    hold_seconds = pod.spec.check_seconds if pod.spec.holds else 0
    return max(min(expected, TIMEOUT_SECONDS), status.allowed_startup_seconds) + hold_seconds


def _why_not_ready(pod: Pod, limit_seconds: float) -> str:
    if pod.status.ready:
        return f"its sidecar has not reported it healthy within {limit_seconds:.0f} s"
    why = f"it was not Ready within {limit_seconds:.0f} s"
    if pod.status.closed_gate:
        return f"{why}; its containers are ready, but its readiness gate {pod.status.closed_gate} is closed"
    return f"{why}; {pod.sidecar.error}" if pod.sidecar.error else why


def _undone(cause: Cause, pod: Pod, detail: str = "") -> Undone:
    return Undone(cause, pod.name, one_line(detail), pod.is_held)
