"""Moves the first pod of one workload as far as a look allows. Pure.

A workload that reloads lends a running pod. Any other gets a pod of a *fresh* template, which is one that is not in
`Participant.old`. A release brings such a template by itself. Otherwise, the leader orders one restart.

If that restart would leave no old pod to serve during the watch, as with the strategy Recreate, a single pod is deleted
instead, and its successor goes first. The restart then follows the release (release.py).
"""

import math
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftsafe.model.canaries import Evidence, Gap, Step, Way
from raftsafe.model.kube import rolling_update
from raftsafe.model.kube.workloads import not_replaced, waits_for_unready_pods, wants_pods
from raftsafe.node.canaries.judge import MAX_LOST_PODS, TIMEOUT_SECONDS
from raftsafe.node.canaries.look import Look, Pod, Workload
from raftsafe.node.canaries.report import Fact
from raftsafe.node.store.plan import MAX_LISTED, RELOAD_SECONDS, Participant

GRACE_SECONDS: Final = 30.0
"""How long an unready or disconnected pod is given to recover, before it counts as an obstacle."""
WITNESS_SECONDS: Final = 3.0
"""How long an old pod is given to repeat its check, before a restart that would stop all old pods."""
OUTAGE_SECONDS: Final = 12.0
"""How long old pods must fail before a pod is not waited for. That is three checks, since one can fail by chance."""


def has_waited(participant: Participant, seconds: float, look: Look) -> bool:
    return look.wall_ms >= participant.since_ms + 1000 * seconds


def with_old_pods_observed(participant: Participant, workload: Workload, look: Look) -> Participant:
    """Note whether the settled version still serves, and ask one pod with a check to keep finding that out."""
    if participant.way is Way.RELOAD and participant.step in (Step.QUEUED, Step.WANTED):
        participant = with_ailing_pods(participant, workload, look)
    old = [pod for pod in workload.pods if _speaks_for_settled_version(participant, pod, look)]
    witness = _witness(participant, old, look)
    participant = replace(participant, witness="" if witness is None else witness.name)
    if not old:
        return participant
    serves_nobody = (witness is not None and witness.is_unwell) or not any(pod.serves(look.wall_ms) for pod in old)
    since_ms = (participant.failing_since_ms or look.wall_ms) if serves_nobody else 0
    # A failing check may be the only one that uses the secret, as after a revocation. So the owner's check is
    # overruled only if the application runs well without the check's port, like a worker with a server's annotations.
    lacks_server = witness is not None and witness.status.passes_own_probes and Fact.NO_SERVER in witness.sidecar.facts
    can_tell = participant.is_required and not lacks_server
    return replace(participant, is_failing=serves_nobody and not can_tell, failing_since_ms=since_ms)


def _witness(participant: Participant, old: Sequence[Pod], look: Look) -> Pod | None:
    """Keep the pod that repeats its check, or choose the oldest that serves, which a rolling update stops last."""
    if participant.step is Step.QUEUED:
        return None
    checked = (pod for pod in old if pod.is_connected and pod.spec.verifies and not pod.spec.check_container)
    return max(checked, key=lambda pod: (pod.name == participant.witness, pod.serves(look.wall_ms)), default=None)


def has_outage(participant: Participant, look: Look) -> bool:
    return 0 < participant.failing_since_ms <= look.wall_ms - 1000 * OUTAGE_SECONDS


def with_ailing_pods(participant: Participant, workload: Workload, look: Look) -> Participant:
    ailing = [pod.spec.uid for pod in workload.pods if not pod.has_value and not pod.serves(look.wall_ms)]
    return replace(participant, ailing=tuple(ailing[:MAX_LISTED]))


def _speaks_for_settled_version(participant: Participant, pod: Pod, look: Look) -> bool:
    """Return whether a failure of this pod would be one of the settled version, and not of a release or a start."""
    if not pod.is_old or pod.name == participant.pod or pod.is_held:
        return False
    if participant.restarts and _fresh(participant, [pod]):
        return False
    # The pod that was lent may have been the only healthy one.
    if participant.pod and pod.spec.uid in participant.ailing:
        return False
    return not _is_still_starting(pod, look)


def _is_still_starting(pod: Pod, look: Look) -> bool:
    is_young = look.wall_ms < max(pod.spec.created_ms, pod.status.running_since_ms) + 1000 * GRACE_SECONDS
    return pod.status.is_starting and is_young


