"""Follows the rollout of one workload after the version has been released to all pods. Pure.

The version has its proof by then, so the other pods only have to start well. A rollout that does not end is a gap in
the verdict, and no reason to keep the version on trial.
"""

from msgspec.structs import replace

from raftsafe.model.canaries import Gap, Step, Way
from raftsafe.model.kube import rolling_update
from raftsafe.node.canaries import follow, judge
from raftsafe.node.canaries.look import Look, Pod, Workload
from raftsafe.node.store.plan import Participant


def released(participant: Participant, workload: Workload, look: Look) -> Participant:
    """Return a participant as of the release. The pods that are unhealthy now have not failed with the version."""
    if participant.step is Step.QUEUED:
        participant = replace(participant, step=Step.WANTED, since_ms=look.wall_ms)
    if participant.way is Way.RELOAD:
        participant = follow.with_ailing_pods(participant, workload, look)
    return replace(participant, witness="")


def with_rollout(participant: Participant, workload: Workload, released_ms: int, look: Look) -> Participant:
    """Order a second restart if pods of the current template have the settled version, and note a stalled rollout."""
    if not participant.is_healthy:
        return participant
    obstacle = None
    generation = 0
    if not is_complete(participant, workload):
        obstacle = _obstacle(participant, workload, released_ms, look)
    if obstacle is None and participant.restarts and _keeps_old_pods(workload) and not _is_replacing(workload):
        generation = follow.current_generation(workload)
    return replace(participant, obstacle=obstacle, restart_generation=generation)


def is_complete(participant: Participant, workload: Workload) -> bool:
    """Return whether each pod that can get the version is healthy with it."""
    if participant.restarts and workload.document is not None:
        is_rolled_out = rolling_update.is_rolled_out(workload.kind, workload.document)
        if not is_rolled_out or _keeps_old_pods(workload):
            return False
    return not _outstanding(participant, workload)


def _keeps_old_pods(workload: Workload) -> bool:
    """That happens if new pods did not wait, as during a pause."""
    has_one_template = len({pod.spec.revision for pod in workload.pods}) == 1
    return has_one_template and any(pod.has_old_files for pod in workload.pods)


def _is_replacing(workload: Workload) -> bool:
    """A StatefulSet with parallel pods would stop its last pod for a restart, although another is still away."""
    is_away = (pod.status.leaving or (pod.status.is_starting and not pod.has_old_files) for pod in workload.listed)
    return workload.kind == "StatefulSet" and any(is_away)


def _outstanding(participant: Participant, workload: Workload) -> list[Pod]:
    """Return the pods that are expected to become healthy with the version."""
    if participant.restarts:
        expected = [pod for pod in workload.pods if not pod.has_old_files]
    else:
        running = (pod for pod in workload.pods if pod.spec.has_started and judge.is_judged(participant, pod))
        expected = [pod for pod in running if pod.can_reload or not pod.is_connected]
    return [pod for pod in expected if not pod.is_healthy_with_value]


def _obstacle(participant: Participant, workload: Workload, released_ms: int, look: Look) -> Gap | None:
    if participant.restarts and (obstacle := follow.why_not_restarted(workload)):
        return obstacle
    changes = (max(pod.spec.created_ms, pod.status.ready_changed_ms) for pod in workload.pods if not pod.has_old_files)
    idle_seconds = (look.wall_ms - max([released_ms, *changes])) / 1000
    outstanding = _outstanding(participant, workload)
    is_cut_off = bool(outstanding) and all(pod.spec.has_started and not pod.is_connected for pod in outstanding)
    if is_cut_off and not participant.restarts and idle_seconds >= follow.GRACE_SECONDS:
        return Gap.CUT_OFF
    # A pod that is starting has a time limit of its own.
    is_starting = any(pod.is_connected and pod.status.running and pod.status.is_starting for pod in outstanding)
    if is_starting or idle_seconds < judge.TIMEOUT_SECONDS + workload.min_ready_seconds:
        return None
    return Gap.CUT_OFF if is_cut_off else Gap.STALLED
