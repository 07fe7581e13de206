"""Gathers facts about the Kubernetes nodes that run the store's pods or pods with a disconnected sidecar.

The user may lack permission for any of these requests, so each one can fail separately.

A `machine` is a Kubernetes node. `outages.own_pods` returns the members first, and the pods of safe-control second.
"""

import contextlib
import dataclasses
import functools
import itertools
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from raftsafe.cli.doctor import outages
from raftsafe.cli.doctor.checks import machines
from raftsafe.cli.doctor.facts import Installed, Unknown
from raftsafe.cli.doctor.finding import MAX_NAMED
from raftsafe.client.rollouts.gather_census import MAX_NODES_READ, PodLookup
from raftsafe.client.together import BackgroundCall, run_concurrently
from raftsafe.control.controller.replacement import read, zones
from raftsafe.control.controller.replacement.facts import Facts, Member
from raftsafe.control.controller.replacement.placement import claim_template
from raftsafe.control.controller.replacement.record import Record
from raftsafe.install.installation import REPLACEMENT, STATEFULSET
from raftsafe.kube import pod_status, scheduling
from raftsafe.kube.errors import ForbiddenError
from raftsafe.model.api.answers import Sidecar
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document

if TYPE_CHECKING:
    from raftsafe.kube.api import Api

LEASES_PATH: Final = kube_paths.LEASES.within("kube-node-lease")
_LOCAL_PROVIDERS: Final = ("kind", "k3s")
"""The distributions that set a Node's `providerID` without a cloud."""


def with_kubernetes_nodes(
    installed: Installed, api: Api, namespace: str, sidecars: Sequence[Sidecar] | Unknown
) -> Installed:
    """Return `installed` with the facts about Kubernetes nodes added. Raises UnavailableError."""
    replacement = BackgroundCall(functools.partial(_replacement_reports, api, namespace))
    free = BackgroundCall(functools.partial(_free_nodes, api, outages.own_pods(installed)[0]))
    owner = installed.documents.get(f"StatefulSet {STATEFULSET}")
    members = BackgroundCall(functools.partial(_members, api, namespace, owner))
    # Look up in Kubernetes the pods whose sidecar has lost its connection.
    census = PodLookup(api.items, namespace).census(() if isinstance(sidecars, Unknown) else sidecars)
    installed = dataclasses.replace(installed, census=census)
    names = outages.relevant_nodes(installed)[:MAX_NODES_READ]
    nodes, leases = run_concurrently(
        functools.partial(_get_by_name, api, path, names) for path in (kube_paths.NODES.everywhere(), LEASES_PATH)
    )
    renewed = {name: pod_status.ms((lease or {}).get("spec", {}).get("renewTime")) for name, lease in leases.items()}
    return dataclasses.replace(
        installed,
        machines=nodes,
        leases={name: ms for name, ms in renewed.items() if ms},
        replacement=replacement.result(),
        free_nodes=free.result(),
        members=members.result(),
        imbalance=read_imbalance(api, namespace, outages.own_pods(installed)[0], nodes),
    )


def _get_by_name(api: Api, path: str, names: Sequence[str]) -> dict[str, Document | None]:
    """Get the named objects under `path` concurrently. A missing one is None; without permission, return {}."""
    with contextlib.suppress(ForbiddenError):
        return dict(
            zip(
                names,
                run_concurrently(functools.partial(api.get, kube_paths.below(path, name)) for name in names),
                strict=True,
            )
        )
    return {}


def _replacement_reports(api: Api, namespace: str) -> Mapping[str, str] | Unknown:
    """Return what safe-control reports in its ConfigMap about replacing each member."""
    try:
        config_map = api.get(kube_paths.CONFIG_MAPS.one(namespace, REPLACEMENT))
    except ForbiddenError:
        return Unknown(f"you may not read the ConfigMap {REPLACEMENT}", refused=True)
    return (config_map or {}).get("data") or {}


def _members(api: Api, namespace: str, owner: Document | None) -> Mapping[str, Member]:
    """Read the members' PVCs and, if the user may, their PersistentVolumes. `owner` is the StatefulSet."""
    if owner is not None and claim_template(owner) is not None:
        for volumes in (True, False):
            with contextlib.suppress(ForbiddenError):
                return read.members(api, namespace, owner, volumes=volumes)
    return {}


def _free_nodes(api: Api, pods: Sequence[Any]) -> list[str] | Unknown | None:
    """Return a few Kubernetes nodes that have no member and could run one, or None if the cluster is a single machine
    outside a cloud. List nodes only if members share one, or there is only one member.
    """
    if not machines.shared_nodes(pods) and not (len(pods) == 1 and pod_status.machine(pods[0])):
        return []
    taken = set(map(pod_status.machine, pods))
    spec = next(pod["spec"] for pod in pods if pod_status.machine(pod))
    try:
        listed = iter(api.items(kube_paths.NODES.everywhere()))
        first_two = list(itertools.islice(listed, 2))
        if len(first_two) == 1 and not _is_in_a_cloud(first_two[0]):
            return None
        vacant = (node for node in itertools.chain(first_two, listed) if node["metadata"]["name"] not in taken)
        suitable = (node.name for node in map(scheduling.Machine.of, vacant) if not scheduling.why_not(spec, node))
        return list(itertools.islice(suitable, MAX_NAMED))
    except ForbiddenError:
        return Unknown("you may not list nodes", refused=True)


def _is_in_a_cloud(node: Document) -> bool:
    """Return whether a cloud provider manages the Node, so that an autoscaler or the provider may take it away."""
    provider = ((node.get("spec") or {}).get("providerID") or "").partition(":")[0]
    return bool(provider) and provider not in _LOCAL_PROVIDERS


def read_imbalance(
    api: Api, namespace: str, pods: Sequence[Any], nodes: Mapping[str, Document | None]
) -> zones.Imbalance | Unknown | None:
    """Find a zone that holds a majority of the members while another zone could take one, as `safe replace` does.

    `pods` are the members, and `nodes` holds their Nodes by name. All Nodes and the storage are listed only if a zone
    holds a majority.
    """
    if not nodes:
        return Unknown("you may not read nodes", refused=True)
    own_nodes = [nodes.get(pod_status.machine(pod)) for pod in pods]
    if zones.majority_of([scheduling.Machine.of(node).zone if node else "" for node in own_nodes]) is None:
        return None
    try:
        if (owner := read.statefulset(api, namespace)) is None:
            return None
        members = read.members(api, namespace, owner, volumes=True)
        # The zones do not depend on the time, the replacement's record or the store's status, so those are left empty.
        return zones.imbalance(Facts(0.0, owner, members, Record(), read.survey(api), {}))
    except ForbiddenError:
        return Unknown("you may not list nodes, pods or storage", refused=True)