def with_first_pod(participant: Participant, workload: Workload, look: Look, preferred: Iterable[str]) -> Participant:
    """Keep the first pod, find one, or say why there is none. `preferred` are the UIDs that other canaries chose."""
    if participant.step is Step.QUEUED:
        return participant
    if participant.way is Way.NONE:
        has_completed = participant.obstacle is Gap.JOB
        return replace(participant, obstacle=workload.inability or (Gap.JOB if has_completed else Gap.GONE))
    if participant.step is not Step.WANTED:
        participant = _without_unusable_pod(participant, workload, look, set(preferred))
    if participant.step is not Step.WANTED or participant.lost_pods >= MAX_LOST_PODS:
        return participant
    pod = _new_pod(participant, workload, set(preferred)) if participant.restarts else _running_pod(workload, look)
    if pod is not None:
        return _admitted(participant, pod, look)
    if participant.restarts:
        return _awaiting_restart(participant, workload, look)
    return _awaiting(participant, _why_none_reloads(participant, workload, look), look)


def _without_unusable_pod(participant: Participant, workload: Workload, look: Look, preferred: set[str]) -> Participant:
    """Give up a first pod that is gone, has started without the version, or is not of the latest release."""
    pod = workload.find(participant.pod, participant.uid)
    wanted = replace(participant, step=Step.WANTED, since_ms=look.wall_ms, obstacle=None)
    # A rolling update keeps a healthy first pod longest, so a further one would be the second with a late failure.
    # Partners must move on together, because each keeps the other's further pod waiting.
    keeps_pod = pod is not None and participant.is_healthy and not look.partners
    if participant.restarts and not keeps_pod and _has_later_release(participant, workload, pod):
        return replace(wanted, pod="", uid="", old=_with(participant.old, [participant.revision], workload))
    if pod is None and participant.step is Step.PASSED:
        return participant  # its proof stands
    if pod is None or (participant.restarts and pod.has_old_files):
        lost_pods = participant.lost_pods + 1
        return replace(wanted, lost_pods=lost_pods, pod=participant.pod if lost_pods >= MAX_LOST_PODS else "", uid="")
    # Two canaries that have chosen different pods would keep each other's waiting.
    has_other_choice = pod.spec.uid not in preferred and any(each.spec.uid in preferred for each in workload.pods)
    if pod.awaits_files and has_other_choice:
        return replace(wanted, pod="", uid="")
    if pod.status.node_restarted and pod.status.crashes > participant.crashes:
        return replace(_admitted(participant, pod, look), crashes=pod.status.crashes)
    return participant


def _has_later_release(participant: Participant, workload: Workload, first: Pod | None) -> bool:
    created_ms = 0 if first is None else first.spec.created_ms
    others = (pod.spec for pod in _fresh(participant, workload.pods) if pod.spec.revision != participant.revision)
    return any(spec.created_ms > created_ms for spec in others)


def _fresh(participant: Participant, pods: Iterable[Pod]) -> list[Pod]:
    return [pod for pod in pods if pod.spec.revision not in participant.old and pod.spec.uid not in participant.old]


def has_waiting_pod(participant: Participant, workload: Workload) -> bool:
    return participant.restarts and any(pod.awaits_files for pod in _fresh(participant, workload.pods))


def _new_pod(participant: Participant, workload: Workload, preferred: set[str]) -> Pod | None:
    """Choose among the pods of the latest template. One that has the version already goes first."""
    if fresh := _fresh(participant, workload.pods):
        candidates = [pod for pod in fresh if pod.spec.revision == fresh[-1].spec.revision]
    else:
        candidates = [pod for pod in workload.pods if pod.has_value or participant.takes_any_pod]
    able = (pod for pod in candidates if pod.has_value or pod.awaits_files)
    return min(able, key=lambda pod: (not pod.has_value, pod.spec.uid not in preferred), default=None)


def _running_pod(workload: Workload, look: Look) -> Pod | None:
    """Choose a pod that has the version already, or else the newest healthy one, which a rollout does not replace."""
    able = [pod for pod in reversed(workload.pods) if pod.can_reload and not pod.status.is_disrupted]
    return max(able, key=lambda pod: (pod.has_value, pod.serves(look.wall_ms), pod.is_confirmed), default=None)


