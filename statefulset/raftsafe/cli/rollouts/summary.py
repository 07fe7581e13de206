"""Words the line with which `safe rollout status` summarizes a rollout. Pure."""

from typing import TYPE_CHECKING, Final

from raftsafe.client import canaries
from raftsafe.model.api.answers import APPLIER_CAUSES, WORKLOAD_STATES, Canary, CanaryWorkload, Standing
from raftsafe.model.api.evidence import SLOW_PROBES
from raftsafe.sidecar.wire import reasons
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.merge import Rollout

MAX_NAMES_SHOWN: Final = 5


def summarize(progress: Rollout) -> str:
    """Summarize the rollout in one line, with what its canary waits for."""
    awaited = _awaited(progress)
    waiting = f"; waiting: {canaries.describe_workloads(awaited)}" if awaited else ""
    if progress.awaits_applier:
        cause = applier_cause(progress)
        why = f" (the applier {APPLIER_CAUSES.get(cause, cause)})" if cause else ""
        waiting += f"; applications do not get it until the applier confirms it{why}: safe get {progress.name}"
    if progress.locked_out:
        waiting += f"; waiting for the restart of {output.counted(len(progress.locked_out), 'pod')} with an ended login"
    elif progress.restarting and not on_undone_version(progress):
        waiting += f"; waiting for the restart of {output.counted(len(progress.restarting), 'pod')}"
        if progress.restarting_workloads:
            waiting += f" of {name_restarting(progress)}"
    if progress.unstarted and not progress.tried:
        waiting += f"; waiting for the start of {output.few(progress.unstarted, MAX_NAMES_SHOWN)}"
    return _summarize_pods(progress) + waiting


def _awaited(progress: Rollout) -> list[CanaryWorkload]:
    """Return the workloads that the canary waits for. A complete pause waits for a person, not for an observation."""
    if progress.pause is None or not progress.pause.complete:
        return list(progress.waiting)
    return [each for each in progress.waiting if each.reason not in ("observed", SLOW_PROBES)]


def name_restarting(progress: Rollout) -> str:
    """Name the workloads whose restart is awaited, and which of them were unhealthy before the canary."""
    unhealthy = {each.workload for each in progress.skipped if each.reason == "unhealthy"}
    names = [
        canaries.name_workload(name) + (f", which {WORKLOAD_STATES['unhealthy']}" if name in unhealthy else "")
        for name in sorted(progress.restarting_workloads, key=lambda name: name not in unhealthy)
    ]
    return output.few(list(dict.fromkeys(names)), MAX_NAMES_SHOWN)


def applier_cause(progress: Rollout) -> str:
    """Return why the applier holds the newest version back; "" if it does not, or has only just been asked."""
    return progress.applying.cause if progress.applying and progress.awaits_applier else ""


def _summarize_pods(progress: Rollout) -> str:
    subject = f"{progress.name} version {progress.version}"
    pods = progress.counted
    canary = progress.canary
    # Such a canary goes on without a pod, so its stage matters more than that nothing uses the secret.
    canary_waits = canary is not None and (canary.is_replacing_pods or canary.is_paused)
    if progress.unused and not canary_waits:
        return f"{subject}: {_describe_disuse(progress)}"
    total = output.counted(len(pods), "pod")
    failed = sum(1 for pod in pods if pod.notification_failed)
    failures = f"; notification failed in {output.counted(failed, 'pod')}" if failed else ""
    if progress.tried and canary is not None:
        return f"{subject}, {_describe_stage(canary, pods)}{failures}"
    verb = "has" if len(pods) == 1 else "have"
    undone = on_undone_version(progress)
    current = progress.current - sum(1 for pod in undone if not pod.reason)
    parts = [f"{subject}: {current} of {total} {verb} it{failures}"]
    if undone:
        parts.append(f"{output.counted(len(undone), 'still runs', 'still run')} with the undone version")
    return "; ".join([*parts, *_describe_uncounted(progress)])


def _describe_disuse(progress: Rollout) -> str:
    """Say why no pod has the secret, as far as that is known."""
    if not progress.is_granted:
        return "no pod uses this secret, because it is granted to nobody"
    if progress.unlisted:
        return "no connected pod uses this secret, and the others could not be listed"
    if progress.unstarted:
        return "no pod has it yet"
    advice = "check its grants" if progress.pods else "if one should, check that it has started and is granted it"
    return f"no pod uses this secret; {advice}"


def on_undone_version(progress: Rollout) -> list[Standing]:
    """Return the pods whose application started with the version that was undone, whatever their files have now."""
    return [pod for pod in progress.counted if is_on_undone_version(pod, progress)]


def is_on_undone_version(pod: Standing, progress: Rollout) -> bool:
    if progress.canary is None or not progress.undone:
        return False
    return pod.pinned and pod.in_use == progress.canary.version


def _describe_stage(canary: Canary, pods: list[Standing]) -> str:
    total = output.counted(len(pods), "pod")
    if canary.is_paused:
        recipients = sum(1 for pod in pods if pod.version == canary.version and not pod.outside_canary)
        verb = "has" if recipients == 1 or len(pods) == 1 else "have"
        return f"in a paused canary: {recipients} of {total} {verb} it"
    if canary.is_replacing_pods:
        started = sum(1 for pod in pods if pod.started_on_trial)
        return f"{_describe_restarts(canary)}: {started} of {total} started with it"
    return _describe_wave(canary, pods)


def _describe_restarts(canary: Canary) -> str:
    if canary.restart_stage == "all":
        return "restarting the remaining workloads"
    if canary.restarting:
        return f"restarting the pods of {canary.restarting}"
    return f"trying it in one pod of {canaries.describe_first_pods(canary)}"


def _describe_wave(canary: Canary, pods: list[Standing]) -> str:
    """Describe the present wave of a canary."""
    pods = [pod for pod in pods if not pod.outside_canary]
    running = [pod for pod in pods if not pod.pinned]
    if not running and any(pod.tries_at_startup for pod in pods):
        return "in a canary: only a new pod can try it"
    if not running:
        return "in a canary: no running pod can take it, and no workload has been restarted"
    members = [pod for pod in pods if canaries.is_in_wave(pod)]
    healthy = sum(1 for pod in members if pod.well)
    total = output.counted(len(pods), "pod is", "pods are")
    summary = f"{canaries.describe_wave(canary, pods)}: {len(members)} of {total} in the canary, healthy: {healthy}"
    return f"{summary}; watching for failed probes and crashes" if 0 < healthy == len(members) else summary


def _describe_uncounted(progress: Rollout) -> list[str]:
    """Describe the pods that the rollout does not wait for, although they may lack the newest version."""
    parts = []
    if left_out := sum(1 for pod in progress.pods if pod.reason == reasons.LEFT_OUT):
        parts.append(f"{output.counted(left_out, 'more has', 'more have')} no room for it")
    if kubernetes_nodes := sorted({progress.stranded_on(pod) for pod in progress.stranded}):
        where = f"NotReady Kubernetes node {output.few(kubernetes_nodes, MAX_NAMES_SHOWN)}"
        parts.append(f"{len(progress.stranded)} more on {where} may still run with an older version")
    if uncounted_orphans := [pod for pod in progress.orphans if not pod.counts]:
        parts.append(
            f"{len(uncounted_orphans)} more, lost with {uncounted_orphans[0].node}, may still run with an older version"
        )
    if progress.silent:
        parts.append(f"{len(progress.silent)} more, disconnected, may still run with an older version")
    return parts
