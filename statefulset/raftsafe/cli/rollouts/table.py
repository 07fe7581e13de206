"""Builds the table of `safe rollout status`: the pods about which there is something to say. Does no I/O.

commands/rollout.py explains the terms.
"""

from collections import Counter
from typing import TYPE_CHECKING, Final

from raftsafe.cli.rollouts.summary import is_on_undone_version
from raftsafe.model.api.answers import HIDDEN, Standing
from raftsafe.sidecar.wire import reasons
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.merge import Rollout

_UNTIL_REPLACED: Final = "until it is replaced"
"""A container that restarts reads the files again, but its sidecar cannot tell."""


def _row(pod: Standing, progress: Rollout) -> tuple[str, ...]:
    """Return a pod's table row: its name, service account, store node, version, and why it is listed.

    A disconnected pod shows when it left, instead of its store node.
    """
    why = reasons.ROLLOUT.get(pod.reason, pod.reason) or _describe_canary_health(pod)
    started = _describe_startup_version(pod, progress.tried)
    version = pod.version
    if pod.connected and is_on_undone_version(pod, progress):
        # Its files have the previous value again, but its application does not.
        started = f"runs with the undone version {_UNTIL_REPLACED}"
        version = pod.in_use
    why = "; ".join(filter(None, (why, started, _describe_failed_check(pod))))
    if pod.held:
        why = _with_hold(why, pod)
    if obstacle := progress.not_restarted.get(f"{pod.namespace}/{pod.pod}"):
        why += f"; its restart is not waited for: {obstacle}"
    if kubernetes_node := progress.stranded_on(pod):
        why = f"its Kubernetes node {kubernetes_node} is NotReady"
    detail = "" if _may_use_old_version(pod) and pod.is_restart_due else pod.detail
    if pod.held and not pod.reason:
        detail = ""  # it could only repeat the answer of `verify`
    return (
        f"{pod.namespace}/{pod.pod}",
        pod.serviceaccount,
        (pod.node or "-") if pod.connected or not pod.node else f"left {output.when(pod.since_ms)}",
        "-" if version is None else str(version),
        ": ".join(filter(None, (why, detail))) + ("" if pod.counts else " (not waited for)"),
    )


def _with_hold(why: str, pod: Standing) -> str:
    """Add that `hold=yes` keeps the pod unready, and the answer of `verify` unless the row has it already."""
    hold = "held, and so not Ready" if pod.held_version else "held for another secret, and so not Ready"
    # With an undone or replaced version, the pod only waits for its restart, and the answer no longer matters.
    if pod.held not in why and not _may_use_old_version(pod):
        hold += f": {pod.held}"
    return f"{why}; {hold}" if why else hold


def _may_use_old_version(pod: Standing) -> bool:
    """Return whether the application may keep a version that its files do not have, until the pod is replaced."""
    if not pod.pinned or pod.started_on_trial or pod.in_use == (pod.version or 0):
        return False
    started_without_secret = pod.in_use == 0
    return pod.login_ended or not started_without_secret


def _describe_startup_version(pod: Standing, is_canary_running: bool) -> str:
    """Describe which version a pod that reads the secret only at startup uses; "" if there is nothing to report."""
    if not pod.pinned:
        return ""
    if pod.started_on_trial:
        return f"started in the canary and is unhealthy: {pod.unwell}" if pod.well is False else "started in the canary"
    if pod.in_use == (pod.version or 0):  # the application uses the version that is in its files
        if not is_canary_running:
            return ""
        if pod.tries_at_startup:
            return "keeps its version during the canary; only a new pod can try the next"
        return "cannot join the canary: it reads the secret only at startup"
    if pod.login_ended:
        return f"started with version {pod.in_use}, whose login has ended, and may use it {_UNTIL_REPLACED}"
    if pod.in_use is None:
        return f"may use an older version {_UNTIL_REPLACED}"
    if not pod.in_use:
        return "started without it"
    return f"started with version {pod.in_use}, and may use it {_UNTIL_REPLACED}"


def _reloads_in_canary(pod: Standing) -> bool:
    """Return whether the pod is in the canary, and its application gets the new version while it runs."""
    return pod.in_canary and not pod.pinned


def _describe_canary_health(pod: Standing) -> str:
    """Describe a canary pod's health; "" for any other pod."""
    if not _reloads_in_canary(pod):
        return ""
    if pod.well is None:
        return "in the canary, and has not reported healthy yet"
    return "in the canary and healthy" if pod.well else f"in the canary and unhealthy: {pod.unwell}"


def _describe_failed_check(pod: Standing) -> str:
    """Describe a failed health check that no other part of the pod's row reports; "" if there is none."""
    if pod.well is not False or _reloads_in_canary(pod) or pod.started_on_trial or pod.unwell in pod.detail:
        return ""
    return f"unhealthy: {pod.unwell}"


def _needs_row(pod: Standing, is_canary_running: bool) -> bool:
    """Return whether there is anything to report about the pod."""
    is_done = pod.well and not is_canary_running  # its node may not have applied the verdict yet
    return bool(
        pod.reason
        or pod.detail
        or pod.held
        or (_describe_canary_health(pod) and not is_done)
        or _describe_startup_version(pod, is_canary_running)
        or _describe_failed_check(pod)
    )


def rows(progress: Rollout) -> list[tuple[str, ...]]:
    """Return a row for each pod that needs one. Pods that the user may not see are counted by version and reason."""
    visible = []
    hidden_counts: Counter[tuple[str, str]] = Counter()
    for pod in progress.pods:
        if not _needs_row(pod, progress.tried):
            continue
        row = _row(pod, progress)
        if pod.namespace == HIDDEN:
            *_, version, reason = row
            hidden_counts[version, reason] += 1
        else:
            visible.append(row)
    return visible + [
        (f"{count} in other namespaces", "-", "-", *cells) for cells, count in sorted(hidden_counts.items())
    ]