def _admitted(participant: Participant, pod: Pod, look: Look) -> Participant:
    return replace(
        participant,
        step=Step.STARTING,
        since_ms=look.wall_ms,
        pod=pod.name,
        uid=pod.spec.uid,
        revision=pod.spec.revision,
        crashes=0 if participant.restarts else pod.status.crashes,
        obstacle=None,
        blocking_pod="",
        restart_generation=0,
        replaced_uid="",
        witness="" if participant.witness == pod.name else participant.witness,
    )


def _why_none_reloads(participant: Participant, workload: Workload, look: Look) -> Gap | None:
    if not workload.pods and not _wants_pods(workload):
        return Gap.GONE
    running = [pod for pod in workload.pods if pod.spec.has_started]
    if running and has_waited(participant, GRACE_SECONDS, look):
        return Gap.NO_POD if any(pod.is_connected for pod in running) else Gap.CUT_OFF
    return None


def _awaiting_restart(participant: Participant, workload: Workload, look: Look) -> Participant:
    """Order a restart if the current template has old pods. A fresh one brings its pods by itself."""
    started = [pod.spec.revision for pod in _fresh(participant, workload.pods) if pod.has_old_files]
    participant = replace(participant, old=_with(participant.old, started, workload))
    obstacle = why_not_restarted(workload)
    generation = 0
    # If a restart has brought no pod in all that time, something reverts it, and would revert any number of them.
    is_futile = participant.obstacle is Gap.NO_POD and not participant.restart_generation
    replaced_uid = _pod_to_replace(participant, workload)
    is_coming = bool(_fresh(participant, workload.listed)) or (bool(replaced_uid) and _awaits_successor(workload))
    is_early = _awaits_witness(participant, workload, look) or _is_between_pods(workload, look)
    if obstacle is None and not (is_futile or is_coming or is_early):
        generation = current_generation(workload)
    blocking = _blocking_pod(workload) if has_waited(participant, GRACE_SECONDS, look) else ""
    if obstacle is None and blocking:
        obstacle = Gap.UNREADY_POD
    participant = replace(participant, restart_generation=generation, replaced_uid=replaced_uid, blocking_pod=blocking)
    return _awaiting(participant, obstacle, look)


def _pod_to_replace(participant: Participant, workload: Workload) -> str:
    """Return the UID of the one pod to delete, or "" if a restart leaves old pods, or if those serve nobody."""
    if not (workload.pods and workload.update.spares_no_pod) or participant.failing_since_ms:
        return ""
    newest_first = reversed(workload.pods)
    return min(newest_first, key=lambda pod: pod.status.ready).spec.uid


def _is_between_pods(workload: Workload, look: Look) -> bool:
    """A StatefulSet with parallel pods would stop its last pod for a restart, although another is still away."""
    if workload.document is None or workload.document["spec"].get("podManagementPolicy") != "Parallel":
        return False
    return any(pod.status.leaving or _is_still_starting(pod, look) for pod in workload.listed)


def _awaits_successor(workload: Workload) -> bool:
    return sum(pod.spec.has_started for pod in workload.pods) < workload.update.replicas


def _awaits_witness(participant: Participant, workload: Workload, look: Look) -> bool:
    if not participant.witness or not (workload.update.stops_all or workload.update.spares_no_pod):
        return False
    if participant.failing_since_ms:  # two checks must do, because an outage lasts longer by this time
        return look.wall_ms < participant.failing_since_ms + 1000 * OUTAGE_SECONDS / 2
    return not has_waited(participant, WITNESS_SECONDS, look)


def _awaiting(participant: Participant, obstacle: Gap | None, look: Look) -> Participant:
    if obstacle is None and participant.obstacle not in (None, Gap.NO_POD):
        return replace(participant, obstacle=None, since_ms=look.wall_ms)
    if obstacle is None and has_waited(participant, TIMEOUT_SECONDS, look):
        obstacle = Gap.NO_POD
    return replace(participant, obstacle=obstacle)


def _wants_pods(workload: Workload) -> bool:
    return workload.document is not None and wants_pods(workload.kind, workload.document)


