"""Lists the pods and workloads that may use secrets, and records which lists could not be read."""

import os
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from raftsafe.cli.usage.custom_kinds import Kind, discover
from raftsafe.cli.usage.demand import Demand
from raftsafe.client import discovery
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api.answers import Secret
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.kube_paths import Resource
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.connection import Connection
    from raftsafe.kube.session import Session

_WORKLOAD_KINDS: Final = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "CronJob", "Job")
_BUILT_IN: Final = {
    "Pod": kube_paths.PODS,
    **{kind: kube_paths.workloads(kind) for kind in _WORKLOAD_KINDS},
    "ReplicationController": Resource("v1", "replicationcontrollers"),
}
_MAX_NAMED: Final = 3


@dataclass
class Workloads:
    """What the workloads ask for, as far as the user can see them."""

    demand: Demand
    unseen: dict[str, str] = field(default_factory=dict)
    """For each namespace that was not seen in full, the reason. As in a grant, `*` stands for all namespaces."""
    unchecked_kinds: list[str] = field(default_factory=list)
    """The custom kinds that the user may not list.

    They leave no namespace unseen. Nearly every cluster has some that no team may list, and few hold a pod template.
    """

    def gaps(self, secret: Secret) -> list[str]:
        """Return the reasons why the secret may have a user that was not seen."""
        reasons = [self.unseen[namespace] for namespace in sorted(_namespaces([secret])) if namespace in self.unseen]
        return list(dict.fromkeys(reasons))


def read(connection: Connection, secrets: Collection[Secret]) -> Workloads:
    """Read the whole cluster's workloads, or else those of the namespaces that have or get these secrets.

    Raises UnavailableError if Kubernetes' own kinds cannot be listed.
    """
    namespaces = _namespaces(secrets)
    tunnel = connection.tunnel
    if tunnel is not None:
        return _read_cluster(tunnel.user.session, namespaces, Demand(tunnel.namespace))
    if discovery.is_dev(connection, os.environ, os.getuid()):
        return Workloads(Demand(""))  # it has no workloads apart from its sidecars
    return Workloads(Demand(""), dict.fromkeys(namespaces, "workloads can be listed only through a kubeconfig"))


def _namespaces(secrets: Iterable[Secret]) -> set[str]:
    return {name.partition("/")[0] for secret in secrets for name in (secret.name, *secret.grants)}


def _read_cluster(session: Session, namespaces: Collection[str], demand: Demand) -> Workloads:
    try:
        custom, unanswered = discover(session)
    except ForbiddenError:
        return Workloads(demand, dict.fromkeys(namespaces, "you may not list the cluster's API groups"))
    result = Workloads(demand)
    forbidden: dict[str, list[str]] = {}
    for singular, resource in _BUILT_IN.items():
        for namespace in _add_kind(session, Kind(resource, resource.plural, singular), namespaces, demand):
            forbidden.setdefault(namespace, []).append(resource.plural)
    for kind in custom:
        try:
            if _add_kind(session, kind, namespaces, demand):
                result.unchecked_kinds.append(kind.name)
        except UnavailableError:
            unanswered.append(kind.name)  # for example, its conversion webhook is down

    if unanswered:
        result.unseen = dict.fromkeys(namespaces, f"the API server cannot list {output.few(unanswered, _MAX_NAMED)}")
    for namespace, names in forbidden.items():
        where = "all namespaces" if namespace == "*" else namespace
        result.unseen[namespace] = f"you may not list {output.few(names, _MAX_NAMED)} in {where}"
    return result


def describe_unchecked(kinds: list[str]) -> str:
    named = output.few(kinds, _MAX_NAMED)
    return f"note: you may not list these kinds, so any pod templates in them were not checked: {named}"


def _add_kind(session: Session, kind: Kind, namespaces: Collection[str], demand: Demand) -> list[str]:
    """Return the namespaces for which the user may not list the kind."""
    if _add_list(session, kind, "*", namespaces, demand):
        return []
    if not kind.is_namespaced:
        return list(namespaces)
    return [each for each in namespaces if each == "*" or not _add_list(session, kind, each, namespaces, demand)]


def _add_list(session: Session, kind: Kind, scope: str, namespaces: Collection[str], demand: Demand) -> bool:
    """Return whether the user may read the list in the namespace `scope`."""
    try:
        for body in session.items(kind.resource.matching(scope)):
            if kind.is_custom:
                # An object without a namespace can have its pods in any.
                own = body.get("metadata", {}).get("namespace")
                demand.add_custom(body, [own] if own else set(namespaces) - {"*"}, kind.singular)
            elif kind.resource != kube_paths.REPLICA_SETS or not _belongs_to_deployment(body):
                demand.add(body, kind.singular)
    except ForbiddenError:
        return False
    return True


def _belongs_to_deployment(replica_set: Document) -> bool:
    """A Deployment keeps ten earlier templates, which would hide every secret that it has stopped using."""
    owners = replica_set["metadata"].get("ownerReferences") or ()
    return any(owner["kind"] == "Deployment" for owner in owners)
