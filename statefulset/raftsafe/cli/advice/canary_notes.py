"""Reports after a write with a canary which pods will try a value, and what prevents others from it.

The write has already succeeded, so a check that fails or takes too long causes only a warning.

`HIDDEN` replaces the namespace of a pod that the user may not see.
"""

import contextlib
import functools
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from raftsafe.cli import answers, prose
from raftsafe.cli.advice import canary_advice
from raftsafe.cli.advice.canary_advice import Advice, ClusterView, PodDetails
from raftsafe.client import canaries
from raftsafe.client.errors import ClientError
from raftsafe.client.merge import Rollout
from raftsafe.client.rollouts import evidence, first_step, predicted_roles, rollouts, whole_restarts
from raftsafe.client.together import BackgroundCall
from raftsafe.control.controller.restarting import plan as restart_plan
from raftsafe.control.controller.restarting.plan import Workload
from raftsafe.control.injector.restart import REPLICA_SET, WORKLOADS, owner
from raftsafe.install import installation
from raftsafe.kube.budget import Budget
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.session import Session
from raftsafe.model.api.answers import HIDDEN
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.kube import kube_paths, restart_rights
from raftsafe.sidecar.wire import reasons
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client

TIMEOUT_SECONDS: Final = 8.0
"""How long the requests about one secret may delay the command."""
APPLY_TIMEOUT_SECONDS: Final = 30.0
"""How long those about all secrets of a file may."""
RESTART_PLAN: Final = "one workload is restarted to try it"
_FIRST_POD_PLAN: Final = "one pod is replaced to try it"
_HOLD_PLAN: Final = "one new pod of {workload} must pass verify with it before any other pod gets it"
_NOT_BEGUN: Final = "the canary has not begun yet, and holds no pod if {workload} is scaled down or paused meanwhile"
_PASSED_OVER: Final = (
    "warning: the canary has begun without a held pod of {workload}, so other pods get the value unverified despite "
    "the hold; to stop it: safe rollout undo {name}"
)
_PAUSED_PLAN: Final = "one pod of each workload at most gets it, and then the canary is paused"
MAX_NAMES_SHOWN: Final = 5
"""The number of secrets or pods that one message names."""


@dataclass(frozen=True)
class _Notes:
    """What to say about one canary."""

    plan: str
    warnings: Sequence[str]
    is_paused: bool = False


def note_put(
    client: Client, name: str, *, with_plan: bool = True, consumers: Consumers | None = None, version: int = 0
) -> None:
    """Warn of the ways in which a wrong value could pass the canary of a secret, after saying how that proceeds.

    The last line has the next command.
    The secret's `consumers` are listed unless the caller has them. `version` is the one that was written.
    """
    now = time.monotonic()
    notes = _fetch_notes(client, name, now + TIMEOUT_SECONDS, consumers, now + first_step.WAIT_SECONDS)
    shows_plan = with_plan and bool(notes.plan)
    if shows_plan:
        prose.note(notes.plan)
    for warning in notes.warnings:
        prose.note(warning)
    if shows_plan and notes.is_paused:
        guard = f" --if-version {version}" if version else ""
        output.note(f"next: safe rollout resume {name} --check COMMAND{guard}")
    elif shows_plan:
        output.note(f"follow it: safe rollout status {name} --wait")


def note_applied(client: Client, names: Sequence[str], consumers: Mapping[str, Consumers | None] | None = None) -> None:
    """Report how the canaries of these secrets will proceed. Secrets with the same plan share one line."""
    deadline = time.monotonic() + APPLY_TIMEOUT_SECONDS
    first_step_deadline = time.monotonic() + first_step.WAIT_SECONDS
    known = consumers or {}
    names_by_plan: dict[str, list[str]] = {}
    names_by_warning: dict[str, list[str]] = {}
    for name in names:
        secret_deadline = min(deadline, time.monotonic() + TIMEOUT_SECONDS)
        notes = _fetch_notes(client, name, secret_deadline, known.get(name), first_step_deadline)
        if notes.plan:
            names_by_plan.setdefault(notes.plan, []).append(name)
        for warning in dict.fromkeys(notes.warnings):  # without repetitions
            names_by_warning.setdefault(warning, []).append(name)

    for plan, secrets in names_by_plan.items():
        output.note(f"{output.few(secrets, MAX_NAMES_SHOWN)}: {plan}")
    for warning, secrets in names_by_warning.items():
        concerned = output.few(secrets, MAX_NAMES_SHOWN)
        output.note(f"{concerned}: {warning}" if len(names) > 1 else warning)


