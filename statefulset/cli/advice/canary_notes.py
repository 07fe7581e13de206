"""Reports after a write with a canary which pods will try a value, and what prevents others from it.

The write has already succeeded, so a check that fails or takes too long causes only a warning.
"""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from node.model import kube_paths, restart_rights
from node.model.answers import HIDDEN
from node.model.answers_consumers import Consumers
from sidecar.wire import reasons
from statefulset import installation, output
from statefulset.cli import answers
from statefulset.cli.advice import canary_advice
from statefulset.cli.advice.canary_advice import Advice, ClusterView, PodDetails
from statefulset.client import canaries
from statefulset.client.errors import ClientError
from statefulset.client.merge import Rollout
from statefulset.client.together import BackgroundCall
from statefulset.controller.restarting import plan as restart_plan
from statefulset.controller.restarting.plan import Workload
from statefulset.injector.restart import REPLICA_SET, WORKLOADS, owner
from statefulset.kube.budget import Budget
from statefulset.kube.errors import ForbiddenError, UnavailableError
from statefulset.kube.session import Session
from statefulset.rollouts import evidence, rollouts, whole_restarts

if TYPE_CHECKING:
    from statefulset.client.http import Client

TIMEOUT_SECONDS: Final = 8.0
"""How long the requests about one secret may delay the command."""
APPLY_TIMEOUT_SECONDS: Final = 30.0
"""How long those about all secrets of a file may."""
RESTART_PLAN: Final = "one workload is restarted to try it"
_FIRST_POD_PLAN: Final = "one pod is replaced to try it"
_PAUSED_PLAN: Final = "one pod of each workload at most gets it, and then the canary is paused"
MAX_NAMES_SHOWN: Final = 5
"""The number of secrets that one message names."""


class _Notes(NamedTuple):
    """What to say about one canary."""

    plan: str
    warnings: Sequence[str]


def note_put(client: Client, name: str, *, with_plan: bool = True, consumers: Consumers | None = None) -> None:
    """Warn of the ways in which a wrong value could pass the canary of a secret, after saying how that proceeds.

    The secret's `consumers` are listed unless the caller has them.
    """
    plan, warnings = _fetch_notes(client, name, time.monotonic() + TIMEOUT_SECONDS, consumers)
    if with_plan and plan == _PAUSED_PLAN:
        output.note(f"{plan}; next: safe rollout resume {name} --check COMMAND")
    elif with_plan and plan:
        output.note(f"{plan}; follow it: safe rollout status {name} --wait")
    for warning in warnings:
        output.note(warning)


def note_applied(client: Client, names: Sequence[str], consumers: Mapping[str, Consumers | None] | None = None) -> None:
    """Report how the canaries of these secrets will proceed. Secrets with the same plan share one line."""
    deadline = time.monotonic() + APPLY_TIMEOUT_SECONDS
    known = consumers or {}
    notes = {
        name: _fetch_notes(client, name, min(deadline, time.monotonic() + TIMEOUT_SECONDS), known.get(name))
        for name in names
    }
    for plan in dict.fromkeys(each.plan for each in notes.values() if each.plan):
        output.note(f"{output.few([name for name in names if notes[name].plan == plan], MAX_NAMES_SHOWN)}: {plan}")
    for warning in dict.fromkeys(warning for each in notes.values() for warning in each.warnings):
        concerned = output.few([name for name in names if warning in notes[name].warnings], MAX_NAMES_SHOWN)
        output.note(f"{concerned}: {warning}" if len(names) > 1 else warning)


def _describe_plan(advice: Advice, rollout: Rollout, with_first_pod: int) -> str:
    """Describe the steps of the canary; "" if no pod gets the value during it.

    `with_first_pod` is the number of workloads in which one pod goes first.
    """
    if rollout.is_paused:
        return _PAUSED_PLAN
    first = "one running pod gets it" if advice.restarts else "its only pod gets it"
    waves = {0: "", 1: first, 2: "one pod gets it first, then the other"}.get(advice.wave_pods, answers.CANARY_WAVES)
    members = sum(map(canaries.is_in_wave, rollout.counted))
    if rollout.canary is not None and members > 1:  # it has taken over the pods of a canary that was running
        waves = f"{members} pods get it at once, because the canary is in wave {rollout.canary.wave}"
    restarts = {0: "", 1: RESTART_PLAN}.get(advice.restarted_workloads, f"{RESTART_PLAN} first, then the rest")
    if with_first_pod and advice.restarts:
        others = ", then one of each other workload" if with_first_pod > 1 else ""
        restarts = f"{_FIRST_POD_PLAN}{others}, then all are restarted"
    return "; then ".join(filter(None, (waves, restarts)))


def _fetch_notes(client: Client, name: str, deadline: float, known: Consumers | None) -> _Notes:
    """Query the nodes and the API server for advice on a canary.

    `deadline` is in monotonic seconds. The API server is queried only if the store is reached through it (`tunnel`).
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
    return _Notes(_describe_plan(advice, rollout, len(whole_restarts.with_first_pod(listed))), advice.warnings)


def view_cluster(session: Session, store_namespace: str, rollout: Rollout) -> ClusterView:
    """Read the pods that use a secret only at startup, their workloads, and the permission to restart them."""
    startup = canary_advice.startup_pods(rollout)
    pods: dict[str, PodDetails] = {}
    budget = Budget()
    for namespace, account in sorted(
        {(pod.namespace, pod.serviceaccount) for pod in startup if pod.namespace != HIDDEN}
    ):
        with contextlib.suppress(ForbiddenError, UnavailableError):
            pods.update(_read_pods(session, namespace, account, budget))
    namespaces = {pod.namespace for pod in startup if pod.tries_at_startup} - {HIDDEN}
    return ClusterView(
        pods,
        frozenset(name for name in namespaces if _lacks_permission(session, store_namespace, name)),
        frozenset(namespace for _, namespace in budget.left_out),
    )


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
        if (replica_set := read("replicasets", name)) is None:
            return None
        parent = owner(replica_set["metadata"])
        return parent if parent[0] else (kind, name)  # the parent's kind is "" if the ReplicaSet has no controller

    selector = kube_paths.by_account(account)
    for pod in session.items(kube_paths.PODS.within(namespace), fieldSelector=selector):
        if fits(pod) and (workload := workload_of(pod)):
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
        return ((session.create(path, review) or {}).get("status") or {}).get("allowed") is False
    with contextlib.suppress(ForbiddenError, UnavailableError):
        selector = kube_paths.fields({"reason": reasons.event(reasons.RESTARTS_OFF)})
        return any(session.items(kube_paths.EVENTS.within(namespace), fieldSelector=selector))
    return False
