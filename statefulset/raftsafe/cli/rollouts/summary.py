"""Words the line with which `safe rollout status` summarizes a rollout. Pure."""

from typing import TYPE_CHECKING, Final

from raftsafe.client import canaries
from raftsafe.model.api.answers import APPLIER_CAUSES, GAPS, Canary, Standing
from raftsafe.model.canaries import Gap
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.merge import Rollout

MAX_NAMES_SHOWN: Final = 5


def summarize(progress: Rollout) -> str:
    """Summarize the rollout in one line, with what it waits for."""
    waiting = ""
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


def name_restarting(progress: Rollout) -> str:
    """Name the workloads whose restart is awaited, and which of them were unhealthy before the canary."""
    unhealthy = {each.workload for each in progress.skipped if each.reason == Gap.UNHEALTHY}
    names = [
        canaries.name_workload(name) + (f", which {GAPS[Gap.UNHEALTHY]}" if name in unhealthy else "")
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
    canary_waits = progress.first_pods or progress.is_paused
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
    stage = "in a canary"
    if canary.is_paused:
        stage = "in a paused canary"
    elif canary.is_released:
        stage = "released by its canary"
    pods = [pod for pod in pods if not pod.outside_canary]
    using = sum(1 for pod in pods if _uses(pod, canary.version))
    verb = "has" if using == 1 or len(pods) == 1 else "have"
    return f"{stage}: {using} of {output.counted(len(pods), 'pod')} {verb} it"


def _uses(pod: Standing, version: int) -> bool:
    """A pod that reads the secret only at startup gets a released version in its files before it is replaced."""
    if pod.pinned and pod.in_use is not None:
        return pod.started_on_trial or pod.in_use == version
    return pod.version == version


def _describe_uncounted(progress: Rollout) -> list[str]:
    """Describe the pods that the rollout does not wait for, although they may lack the newest version."""
    parts = []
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