def _describe_plan(advice: Advice, rollout: Rollout, with_first_pod: int) -> str:
    """Describe the steps of the canary; "" if no pod gets the value during it.

    `with_first_pod` is the number of workloads in which one pod goes first.
    """
    if rollout.is_paused:
        return _PAUSED_PLAN
    steps = (_describe_waves(advice, rollout), _describe_restarts(advice, with_first_pod))
    return "; then ".join(step for step in steps if step)


def _describe_waves(advice: Advice, rollout: Rollout) -> str:
    """Describe how the pods that reload the secret get the value; "" if there are none."""
    members = sum(1 for pod in rollout.counted if canaries.is_in_wave(pod))
    if rollout.canary is not None and members > 1:  # it has taken over the pods of a canary that was running
        return f"{members} pods get it at once, because the canary is in wave {rollout.canary.wave}"
    if advice.wave_pods == 0:
        return ""
    if advice.wave_pods == 1:
        return "one running pod gets it" if advice.restarts else "its only pod gets it"
    if advice.wave_pods == 2:
        return "one pod gets it first, then the other"
    return answers.CANARY_WAVES


def _describe_restarts(advice: Advice, with_first_pod: int) -> str:
    """Describe how the pods that read the secret only at startup get the value; "" if none is restarted."""
    if not advice.restarts:
        return ""
    if with_first_pod:
        others = ", then one of each other workload" if with_first_pod > 1 else ""
        return f"{_FIRST_POD_PLAN}{others}, then all are restarted"
    if advice.restarted_workloads == 1:
        return RESTART_PLAN
    return f"{RESTART_PLAN} first, then the rest"


def _fetch_notes(client: Client, name: str, deadline: float, known: Consumers | None, begin_by: float) -> _Notes:
    """Query the nodes and the API server for advice on a canary.

    `deadline` is in monotonic seconds, as is `begin_by`, which ends the wait for the leader's choice of a held pod. The
    API server is queried only if the store is reached through it (`tunnel`).
    """
    rollout = None
    why = "the store did not respond in time"
    try:
        if time.monotonic() < deadline:
            request: BackgroundCall[Rollout | None] = BackgroundCall(functools.partial(rollouts.ask, client, name))
            rollout = request.result_by(deadline, None)
    except ClientError as error:
        why = error.message
    if rollout is None:
        return _Notes("", [f"warning: no workload was checked, so a wrong value may pass: {why}"])

    # The store and the API server are asked at the same time, because they share the deadline.
    consumers = BackgroundCall(lambda: known or evidence.ask_consumers(client, name))
    cluster = ClusterView()
    tunnel = client.connection.tunnel
    if tunnel is not None:
        cluster_request = BackgroundCall(
            functools.partial(view_cluster, tunnel.user.session, tunnel.namespace, rollout)
        )
        cluster = cluster_request.result_by(deadline, cluster)
    listed = known or consumers.result_by(deadline, Consumers(error=why))
    advice = canary_advice.advise(rollout, cluster, listed)
    plan = _describe_plan(advice, rollout, len(whole_restarts.with_first_pod(listed)))
    notes = _Notes(plan, advice.warnings, is_paused=rollout.is_paused)
    if not predicted_roles.held_pods(listed, rollout):
        return notes
    return _with_hold(notes, first_step.wait(client, rollout, begin_by), listed)


def _with_hold(notes: _Notes, rollout: Rollout, consumers: Consumers) -> _Notes:
    """Promise a held pod as far as the leader has asked for one."""
    held = predicted_roles.held_pods(consumers, rollout)
    if not held:
        return notes
    workload = predicted_roles.describe_workload(held[0])
    if first_step.has_passed_over(rollout, held):
        return replace(notes, warnings=[*notes.warnings, _PASSED_OVER.format(workload=workload, name=rollout.name)])
    if first_step.is_awaited(rollout):
        notes = replace(notes, warnings=[*notes.warnings, _NOT_BEGUN.format(workload=workload)])
    if rollout.is_paused or any(map(canaries.is_in_wave, rollout.counted)):
        return notes
    return replace(notes, plan=_describe_hold(held, consumers))


def _describe_hold(held: Sequence[Consumer], consumers: Consumers) -> str:
    """Promise the hold only for the fields that a held pod reads, because `verify` proves nothing about the others."""
    plan = _HOLD_PLAN.format(workload=predicted_roles.describe_workload(held[0]))
    shielded = predicted_roles.shielded_by(held, consumers)
    if len(shielded) == len(consumers.consumers):
        return plan
    covered = {field for pod in held for field in pod.named_fields}
    fields = output.few(sorted(covered), MAX_NAMES_SHOWN)
    return f"if it changes a field that the held pod reads ({fields}), {plan}; its check covers no other field"


