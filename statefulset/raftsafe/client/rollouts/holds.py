"""Names the workloads in which `hold=yes` cannot keep requests away from a wrong value. Does no I/O."""

from collections.abc import Iterator
from typing import Final

from raftsafe.client.merge import Rollout, full_name
from raftsafe.client.rollouts.predicted_roles import held_pods, workload_of
from raftsafe.model.api.answers import Standing
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.api.evidence import NotHeld
from raftsafe.model.kube.workload import JOB_KINDS
from raftsafe.model.levels import Level

_EXPLANATIONS: Final[dict[str, str]] = {
    NotHeld.LEVEL: f"a hold needs storage level {Level.AUTHORS:d}; `safe status` shows when the level rises",
    NotHeld.NO_OLD_POD: "its update stops all its pods before a new one is Ready; use a rolling update that keeps "
    "an old pod, which in a StatefulSet needs two replicas",
    NotHeld.UNHEALTHY: "a canary skips a workload that is already unhealthy; check `kubectl rollout status`",
}
_RELOADS: Final = "its running pods reload the value, and only a new pod is held; use `raftsafe.io/notify: restart`"
_CANNOT_START: Final = "a canary skips it, because a new pod would wait for a secret or a file; `safe doctor` names it"
_OLD_SIDECAR: Final = "its sidecar is older than 0.10.0; upgrade the sidecar's image, and run `kubectl rollout restart`"
_NO_PORT: Final = (
    "is neither checked nor held, because no container declares the port in `raftsafe.io/verify`; if it serves that "
    "port, add it to the container's `ports`"
)
_UNVERIFIED: Final = (
    "cannot try the value first, so other workloads get it unverified despite the hold; correct that before you "
    "change the value, and stop a running canary with `safe rollout undo`"
)


def without_port(rollout: Rollout, consumers: Consumers) -> Iterator[tuple[Consumer, str]]:
    """If no workload holds, yield the pods whose annotation has had no effect. One without a probe has its warning."""
    unchecked = [pod for pod in consumers.consumers if pod.lacks_check_port and pod.has_probe and pod.uses]
    if unchecked and not held_pods(consumers, rollout):
        yield from ((pod, _NO_PORT) for pod in unchecked if not pod.leaving)


def skipped(rollout: Rollout, consumers: Consumers) -> Iterator[tuple[Consumer, str]]:
    """If no workload with `hold=yes` can go before the others, yield their pods as `gaps` does."""
    users = [pod for pod in consumers.consumers if pod.uses]
    if len(set(map(workload_of, users))) <= 1 or held_pods(consumers, rollout):
        return
    if any(pod.verified for pod in rollout.pods):
        return
    for pod in users:
        reloads = bool(pod.pod) and not pod.pinned  # it takes part in the waves, and `gaps` names it
        if pod.holds and not (reloads or pod.unnamed or pod.leaving or pod.kind in JOB_KINDS):
            yield pod, _UNVERIFIED


def gaps(rollout: Rollout, consumers: Consumers) -> Iterator[tuple[Consumer, str]]:
    """Yield each such pod, with a sentence about its workload that lacks its subject."""
    connected = {full_name(pod): pod for pod in rollout.pods if pod.connected}
    for pod in consumers.consumers:
        if pod.leaving or pod.kind in JOB_KINDS:
            continue
        if not pod.holds:
            continue
        why = _why_not_held(pod, connected.get(f"{pod.namespace}/{pod.pod}"))
        if why:
            yield pod, f"can fail requests despite the hold: {why}"


def _why_not_held(pod: Consumer, reported: Standing | None) -> str:
    if not pod.pinned:
        return _RELOADS
    if pod.not_held:
        return _EXPLANATIONS.get(pod.not_held, pod.not_held)
    if reported is not None and (reported.cannot_start or reported.lacks_secret):
        return _CANNOT_START
    if reported is not None and not reported.holds:
        return _OLD_SIDECAR
    return ""
