"""Supplies the facts from which model/api/roles.py decides the role of a workload that is restarted. Pure."""

from raftsafe.model.api.evidence import NoFirstPod
from raftsafe.model.api.roles import Check, WorkloadFacts
from raftsafe.node.canaries.first_pods import WorkloadView
from raftsafe.node.canaries.replicas import MIN_READY_PODS, Replicas
from raftsafe.node.kube.census import Pod


def seems_to_use(secret: str, pod: Pod) -> bool:
    """Return whether a pod that gets the secret uses it, by its spec. Its sidecar also knows what templates name."""
    return not pod.variables or secret in pod.variables or any(sidecar.named for sidecar in pod.sidecars)


def facts_of(
    name: str,
    view: WorkloadView,
    *,
    is_restarted: bool = True,
    is_unhealthy: bool = False,
    check: Check = Check.UNKNOWN,
) -> WorkloadFacts:
    replicas = view.replicas or Replicas()
    return WorkloadFacts(
        name=name,
        is_restarted=is_restarted,
        is_unhealthy=is_unhealthy,
        holds=view.holds,
        check=check,
        has_probe=all(pod.has_probe for pod in view.pods),
        keeps_old_pod=replicas.keeps_old_pod,
        obstacle=replicas.obstacle or "",
        delay=_delay(view),
    )


def _delay(view: WorkloadView) -> str:
    if view.replicas is None:
        return NoFirstPod.UNREADABLE
    if len(view.ready) < MIN_READY_PODS:
        return NoFirstPod.TOO_FEW_READY
    return "" if view.replicas.has_budget else NoFirstPod.BUDGET