def view_cluster(session: Session, store_namespace: str, rollout: Rollout) -> ClusterView:
    """Read the pods that use a secret only at startup, their workloads and Services, and the right to restart them."""
    startup = canary_advice.startup_pods(rollout)
    pods: dict[str, PodDetails] = {}
    budget = Budget()
    accounts = {(pod.namespace, pod.serviceaccount) for pod in startup if pod.namespace != HIDDEN}
    for namespace, account in sorted(accounts):
        with contextlib.suppress(ForbiddenError, UnavailableError):
            pods.update(_read_pods(session, namespace, account, budget))
    namespaces = {pod.namespace for pod in startup if pod.tries_at_startup} - {HIDDEN}
    services = {}
    for namespace in sorted({pod.namespace for pod in startup if pod.holds} - {HIDDEN}):
        with contextlib.suppress(ForbiddenError, UnavailableError):
            services[namespace] = _read_services(session, namespace, budget)
    left_out = frozenset(namespace for _, namespace in budget.left_out)
    return ClusterView(
        pods,
        frozenset(name for name in namespaces if _lacks_permission(session, store_namespace, name)),
        left_out,
        {namespace: listed for namespace, listed in services.items() if namespace not in left_out},
    )


def _read_services(session: Session, namespace: str, budget: Budget) -> list[dict[str, Any]]:
    services = []
    for service in session.items(kube_paths.SERVICES.within(namespace)):
        service["metadata"].pop("managedFields", None)
        if budget.admits("canary", namespace, service):
            services.append(service)
    return services


def _read_pods(session: Session, namespace: str, account: str, budget: Budget) -> Iterator[tuple[str, PodDetails]]:
    """Yield NAMESPACE/NAME and the details of each pod of a service account."""

    def fits(document: dict[str, Any]) -> bool:
        document.get("metadata", {}).pop("managedFields", None)
        return budget.admits("canary", namespace, document)

    @functools.cache
    def read(plural: str, name: str) -> dict[str, Any] | None:
        with contextlib.suppress(ForbiddenError):
            found = session.get(kube_paths.Resource("apps/v1", plural).one(namespace, name))
            return found if found and fits(found) else None
        return None

    def workload_of(pod: dict[str, Any]) -> Workload | None:
        """Return the pod's workload, looking through its ReplicaSet; None if that cannot be read."""
        kind, name = restart_plan.controller_of(pod["metadata"])
        if kind != REPLICA_SET:
            return kind, name
        replica_set = read("replicasets", name)
        if replica_set is None:
            return None
        parent = owner(replica_set["metadata"])
        return parent if parent[0] else (kind, name)  # the parent's kind is "" if the ReplicaSet has no controller

    selector = kube_paths.by_account(account)
    for pod in session.items(kube_paths.PODS.within(namespace), fieldSelector=selector):
        if not fits(pod):
            continue
        workload = workload_of(pod)
        if workload:
            kind, name = workload
            document = read(WORKLOADS[kind], name) if kind in WORKLOADS else None
            yield f"{namespace}/{pod['metadata']['name']}", PodDetails(pod, workload, document)


def _lacks_permission(session: Session, store_namespace: str, namespace: str) -> bool:
    """Return whether safe-control is known to lack the permission to restart workloads in this namespace.

    It first sends a LocalSubjectAccessReview, which an administrator of the namespace may create. If that fails, it
    looks for an Event in which safe-control reported that restarts are turned off.
    """
    groups = ["system:serviceaccounts", f"system:serviceaccounts:{store_namespace}", "system:authenticated"]
    review = {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "LocalSubjectAccessReview",
        "metadata": {"namespace": namespace},
        "spec": {
            "user": f"system:serviceaccount:{store_namespace}:{installation.CONTROL}",
            "groups": groups,
            "resourceAttributes": restart_rights.to_restart(namespace),
        },
    }
    with contextlib.suppress(ForbiddenError, UnavailableError):
        path = kube_paths.access_reviews("LocalSubjectAccessReview").within(namespace)
        response = session.create(path, review) or {}
        status = response.get("status") or {}
        return status.get("allowed") is False
    with contextlib.suppress(ForbiddenError, UnavailableError):
        selector = kube_paths.fields({"reason": reasons.event(reasons.RESTARTS_OFF)})
        return any(session.items(kube_paths.EVENTS.within(namespace), fieldSelector=selector))
    return False
