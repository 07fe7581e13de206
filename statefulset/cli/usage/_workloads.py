"""Lists the pods and workloads that may use secrets, and records which lists could not be read."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final

from node.model import kube_paths
from node.model._documents import Document
from node.model.kube_paths import Resource
from statefulset import output
from statefulset.cli.usage._custom_kinds import Kind, discover
from statefulset.cli.usage._demand import Demand
from statefulset.kube.errors import ForbiddenError, UnavailableError

if TYPE_CHECKING:
    from statefulset.kube.session import Session

_BUILT_IN: Final = (
    kube_paths.PODS,
    *map(kube_paths.workloads, ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "CronJob", "Job")),
    Resource("v1", "replicationcontrollers"),
)
_MAX_NAMED: Final = 3


def read(session: Session, namespaces: Collection[str], demand: Demand) -> dict[str, str]:
    """Add the whole cluster's workloads to `demand`, or else those of these namespaces.

    Return why each namespace was not seen in full. As in a grant, `*` stands for all namespaces.
    Raises UnavailableError if Kubernetes' own kinds cannot be listed.
    """
    try:
        custom, unanswered = discover(session)
    except ForbiddenError:
        return dict.fromkeys(namespaces, "you may not list the cluster's API groups")
    built_in = [Kind(resource, resource.plural) for resource in _BUILT_IN]
    forbidden: dict[str, list[str]] = {}
    for kind in (*built_in, *custom):
        try:
            for namespace in _add_kind(session, kind, namespaces, demand):
                forbidden.setdefault(namespace, []).append(kind.name)
        except UnavailableError:
            if not kind.is_custom:
                raise
            unanswered.append(kind.name)  # for example, its conversion webhook is down

    unseen = {}
    if unanswered:
        unseen = dict.fromkeys(namespaces, f"the API server cannot list {output.few(unanswered, _MAX_NAMED)}")
    for namespace, names in forbidden.items():
        where = "all namespaces" if namespace == "*" else namespace
        unseen[namespace] = f"you may not list {output.few(names, _MAX_NAMED)} in {where}"
    return unseen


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
                demand.add_custom(body, [own] if own else set(namespaces) - {"*"})
            elif kind.resource != kube_paths.REPLICA_SETS or not _belongs_to_deployment(body):
                demand.add(body)
    except ForbiddenError:
        return False
    return True


def _belongs_to_deployment(replica_set: Document) -> bool:
    """A Deployment keeps ten earlier templates, which would hide every secret that it has stopped using."""
    owners = replica_set["metadata"].get("ownerReferences") or ()
    return any(owner["kind"] == "Deployment" for owner in owners)
