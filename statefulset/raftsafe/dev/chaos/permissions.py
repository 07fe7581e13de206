"""The permissions that `safe chaos pods` needs. Pure.

They are checked before the run starts, because a run that is denied halfway may leave objects behind.
"""

import dataclasses
from collections.abc import Iterator
from typing import Any, Final, Literal

from raftsafe.dev.chaos.resources import RULES
from raftsafe.install.installation import IDENTITY, STATEFULSET, WEBHOOK
from raftsafe.model.kube import kube_paths

Where = Literal["store", "run", "cluster"]
REVIEWS: Final = kube_paths.access_reviews("SelfSubjectAccessReview").everywhere()


@dataclasses.dataclass(frozen=True)
class Permission:
    where: Where
    """The store's namespace, the run's namespace, or cluster scope."""
    verbs: tuple[str, ...]
    resource: str
    group: str = ""
    name: str = ""
    """The object's name, or "" for any."""


PERMISSIONS: Final = (
    Permission("store", ("get",), "statefulsets", "apps", STATEFULSET),
    Permission("store", ("get",), "configmaps", "", IDENTITY),
    Permission("store", ("list", "delete"), "pods"),
    Permission("store", ("get", "create"), "pods/portforward"),
    Permission("cluster", ("get",), "mutatingwebhookconfigurations", "admissionregistration.k8s.io", WEBHOOK),
    Permission("cluster", ("create", "get", "delete"), "namespaces"),
    Permission("run", ("create",), "serviceaccounts"),
    Permission("run", ("create",), "serviceaccounts/token"),
    Permission("run", ("create",), "configmaps"),
    Permission("run", ("create",), "roles", "rbac.authorization.k8s.io"),
    Permission("run", ("create",), "rolebindings", "rbac.authorization.k8s.io"),
    Permission("run", ("create", "list", "delete"), "pods"),
    Permission("run", ("get",), "pods/log"),
    # RBAC lets a user grant only permissions that the user has, so add those of the writer's role.
    *(
        Permission("run", tuple(rule["verbs"]), resource, group)
        for rule in RULES
        for group in rule["apiGroups"]
        for resource in rule["resources"]
    ),
)
SEE_LEADER: Final = {"resourceAttributes": {"group": "raftsafe.io", "resource": "safeclusters", "verb": "get"}}
"""The review of an optional permission. Without it, the report does not say which kills hit the leader."""


def reviews(store: str, run: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield a description and a SelfSubjectAccessReview for each verb. `store` and `run` are the two namespaces."""
    namespaces = {"store": store, "run": run, "cluster": ""}
    for permission in PERMISSIONS:
        namespace = namespaces[permission.where]
        resource, _, subresource = permission.resource.partition("/")
        for verb in permission.verbs:
            attributes = {"group": permission.group, "resource": resource, "subresource": subresource, "verb": verb}
            attributes |= {"namespace": namespace, "name": permission.name}
            description = f"{verb} {permission.resource}{f'.{permission.group}' if permission.group else ''}"
            # Empty attributes are left out, except for the group, where "" means the core API group.
            spec = {"resourceAttributes": {key: value for key, value in attributes.items() if value or key == "group"}}
            body = {"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview", "spec": spec}
            yield f"{description} in {namespace}" if namespace else description, body
