"""Predicts the role of each workload in a canary, with the function that the leader acts on. Pure."""

from collections.abc import Mapping, Sequence

from raftsafe.client.merge import Rollout, full_name
from raftsafe.model.api.answers import HIDDEN, Standing
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.api.evidence import NotHeld
from raftsafe.model.api.roles import Assignment, Role, WorkloadFacts, check_of, combined, decide_roles, with_role
from raftsafe.model.kube.workload import JOB_KINDS, RESTARTABLE_KINDS


def workload_of(pod: Consumer) -> str:
    return f"{pod.namespace}/{pod.kind}/{pod.workload}"


def describe_workload(pod: Consumer) -> str:
    if pod.namespace == HIDDEN:
        return "a workload in another namespace"
    return f"{pod.kind} {pod.namespace}/{pod.workload}"


def is_restarted(pod: Consumer) -> bool:
    """Return whether a canary replaces the pod."""
    asks = pod.notify_kind == "restart" and pod.kind in RESTARTABLE_KINDS and not pod.init
    return asks and pod.uses and pod.may_restart and not (pod.not_replaced or pod.leaving)


def predict(consumers: Consumers, rollout: Rollout | None = None) -> dict[str, Assignment]:
    """Return the roles by namespace/Kind/name. Only with the `rollout` is it known which workload holds."""
    by_workload: dict[str, list[Consumer]] = {}
    for pod in consumers.consumers:
        if not pod.leaving:
            by_workload.setdefault(workload_of(pod), []).append(pod)
    reports = {} if rollout is None else {full_name(pod): pod for pod in rollout.pods if pod.connected}
    workloads = [_facts(name, pods, reports) for name, pods in by_workload.items()]
    if rollout is None:
        return decide_roles("", workloads)
    return decide_roles(rollout.name, workloads, _chosen(rollout, workloads))


def held_pods(consumers: Consumers, rollout: Rollout | None) -> list[Consumer]:
    """Return the present pods of the workload whose new pod passes `verify` before any other gets the value."""
    held = with_role(predict(consumers, rollout), Role.HELD)
    return [pod for pod in consumers.consumers if workload_of(pod) in held]


def shielded_pods(consumers: Consumers, rollout: Rollout | None) -> list[Consumer]:
    """Return the pods that read only what a held pod verifies before them, such as a web server's workers."""
    return shielded_by(held_pods(consumers, rollout), consumers)


def shielded_by(held: Sequence[Consumer], consumers: Consumers) -> list[Consumer]:
    """Return the pods that read no field beyond those of the `held` pods."""
    if any(pod.gets_all_fields for pod in held):
        return list(consumers.consumers)
    covered = {field for pod in held for field in pod.named_fields}
    return [pod for pod in consumers.consumers if held and not pod.gets_all_fields and covered >= {*pod.named_fields}]


def _chosen(rollout: Rollout, workloads: Sequence[WorkloadFacts]) -> str:
    """Return the workload that the running canary has asked for a held pod already, or ""."""
    if rollout.canary is None or not rollout.canary.first_pods:
        return ""
    first = rollout.canary.first_pods[0].workload
    return next((each.name for each in workloads if each.name == first and each.holds), "")


def _facts(name: str, pods: Sequence[Consumer], reports: Mapping[str, Standing]) -> WorkloadFacts:
    names = (f"{pod.namespace}/{pod.pod}" for pod in pods)
    reported = [reports[each] for each in names if each in reports]
    cannot_start = any(pod.cannot_start or pod.lacks_secret for pod in reported)
    restarted = [pod for pod in pods if is_restarted(pod)]
    not_held = {pod.not_held for pod in pods}
    # It is unknown here which pod has the present template, so all must hold.
    holds = all(pod.holds and not pod.unnamed for pod in pods) and NotHeld.LEVEL not in not_held
    return WorkloadFacts(
        name=name,
        is_restarted=bool(restarted) and _may_try_at_startup(reported),
        reloads=any(map(_reloads, pods)),
        is_unhealthy=cannot_start or NotHeld.UNHEALTHY in not_held,
        holds=holds,
        check=combined(check_of(pod) for pod in reported if pod.holds),
        has_probe=all(pod.has_probe for pod in pods),
        keeps_old_pod=holds and NotHeld.NO_OLD_POD not in not_held and not pods[0].no_first_pod,
        obstacle=max((pod.no_first_pod for pod in restarted), default=""),
    )


def _may_try_at_startup(reported: Sequence[Standing]) -> bool:
    """The sidecars know more than the spec, such as that a template names only other secrets."""
    return not reported or any(pod.tries_at_startup is not False and not pod.outside_canary for pod in reported)


def _reloads(pod: Consumer) -> bool:
    return bool(pod.pod) and not pod.pinned and pod.kind not in JOB_KINDS
