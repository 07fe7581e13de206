"""Gathers facts about the store's pods and those that wait for it. Each list may be refused separately."""

import contextlib
import functools
import itertools
import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final

from raftsafe.cli.doctor.checks.network import blocking_policy
from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.finding import account_of, missing_secrets
from raftsafe.client import merge
from raftsafe.client.errors import ClientError
from raftsafe.client.links import FORWARD_GRACE_SECONDS
from raftsafe.client.rollouts import notify_checks
from raftsafe.client.rollouts.census import Pod
from raftsafe.client.rollouts.cut_off import Causes, RunningPod
from raftsafe.client.rollouts.gather_census import PodLookup
from raftsafe.client.together import BackgroundCall
from raftsafe.control.controller import trouble
from raftsafe.control.injector.patch import INJECTED
from raftsafe.control.injector.pods import INIT, SIDECAR
from raftsafe.install.installation import delivery_address
from raftsafe.kube import pod_summary
from raftsafe.kube.budget import Budget
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.pod_status import FAILED_MOUNT
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Sidecar, Verdict
from raftsafe.model.kube import kube_paths
lazy from raftsafe.kube.api import NAMES_ONLY

if TYPE_CHECKING:
    from raftsafe.client.http import Client
    from raftsafe.kube.api import Api

MAX_LOOKUPS: Final = 5
"""The most pods or secrets for which logs, policies and explanations are fetched. The findings name no more."""
MAX_LOG_BYTES: Final = 4096
"""The most bytes to read of a log's last line."""
_NEW_POD_MS: Final = 30_000
"""A younger pod may have connected since the store nodes were asked."""
ALL_PODS_FORBIDDEN: Final = Unknown("you may not list pods of all namespaces")

Documents = list[dict[str, Any]] | Unknown


def warning_events(api: Api, namespace: str) -> Documents:
    """List the warning Events of a namespace, newest first."""
    events = list_objects(api, kube_paths.EVENTS.within(namespace), "events", fieldSelector="type=Warning")
    return events if isinstance(events, Unknown) else sorted(events, key=_event_time, reverse=True)


def _event_time(event: Any) -> str:
    return str(event.get("lastTimestamp") or event.get("eventTime") or event["metadata"].get("creationTimestamp") or "")


def pending_pods(api: Api, namespace: str, budget: Budget | None = None) -> list[tuple[dict[str, Any], str]] | Unknown:
    """List this store's injected pods that have not started, each with its sidecar's last log line."""
    query = {"labelSelector": INJECTED, "fieldSelector": "status.phase=Pending"}
    address = delivery_address(namespace)
    try:
        # A cluster may have several stores. A pod uses this one if its sidecar has this store's address.
        pending = (pod for pod in api.items(kube_paths.PODS.everywhere(), **query) if address in str(pod["spec"]))
        # The first pods are looked up further, which needs their whole spec.
        listed = itertools.chain(itertools.islice(pending, MAX_LOOKUPS), map(pod_summary.for_status, pending))
        ours = list((budget or Budget()).fitting("sidecars", listed))
    except ForbiddenError:
        return ALL_PODS_FORBIDDEN
    # The kubelet serves logs, and never responds if its node has lost power, so wait only briefly.
    logs = [BackgroundCall(functools.partial(_last_log_line, api, pod)) for pod in ours[:MAX_LOOKUPS]]
    deadline = time.monotonic() + FORWARD_GRACE_SECONDS
    return [
        (pod, logs[number].result_by(deadline, "") if number < MAX_LOOKUPS else "") for number, pod in enumerate(ours)
    ]


def cut_off_pods(
    api: Api, store_namespace: str, running: Sequence[RunningPod] | Unknown, sidecars: Iterable[Sidecar] | Unknown
) -> dict[str, str]:
    """Map each running pod without a connection to the cause, unless it is new or its Kubernetes node is NotReady."""
    if isinstance(running, Unknown) or isinstance(sidecars, Unknown):
        return {}
    connected = {merge.full_name(each) for each in sidecars if each.connected}
    now_ms = time.time_ns() // 1_000_000
    absent = [pod for pod in running if pod.full_name not in connected and now_ms - pod.created_ms > _NEW_POD_MS]
    # The status of a pod that was already unready does not show that its Kubernetes node is down.
    down = PodLookup(api.items, store_namespace).not_ready_nodes(
        [Pod(pod.namespace, pod.name, pod.serviceaccount, pod.machine, pod.created_ms, False, False) for pod in absent]
    )
    causes = Causes(api, now_ms)
    return {pod.full_name: causes.of(pod) for pod in absent if pod.machine not in down}


def blocking_policies(
    api: Api,
    store_namespace: str,
    pending: Any,
    sidecars: Iterable[Sidecar] | Unknown,
    cut_off: Iterable[str] = (),
    budget: Budget | None = None,
) -> dict[str, str]:
    """Map each pending, disconnected or `cut_off` pod to the NetworkPolicy that blocks it, if one does.

    Namespaces whose policies the user may not read, or that exceed the budget, are left out.
    """
    pods = [] if isinstance(pending, Unknown) else [pod for pod, _ in pending[:MAX_LOOKUPS]]
    disconnected = [] if isinstance(sidecars, Unknown) else [sidecar for sidecar in sidecars if not sidecar.connected]
    for full_name in list(dict.fromkeys([*cut_off, *map(merge.full_name, disconnected)]))[:MAX_LOOKUPS]:
        namespace, _, name = full_name.partition("/")
        with contextlib.suppress(ForbiddenError):
            pods.append(api.get(kube_paths.PODS.one(namespace, name)))
    blocked: dict[str, str] = {}
    policies: dict[str, list[dict[str, Any]]] = {}
    for pod in filter(None, pods):
        namespace = pod["metadata"]["namespace"]
        if namespace not in policies:
            policies[namespace] = _network_policies(api, namespace, budget or Budget())
        if policy := blocking_policy(policies[namespace], pod, store_namespace):
            blocked[f"{namespace}/{pod['metadata']['name']}"] = policy
    return blocked


