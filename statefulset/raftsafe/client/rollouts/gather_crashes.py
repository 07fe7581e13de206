"""Gathers what crashes.py and hung_pods.py decide on. What cannot be read is no evidence, so nothing here raises."""

import contextlib
import functools
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.client.rollouts import crashes, hung_pods
from raftsafe.client.rollouts.crashes import Failure, Use
from raftsafe.client.rollouts.hung_pods import HungPods
from raftsafe.kube import pod_health, pod_summary
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.pod_health import PodHealth
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import HIDDEN, History, Sidecar
from raftsafe.model.kube import kube_paths

if TYPE_CHECKING:
    from raftsafe.client.http import Client
    from raftsafe.client.merge import Rollout

INJECTED: Final = "raftsafe.io/injected"

Uses = Mapping[tuple[str, str], Mapping[str, Use]]
"""By a pod's namespace and name, and then by secret."""
Items = Callable[..., Iterator[dict[str, Any]]]


def uses_by_pod(receipts: Iterable[Sidecar]) -> Uses:
    return {(receipt.namespace, receipt.pod): crashes.uses_of(receipt) for receipt in receipts}


def uses_by_secret(pods: Sequence[PodHealth], uses: Uses) -> dict[str, dict[str, Use]]:
    """Return each secret of a workload, with its use by pod name."""
    secrets: dict[str, dict[str, Use]] = {}
    for pod in pods:
        for secret, use in uses.get((pod.namespace, pod.name), {}).items():
            secrets.setdefault(secret, {})[pod.name] = use
    # A first version has replaced nothing.
    return {secret: by_pod for secret, by_pod in secrets.items() if any(use.in_files > 1 for use in by_pod.values())}


def of_rollout(client: Client, rollout: Rollout) -> list[Failure | HungPods]:
    """Return the workloads that crash with the version of a rollout, and the pods that hang with an undone one."""
    pods = () if rollout.tried or rollout.stale else (*rollout.init_pods, *rollout.pods)
    uses = {(pod.namespace, pod.pod): {rollout.name: use} for pod in pods if (use := crashes.use_in(pod))}
    return find(client, uses, [rollout.name] if rollout.canary else [])


def find(client: Client, uses: Uses, with_canary: Collection[str] = ()) -> list[Failure | HungPods]:
    """Return which of these pods crash with a newest version, or keep an undone one. This needs a kubeconfig.

    Ready pods are examined only for the secrets in `with_canary`, because each secret costs a request.
    """
    if client.connection.tunnel is None:
        return []
    history = functools.cache(functools.partial(_history, client))
    items = client.connection.tunnel.user.session.items
    failures: list[Failure | HungPods] = []
    with contextlib.suppress(UnavailableError, ClientError):
        for namespace in sorted({namespace for namespace, _ in uses} - {HIDDEN}):
            with contextlib.suppress(ForbiddenError):
                failures += _in_namespace(items, namespace, uses, history, with_canary)
    return failures


def _in_namespace(
    items: Items, namespace: str, uses: Uses, history_of: Callable[[str], History | None], with_canary: Collection[str]
) -> Iterator[Failure | HungPods]:
    now_ms = time.time_ns() // 1_000_000
    listed = items(kube_paths.PODS.within(namespace), labelSelector=INJECTED)
    secrets = {secret for by_secret in uses.values() for secret in by_secret}
    observed = [_observe(pod, secrets, now_ms) for pod in listed]
    workloads = crashes.crashing_workloads(observed)
    messages = _event_messages(items, namespace, {pod.uid for pod in observed}) if workloads else {}
    for pods in workloads:
        records = [messages[pod.uid] for pod in pods if pod.uid in messages]
        for secret, by_pod in uses_by_secret(pods, uses).items():
            if (history := history_of(secret)) and (failure := crashes.blame(history, pods, by_pod, records=records)):
                yield failure
    in_unready_pods = uses_by_secret(hung_pods.unready(observed), uses)
    for secret, by_pod in uses_by_secret(observed, uses).items():
        if (secret in in_unready_pods or secret in with_canary) and (history := history_of(secret)):
            yield from hung_pods.find(history, observed, by_pod)


def _observe(pod: dict[str, Any], secrets: set[str], now_ms: int) -> PodHealth:
    """Of a pod's variables, which may be very many, keep those of the secrets that are examined."""
    health = pod_health.observe(pod, now_ms)
    return health._replace(variables=health.variables & secrets)


def _event_messages(items: Items, namespace: str, uids: Collection[str]) -> dict[str, str]:
    """Return what safe-control has recorded about the crashes of these pods, by UID."""
    with contextlib.suppress(ForbiddenError):
        events = items(
            kube_paths.EVENTS.within(namespace), fieldSelector=kube_paths.fields({"reason": crashes.EVENT_REASON})
        )
        summaries = map(pod_summary.of_event, events)
        return {
            uid: each.get("message", "") for each in summaries if (uid := each["involvedObject"].get("uid")) in uids
        }
    return {}


def _history(client: Client, secret: str) -> History | None:
    """Return a secret's history, or None if it is refused. Raises ClientError if the store is unavailable."""
    try:
        return client.get(routes.HISTORY, secret, queries.HistoryQuery(consistency="local")).data
    except ClientError as error:
        if error.exit_code == UNAVAILABLE:
            raise
        return None
