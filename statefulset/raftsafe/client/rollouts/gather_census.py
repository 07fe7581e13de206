"""Asks the API server which pods exist, for census.py. A request that fails leaves its result unknown.

Single objects are fetched as lists too, because safe-control may list pods and Nodes but not get them.

A pod's `machine` is its Kubernetes node, and it is `abandoned` if its status shows that this node is NotReady. `HIDDEN`
replaces the namespace of a pod that the caller may not see.
"""

import contextlib
import functools
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from raftsafe.client.rollouts import census
from raftsafe.client.rollouts.census import Census, Consumers, Name, Pod, Receipt
from raftsafe.client.together import run_concurrently
from raftsafe.kube import pod_status
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api.answers import HIDDEN, Sidecar
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.pod import decode

if TYPE_CHECKING:
    from raftsafe.client.connection import Connection


MAX_CONCURRENT_REQUESTS: Final = 8
"""The most requests that are sent to the API server at once."""
MAX_NODES_READ: Final = 16
"""The most Node objects that are read. For further nodes, only the status of their pods is used."""


class PodLookup:
    """Looks up the pods of the cluster in which a store runs.

    `items` is the list function of an Api or a Session, and `store` is the store's namespace.
    """

    def __init__(self, items: Callable[..., Iterator[dict[str, Any]]], store: str) -> None:
        self._items = items
        self._store = store

    @classmethod
    def for_connection(cls, connection: Connection) -> PodLookup | None:
        """Return a lookup for the connection's cluster, or None if it does not go through an API server."""
        tunnel = connection.tunnel
        return None if tunnel is None else cls(tunnel.user.session.items, tunnel.namespace)

    def census(
        self, receipts: Iterable[Receipt], secret: str = "", grants: Sequence[str] | None = None, changed_ms: int = 0
    ) -> Census:
        """Return what Kubernetes knows about the pods that lost their connection, and about their Kubernetes nodes.

        With `grants`, also list the pods that use `secret`; `changed_ms` is when it last changed. If that list cannot
        be read, the result says why.
        """
        receipts = [receipt for receipt in receipts if receipt.namespace != HIDDEN]
        consumers = None
        why = ""
        if grants is not None:
            try:
                consumers = self._list_consumers(secret, grants, changed_ms)
            except ForbiddenError:
                why = f"you may not list the pods of {', '.join(grants)}"
            except UnavailableError as error:
                why = str(error)
        pods = self._look_up({census.name_of(receipt) for receipt in receipts if census.is_lost(receipt)})
        connected = {census.name_of(receipt) for receipt in receipts if receipt.connected}
        # The pods that use the secret according to Kubernetes, but are connected to no responding store node.
        not_connected = [
            pod for pod in (consumers.with_sidecar if consumers else ()) if (pod.namespace, pod.name) not in connected
        ]
        return Census(pods, self.not_ready_nodes([*filter(None, pods.values()), *not_connected]), consumers, why)

    def without_deleted(self, sidecars: Sequence[Sidecar]) -> list[Sidecar]:
        """Leave out the sidecars that shut down cleanly, and whose pods are gone. A census covers only lost ones."""
        namespaces = sorted({sidecar.namespace for sidecar in sidecars if sidecar.left} - {HIDDEN})
        lists = _run_in_batches([functools.partial(self._creation_times, namespace) for namespace in namespaces])
        by_namespace = dict(zip(namespaces, lists, strict=True))

        def is_deleted(sidecar: Sidecar) -> bool:
            created_ms = by_namespace.get(sidecar.namespace)
            if not sidecar.left or created_ms is None:
                return False
            # A StatefulSet gives a new pod the same name.
            return sidecar.pod not in created_ms or created_ms[sidecar.pod] > sidecar.since_ms

        return [sidecar for sidecar in sidecars if not is_deleted(sidecar)]

    def _creation_times(self, namespace: str) -> dict[str, int] | None:
        """Return when each pod of a namespace was created, or None if the request fails."""
        with contextlib.suppress(ForbiddenError, UnavailableError):
            pods = map(decode, self._items(kube_paths.PODS.within(namespace)))
            return {pod.metadata.name: pod.created_ms for pod in pods}
        return None

    def own(self) -> list[Pod]:
        """List the pods in the store's namespace, or none if that fails."""
        with contextlib.suppress(ForbiddenError, UnavailableError):
            return list(self._list_pods(self._store))
        return []

    def not_ready_nodes(self, pods: Sequence[Pod]) -> frozenset[str]:
        """Return the NotReady Kubernetes nodes among those that run these pods.

        The status of these pods and of the store's own pods is checked first, so this also works without permission to
        read Nodes.
        """
        machines = {pod.machine for pod in pods} - {""}
        known_not_ready = (
            {pod.machine for pod in (*pods, *self.own()) if pod.abandoned} & machines if machines else set()
        )
        undecided = sorted(machines - known_not_ready)[:MAX_NODES_READ]
        results = _run_in_batches([functools.partial(self._is_not_ready, machine) for machine in undecided])
        return frozenset(
            known_not_ready
            | {machine for machine, is_not_ready in zip(undecided, results, strict=True) if is_not_ready}
        )

    def _is_not_ready(self, machine: str) -> bool:
        """Return whether the Node object says that it is NotReady; False if it cannot be read."""
        with contextlib.suppress(ForbiddenError, UnavailableError):
            nodes = self._items(kube_paths.NODES.everywhere(), fieldSelector=kube_paths.by_name(machine))
            return any(pod_status.not_ready_since(node) is not None for node in nodes)
        return False

    def _look_up(self, names: set[Name]) -> dict[Name, Pod | None]:
        """Look up pods by name, with one request per namespace. A pod that does not exist maps to None."""
        by_namespace: dict[str, list[str]] = {}
        for namespace, name in names:
            by_namespace.setdefault(namespace, []).append(name)
        results = _run_in_batches([functools.partial(self._look_up_in, *entry) for entry in by_namespace.items()])
        return {name: pod for result in results for name, pod in result.items()}

    def _look_up_in(self, namespace: str, names: Sequence[str]) -> dict[Name, Pod | None]:
        """Look up the named pods of one namespace. Return {} if the request fails."""
        with contextlib.suppress(ForbiddenError, UnavailableError):
            existing = {
                pod.name: pod
                for pod in self._list_pods(namespace, kube_paths.by_name(names[0]) if len(names) == 1 else "")
            }
            return {(namespace, name): existing.get(name) for name in names}
        return {}

    def _list_pods(self, namespace: str, field_selector: str = "") -> Iterator[Pod]:
        """Yield the pods of a namespace that match a field selector and have not terminated."""
        query = {"fieldSelector": field_selector} if field_selector else {}
        pods = map(decode, self._items(kube_paths.PODS.within(namespace), **query))
        return (Pod.of(pod) for pod in pods if not pod.status.has_ended)

    def _list_consumers(self, secret: str, grants: Sequence[str], changed_ms: int) -> Consumers:
        """List the running pods that request a secret and match its grants.

        Raises ForbiddenError or UnavailableError.
        """
        distinct_grants = ["*/*"] if "*/*" in grants else grants
        lists = _run_in_batches([functools.partial(self._list_granted, secret, grant) for grant in distinct_grants])
        modes = {pod: mode for matches in lists for pod, mode in matches}
        with_sidecar, init_only = ([pod for pod in modes if modes[pod] == mode] for mode in ("run", "init"))
        return Consumers(grants, changed_ms, with_sidecar, init_only)

    def _list_granted(self, secret: str, grant: str) -> list[tuple[Pod, str]]:
        """List the running pods that match one grant and request the secret, each with its mode.

        The mode is "run" for a pod with a sidecar, and "init" for one with only an init container.
        """
        namespace, _, account = grant.partition("/")
        path = kube_paths.PODS.matching(namespace)
        fields = kube_paths.fields(
            {"status.phase": "Running"} | ({} if account == "*" else {"spec.serviceAccountName": account})
        )
        pods = map(decode, self._items(path, fieldSelector=fields))
        return [(Pod.of(pod), mode) for pod in pods if (mode := census.requested_mode(pod, secret, self._store))]


def _run_in_batches[Result](calls: Sequence[Callable[[], Result]]) -> list[Result]:
    """Run the calls concurrently in limited batches, and return their results in order."""
    return [
        result
        for first in range(0, len(calls), MAX_CONCURRENT_REQUESTS)
        for result in run_concurrently(calls[first : first + MAX_CONCURRENT_REQUESTS])
    ]