def why_not_restarted(workload: Workload) -> Gap | None:
    """Return why a restart would bring no pod that can try the version."""
    if workload.document is None:
        return Gap.NO_WORKLOAD if workload.pods else Gap.GONE
    if not _wants_pods(workload):
        return Gap.GONE
    if not workload.pods:
        return None
    if not workload.may_restart:
        return Gap.RESTARTS_OFF
    kept, _ = not_replaced("", workload.document["spec"], [{"name": pod.name} for pod in workload.pods])
    if len(kept) == len(workload.pods):
        return Gap.PAUSED
    return Gap.CANNOT_START if any(Fact.CANNOT_START in pod.sidecar.facts for pod in workload.pods) else None


def current_generation(workload: Workload) -> int:
    """Return the generation of a workload whose current template has pods, or else 0."""
    document = workload.document
    if document is None or not rolling_update.is_observed(document):
        return 0
    has_pods = bool(workload.pods) and rolling_update.updated(workload.kind, document) > 0
    return int(document["metadata"].get("generation", 0)) if has_pods else 0


def _blocking_pod(workload: Workload) -> str:
    if workload.document is None or not waits_for_unready_pods(workload.kind, workload.document["spec"]):
        return ""
    return next((pod.name for pod in workload.pods if pod.is_old and not pod.status.ready), "")


def _with(old: tuple[str, ...], added: Sequence[str], workload: Workload) -> tuple[str, ...]:
    """Add to `Participant.old`. If that is full, the entries that match no pod make room."""
    entries = list(dict.fromkeys((*old, *added)))
    if len(entries) > MAX_LISTED:
        in_use = {each for pod in workload.listed for each in (pod.spec.revision, pod.spec.uid)}
        entries = [entry for entry in entries if entry in in_use]
    return tuple(entries[:MAX_LISTED])


def with_surplus_spared(participant: Participant, workload: Workload) -> Participant:
    """Let new pods start with the settled version if more would wait than the update may take away.

    A StatefulSet or DaemonSet creates every pod from its current template, also the one that replaces an evicted pod.
    Nothing is gained by that if the settled version serves nobody.
    """
    if workload.kind == "Deployment" or workload.document is None:
        return participant
    if participant.step is Step.WANTED or participant.failing_since_ms:
        return participant
    unready = (pod for pod in _fresh(participant, workload.pods) if not pod.status.ready)
    unavailable = [pod for pod in unready if pod.awaits_files or pod.name == participant.pod]
    unavailable.sort(key=lambda pod: pod.name != participant.pod)
    surplus = [pod.spec.uid for pod in unavailable[max(workload.update.started, 1) :]]
    return replace(participant, old=_with(participant.old, surplus, workload))


def with_progress(participant: Participant, workload: Workload, look: Look) -> Participant:
    """Take the steps that a first pod has earned. It must not have failed."""
    pod = workload.find(participant.pod, participant.uid)
    if pod is None or participant.step in (Step.QUEUED, Step.WANTED, Step.PASSED):
        return participant
    now_ms = look.wall_ms
    if participant.step is Step.STARTING and pod.has_value and pod.status.passes_own_probes:
        participant = replace(participant, step=Step.CHECKING, since_ms=now_ms)
    if not pod.is_healthy_with_value:
        return replace(participant, obstacle=_why_silent(participant, pod, look))
    if participant.step is Step.CHECKING:
        seconds = look.watch_seconds(pod, workload)
        if participant.way is Way.RELOAD and participant.evidence is not Evidence.CHECK:
            seconds = max(seconds, RELOAD_SECONDS)
        until_ms = now_ms + math.ceil(1000 * seconds)
        participant = replace(participant, step=Step.WATCHED, since_ms=now_ms, watched_until_ms=until_ms)
    if participant.step is Step.WATCHED and now_ms >= participant.watched_until_ms:
        participant = replace(participant, step=Step.PASSED, since_ms=now_ms)
    return replace(participant, obstacle=None)


def _why_silent(participant: Participant, pod: Pod, look: Look) -> Gap | None:
    """Return the obstacle if a first pod has long been neither healthy nor able to fail."""
    is_judged = pod.is_connected and pod.has_value and not pod.status.is_disrupted
    if is_judged and (pod.status.running or pod.status.ready):
        return None
    since_ms = max(participant.since_ms, participant.watched_until_ms)
    if look.wall_ms < since_ms + 1000 * TIMEOUT_SECONDS:
        return None
    return Gap.CUT_OFF if pod.spec.has_started and not pod.is_connected else Gap.NO_POD
