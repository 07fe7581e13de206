"""Asks the API server which kinds a cluster has besides Kubernetes' own. Any of them can hold a pod template.

https://kubernetes.io/docs/concepts/overview/kubernetes-api/#discovery-api
"""

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.kube_paths import Resource

if TYPE_CHECKING:
    from raftsafe.kube.session import Session

_KNOWN_GROUPS: Final = re.compile(
    r"apps|autoscaling|batch|policy|raftsafe\.io|(.+\.)?"
    r"(admissionregistration|apiextensions|apiregistration|apiserver|authentication|authorization|autoscaling"
    r"|certificates|coordination|discovery|events|metrics|networking|node|resource|scheduling|storage|storagemigration)"
    r"\.k8s\.io"
)
"""These have no workloads but the built-in ones. The suffix alone would not do, because of sparkoperator.k8s.io."""


@dataclass(frozen=True)
class Kind:
    resource: Resource
    name: str
    """As kubectl takes it, such as scaledjobs.keda.sh."""
    singular: str
    """As in a manifest, such as ScaledJob."""
    is_namespaced: bool = True
    is_custom: bool = False


def discover(session: Session) -> tuple[list[Kind], list[str]]:
    """Return the custom kinds that can be listed, and the API versions that did not say which kinds they have.

    Raises UnavailableError or ForbiddenError if the groups cannot be read.
    """
    index = session.get(kube_paths.GROUPS)
    if index is None:
        raise UnavailableError("the API server does not list its API groups")
    kinds: dict[str, Kind] = {}
    unanswered = []
    for group in index.get("groups") or ():
        if _KNOWN_GROUPS.fullmatch(group["name"]):
            continue
        # The preferred version comes first, but it need not have all of the group's kinds.
        for version in group["versions"]:
            try:
                for kind in _served(session, version["groupVersion"]):
                    kinds.setdefault(kind.name, kind)
            except UnavailableError, ForbiddenError:
                unanswered.append(version["groupVersion"])
    return list(kinds.values()), unanswered


def _served(session: Session, api_version: str) -> list[Kind]:
    group = api_version.partition("/")[0]
    document = session.get(kube_paths.root(api_version)) or {}
    return [
        Kind(
            Resource(api_version, each["name"]),
            f"{each['name']}.{group}",
            each.get("kind") or each["name"],
            each["namespaced"],
            is_custom=True,
        )
        for each in document.get("resources") or ()
        if "list" in (each.get("verbs") or ())
    ]
