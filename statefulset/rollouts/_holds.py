"""Names the workloads in which `hold=yes` cannot keep requests away from a wrong value. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from node.model.answers import Standing
from node.model.answers_consumers import Consumer, Consumers
from node.model.evidence import JOB_KINDS, RESTARTABLE_KINDS, NotHeld
from node.model.levels import Level
from statefulset.client.decoding import to_json
from statefulset.client.merge import Rollout, full_name

_EXPLANATIONS: Final[dict[str, str]] = {
    NotHeld.LEVEL: f"a hold needs storage level {Level.AUTHORS:d}; `safe status` shows when the level rises",
    NotHeld.NO_OLD_POD: "its update stops all its pods before a new one is Ready; use a rolling update that keeps "
    "an old pod, which in a StatefulSet needs two replicas",
    NotHeld.UNHEALTHY: "a canary skips a workload that is already unhealthy; check `kubectl rollout status`",
}
_RELOADS: Final = "its running pods reload the value, and only a new pod is held; use `raftsafe.io/notify: restart`"
_OLD_SIDECAR: Final = "its sidecar is older than 0.10.0; upgrade the sidecar's image, and run `kubectl rollout restart`"
_OLD_NODE: Final = "can fail requests even if it has `hold=yes`: a store node is older than 0.10.0; upgrade the store"
_UNVERIFIED: Final = (
    "cannot try the value first, so other workloads get it unverified despite `hold=yes`; correct that before you "
    "change the value, and stop a running canary with `safe rollout undo`"
)


def is_restarted(pod: Consumer) -> bool:
    """Return whether a canary replaces the pod."""
    asks = pod.notify_kind == "restart" and pod.kind in RESTARTABLE_KINDS and not pod.init
    return asks and pod.may_restart and not (pod.not_replaced or pod.leaving)


def goes_first(pod: Consumer) -> bool:
    """Return whether a canary can begin with a held pod of this pod's workload."""
    if not pod.holds or pod.not_held in (NotHeld.LEVEL, NotHeld.UNHEALTHY):
        return False
    return is_restarted(pod) and not pod.no_first_pod and not pod.unnamed


def skipped(rollout: Rollout, consumers: Consumers) -> Iterator[tuple[Consumer, str]]:
    """If no workload with `hold=yes` can go before the others, yield their pods as `gaps` does."""
    workloads = {(pod.namespace, pod.kind, pod.workload) for pod in consumers.consumers}
    if len(workloads) <= 1 or any(map(goes_first, consumers.consumers)):
        return
    if _has_gone_first(rollout, consumers):
        return  # it may have no further pod to spare, and needs none
    for pod in consumers.consumers:
        reloads = bool(pod.pod) and not pod.pinned  # it takes part in the waves, and `gaps` names it
        if pod.holds and not (reloads or pod.unnamed or pod.leaving or pod.kind in JOB_KINDS):
            yield pod, _UNVERIFIED


def _has_gone_first(rollout: Rollout, consumers: Consumers) -> bool:
    if rollout.canary is None:
        return False
    awaited = {first.workload for first in rollout.canary.first_pods}
    holding = {f"{pod.namespace}/{pod.kind}/{pod.workload}" for pod in consumers.consumers if pod.holds}
    return bool(awaited & holding) or any(pod.verified for pod in rollout.pods)


def gaps(rollout: Rollout, consumers: Consumers) -> Iterator[tuple[Consumer, str]]:
    """Yield each such pod, with a sentence about its workload that lacks its subject."""
    connected = {full_name(pod): pod for pod in rollout.pods if pod.connected}
    for pod in consumers.consumers:
        if pod.leaving or pod.kind in JOB_KINDS:
            continue
        if _may_have_unreported_hold(pod):
            yield pod, _OLD_NODE
        if not pod.holds:
            continue
        why = _why_not_held(pod, connected.get(f"{pod.namespace}/{pod.pod}"))
        if why:
            yield pod, f"can fail requests despite `hold=yes`: {why}"


def _may_have_unreported_hold(pod: Consumer) -> bool:
    """A node before 0.10.0 omits `holds`, and keeps the store below the level that a hold needs."""
    return pod.verifies and pod.pinned and "holds" not in to_json(pod)


def _why_not_held(pod: Consumer, reported: Standing | None) -> str:
    if not pod.pinned:
        return _RELOADS
    if pod.not_held:
        return _EXPLANATIONS.get(pod.not_held, pod.not_held)
    if reported is not None and not reported.holds:
        return _OLD_SIDECAR
    return ""