def _network_policies(api: Api, namespace: str, budget: Budget) -> list[dict[str, Any]]:
    """Return all of a namespace's policies or none, because one that is left out may allow what the others deny."""
    policies = []
    with contextlib.suppress(ForbiddenError):
        for each in api.items(kube_paths.NETWORK_POLICIES.within(namespace)):
            policies.append({"metadata": {"name": each["metadata"]["name"]}, "spec": each["spec"]})
            if not budget.admits("sidecars", namespace, policies[-1]):
                return []
        return policies
    return []


def injected_pods(
    api: Api, sidecars: Iterable[Sidecar] | Unknown, budget: Budget | None = None
) -> dict[str, list[dict[str, Any]]]:
    """List the injected pods of each namespace in which a sidecar reports that it cannot signal its application.

    The pod's status shows whether the application is only still starting. A namespace that the user may not read is
    left out.
    """
    failing = () if isinstance(sidecars, Unknown) else notify_checks.failing(sidecars)
    pods = {}
    for namespace in sorted({receipt.namespace for receipt in failing}):
        with contextlib.suppress(ForbiddenError):
            listed = api.items(kube_paths.PODS.within(namespace), labelSelector=INJECTED)
            pods[namespace] = list((budget or Budget()).fitting("sidecars", map(pod_summary.for_status, listed)))
    return pods


def _last_log_line(api: Api, pod: Any) -> str:
    """Return the last line of a pod's sidecar log, or else its mount failure. Return "" if there is neither."""
    path = kube_paths.PODS.one(pod["metadata"]["namespace"], pod["metadata"]["name"], "log")
    names = {container["name"] for container in pod["spec"].get("initContainers") or ()}
    with contextlib.suppress(ForbiddenError, UnavailableError):
        text = api.text(
            path, container=SIDECAR if SIDECAR in names else INIT, tailLines="1", limitBytes=str(MAX_LOG_BYTES)
        )
        if last_line := text.strip().rpartition("\n")[2]:
            return last_line
    # Events need another permission than logs, and do not depend on the kubelet.
    with contextlib.suppress(ForbiddenError, UnavailableError):
        return _failed_mount(api, pod["metadata"])
    return ""


def _failed_mount(api: Api, metadata: Any) -> str:
    """Describe the pod's newest FailedMount Event, or return "".

    A pod whose volume needs a missing ConfigMap or key has no log, so only an Event names the cause.
    """
    selector = kube_paths.fields({"involvedObject.uid": str(metadata.get("uid")), "reason": FAILED_MOUNT})
    events = api.items(kube_paths.EVENTS.within(metadata["namespace"]), fieldSelector=selector)
    newest = max(events, key=_event_time, default=None)
    return f"{FAILED_MOUNT}: {newest.get('message', '')[:MAX_LOG_BYTES]}" if newest else ""


def not_injected(api: Api, namespace: str) -> list[str] | Unknown:
    """List the pods that requested a sidecar and have none, as "namespace/pod"."""
    pods = (pod["metadata"] for pod in api.items(kube_paths.PODS.everywhere(), accept=NAMES_ONLY))
    try:
        return sorted(f"{pod.namespace}/{pod.pod}" for pod in trouble.not_injected(pods, namespace))
    except ForbiddenError:
        return ALL_PODS_FORBIDDEN


def list_objects(api: Api, path: str, description: str, **query: str) -> Documents:
    """List the objects at an API path. If that is forbidden, return an Unknown that names `description`."""
    try:
        return list(api.items(path, **query))
    except ForbiddenError:
        return Unknown(f"you may not list {description}")


def list_statuses(api: Api, path: str, description: str, budget: Budget | None = None) -> Documents:
    """Like list_objects(), but keep only the name and status of each object, because the rest can be large.

    The check that reads them is named like their `description`, in lowercase.
    """
    names = ("namespace", "name", "generation", "deletionTimestamp")
    try:
        statuses = (
            {"metadata": pod_summary.pick(each["metadata"], names), **pod_summary.pick(each, ("status",))}
            for each in api.items(path)
        )
        return list((budget or Budget()).fitting(description.lower(), statuses))
    except ForbiddenError:
        return Unknown(f"you may not list {description}")


def verdicts(client: Client, sidecars: Iterable[Sidecar] | Unknown) -> dict[tuple[str, str], Verdict] | Unknown:
    """Ask the store why each workload does not receive the secrets that its pods wait for."""
    if isinstance(sidecars, Unknown):
        return sidecars
    missing = {(account_of(sidecar), name) for sidecar in sidecars for name in missing_secrets(sidecar)}
    optional = {(account_of(sidecar), name) for sidecar in sidecars for name in merge.absent_optional_secrets(sidecar)}
    explanations = {}
    for workload, name in [*sorted(missing), *sorted(optional - missing)][:MAX_LOOKUPS]:
        try:
            answer = client.get(routes.EXPLAIN, workload, queries.ExplainQuery(secret=name, consistency="local")).data
        except ClientError as error:
            return Unknown.of(error)
        explanations[workload, name] = answer.verdicts[0]
    return explanations
