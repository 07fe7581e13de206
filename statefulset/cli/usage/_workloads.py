"""Lists the pods and workloads that may use secrets, and records which lists are forbidden."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING, Final

from node.model import kube_paths
from node.model._documents import Document
from node.model.kube_paths import Resource
from statefulset.cli.usage._demand import Demand
from statefulset.kube.errors import ForbiddenError

if TYPE_CHECKING:
    from statefulset.kube.session import Session

_BUILT_IN: Final = (
    kube_paths.PODS,
    *map(kube_paths.workloads, ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "CronJob", "Job")),
    Resource("v1", "replicationcontrollers"),
)
_CUSTOM: Final = {
    "argoproj.io/v1alpha1": ("rollouts", "cronworkflows", "workflowtemplates"),
    "keda.sh/v1alpha1": ("scaledjobs",),
    "apps.kruise.io/v1alpha1": ("clonesets", "statefulsets", "daemonsets", "advancedcronjobs"),
    "apps.openshift.io/v1": ("deploymentconfigs",),
}
"""Workloads that may own no built-in object while they are idle. Most operators keep a Deployment or a StatefulSet."""


def read(session: Session, namespaces: Collection[str], demand: Demand) -> dict[str, list[str]]:
    """Add the whole cluster's workloads to `demand`, or else those of these namespaces. Raises UnavailableError.

    Return the resources that the user may not list, by namespace. As in a grant, `*` stands for all namespaces.
    """
    forbidden: dict[str, list[str]] = {}
    for resource in (*_BUILT_IN, *_installed(session)):
        if _add_list(session, resource, "*", demand):
            continue
        for namespace in sorted(namespaces):
            if namespace == "*" or not _add_list(session, resource, namespace, demand):
                forbidden.setdefault(namespace, []).append(resource.plural)
    return forbidden


def _installed(session: Session) -> Iterator[Resource]:
    """The API server forbids a team even a list that does not exist, so ask which ones do."""
    for api_version, plurals in _CUSTOM.items():
        try:
            group = session.get(kube_paths.root(api_version)) or {}
            served = {resource["name"] for resource in group.get("resources") or ()}
        except ForbiddenError:
            served = set(plurals)
        yield from (Resource(api_version, plural) for plural in plurals if plural in served)


def _add_list(session: Session, resource: Resource, namespace: str, demand: Demand) -> bool:
    """Return whether the user may read the list."""
    try:
        for body in session.items(resource.matching(namespace)):
            if resource != kube_paths.REPLICA_SETS or not _belongs_to_deployment(body):
                demand.add(body)
    except ForbiddenError:
        return False
    return True


def _belongs_to_deployment(replica_set: Document) -> bool:
    """A Deployment keeps ten earlier templates, which would hide every secret that it has stopped using."""
    owners = replica_set["metadata"].get("ownerReferences") or ()
    return any(owner["kind"] == "Deployment" for owner in owners)
