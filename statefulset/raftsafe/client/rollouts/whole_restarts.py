"""Names the workloads that a canary restarts without trying the value in one of their pods first. Does no I/O."""

from collections.abc import Iterator
from typing import Final

from raftsafe.client.rollouts import predicted_roles
from raftsafe.client.rollouts.evidence import grouped
from raftsafe.model.api.answers import HIDDEN
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.api.evidence import NoFirstPod

_WITHOUT_PAUSE: Final = "cannot try the value in one pod first, so a change restarts all pods"
_HOLD_INSTEAD: Final = (
    '; if it serves HTTP, `raftsafe.io/verify: ":PORT/PATH"` lets one new pod go first, provided that the container '
    "declares this port in `ports`"
)
_WITH_PAUSE: Final = (
    "cannot spare a pod, so the pause either leaves it out, or restarts it for one pod to try the value"
)
_EXPLANATIONS: Final[dict[str, str]] = {
    NoFirstPod.SINGLE_REPLICA: "it has one replica; run two or more",
    NoFirstPod.TOO_FEW_READY: "fewer than two of its pods are Ready; wait for `kubectl rollout status`",
    NoFirstPod.BUDGET: "no pod may be evicted; check that one PodDisruptionBudget covers it, and allows a disruption",
    NoFirstPod.PERMISSION: "safe-control may not evict pods; apply the manifests of this release",
    NoFirstPod.LEVEL: "that needs storage level 13; `safe status` shows when the level rises",
    NoFirstPod.TOO_MANY_WORKLOADS: "more than 128 workloads use the secret; split it",
    NoFirstPod.UNREADABLE: "the store cannot read it or its disruption budgets; `safe doctor` may show why",
}


def _restarted(consumers: Consumers) -> Iterator[Consumer]:
    """Yield the pods that a canary replaces."""
    return filter(predicted_roles.is_restarted, consumers.consumers)


def _name(pod: Consumer) -> str:
    return f"{pod.kind} {pod.namespace}/{pod.workload}"


def with_first_pod(consumers: Consumers) -> set[str]:
    """Return the workloads in which one pod goes first, as in "Deployment shop/web"."""
    return {_name(pod) for pod in _restarted(consumers) if not pod.no_first_pod}


def describe(consumers: Consumers, namespace: str = "", *, pause: bool = False) -> list[str]:
    """Return one sentence for each reason, with its workloads. With `namespace`, those of others are not named."""
    result = _WITH_PAUSE if pause else _WITHOUT_PAUSE
    sentences = []
    shielded = [] if pause else predicted_roles.shielded_pods(consumers, None)
    safe_to_restart = set(map(_name, shielded))
    for pod in _restarted(consumers):
        if pod.no_first_pod and (pod.holds or _name(pod) not in safe_to_restart):
            is_foreign = pod.namespace == HIDDEN or namespace not in ("", pod.namespace)
            why = _EXPLANATIONS.get(pod.no_first_pod, pod.no_first_pod)
            if pod.needs_min_ready and pod.no_first_pod != NoFirstPod.TOO_FEW_READY:
                why += ", or set `minReadySeconds: 90` to keep an old pod while a new one is observed"
                if pod.has_probe and not pod.holds:
                    why += _HOLD_INSTEAD
            subject = "a workload in another namespace" if is_foreign else _name(pod)
            sentences.append((subject, f"{result}: {why}"))
    return grouped(sentences)
