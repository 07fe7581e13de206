"""Builds every path and selector that a program sends to the Kubernetes API.

Names come from objects that teams write, and some, such as the name of a pod's owner, can be any text. No text changes
what a request is about: it is escaped, and where Kubernetes has no escape for it, no object can have it either. The
request then asks for something that cannot exist, so callers get the true answer, "not found", and need no check.

Paths: https://kubernetes.io/docs/reference/using-api/api-concepts/#resource-uris
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple
from urllib.parse import quote

from raftsafe.model.basic import SUBDOMAIN

NO_NAME: Final = "-"
"""A valid part of a path, which no namespace, pod or workload can have as its name."""
GROUPS: Final = "/apis"
"""The path that lists the API groups."""
_MAX_PART: Final = 1024
_OBJECT_NAME: Final = re.compile(SUBDOMAIN)
_LABEL_WORD: Final = "[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?"
_LABEL_KEY: Final = f"({SUBDOMAIN}/)?{_LABEL_WORD}"
_LABEL_VALUE: Final = f"({_LABEL_WORD})?"
_NO_LABELS: Final = "none,!none"
"""A label selector that matches nothing."""
_FIELD_ESCAPES: Final = str.maketrans({"\\": r"\\", ",": r"\,", "=": r"\="})


class Resource(NamedTuple):
    """One kind of object in the API, such as Resource("apps/v1", "deployments")."""

    api_version: str
    plural: str

    def everywhere(self) -> str:
        """Return the path of all objects of the kind."""
        return self._path(self.plural)

    def within(self, namespace: str) -> str:
        """Return the path of the objects in one namespace."""
        return self._path("namespaces", namespace, self.plural)

    def matching(self, namespace: str) -> str:
        """Return the path of the objects in the namespace of a grant, where * means all namespaces."""
        return self.everywhere() if namespace == "*" else self.within(namespace)

    def one(self, namespace: str, name: str, *subresource: str) -> str:
        """Return the path of an object in a namespace, or of its subresource."""
        return self._path("namespaces", namespace, self.plural, name, *subresource)

    def named(self, name: str, *subresource: str) -> str:
        """Return the path of an object that belongs to no namespace, or of its subresource."""
        return self._path(self.plural, name, *subresource)

    def _path(self, *parts: str) -> str:
        return below(root(self.api_version), *parts)


def root(api_version: str) -> str:
    """Return the path under which an API group serves its resources."""
    group, slash, version = api_version.partition("/")
    return below(GROUPS, group, version) if slash else below("/api", api_version)


def below(path: str, *parts: str) -> str:
    """Extend a path from this module, such as that of a list by an object's name."""
    return "/".join((path, *map(_part, parts)))


def _part(text: str) -> str:
    """Escape one part of a path. A slash cannot be escaped, because the API server decodes a path before it splits
    it.
    """
    is_possible = len(text) <= _MAX_PART and text not in ("", ".", "..") and "/" not in text and "%" not in text
    return quote(text, safe=":") if is_possible and text.isprintable() else NO_NAME


def is_object_name(text: str) -> bool:
    """Return whether a pod, a workload or a service account can have this name."""
    return _OBJECT_NAME.fullmatch(text) is not None


def fields(equal: Mapping[str, str], unequal: Mapping[str, str] | None = None) -> str:
    """Return the field selector for objects that have all the `equal` values, and none of the `unequal` ones."""
    terms = [(key, "=", value) for key, value in equal.items()]
    terms += [(key, "!=", value) for key, value in (unequal or {}).items()]
    return ",".join(f"{key}{operator}{_field_value(value)}" for key, operator, value in terms)


def _field_value(text: str) -> str:
    return text.translate(_FIELD_ESCAPES) if len(text) <= _MAX_PART and text.isprintable() else NO_NAME


def by_name(name: str) -> str:
    """Return the field selector for the object with this name."""
    return fields({"metadata.name": name if _part(name) != NO_NAME else NO_NAME})


def by_account(name: str) -> str:
    """Return the field selector for the pods of a service account."""
    return fields({"spec.serviceAccountName": name})


def labels(equal: Mapping[str, str]) -> str:
    """Return the label selector for objects that have all these labels."""
    if all(re.fullmatch(_LABEL_KEY, key) and re.fullmatch(_LABEL_VALUE, value) for key, value in equal.items()):
        return ",".join(f"{key}={value}" for key, value in equal.items())
    return _NO_LABELS


def without_label(key: str) -> str:
    """Return the label selector for objects that lack this label."""
    return f"!{key}" if re.fullmatch(_LABEL_KEY, key) else ""


CLAIMS: Final = Resource("v1", "persistentvolumeclaims")
CONFIG_MAPS: Final = Resource("v1", "configmaps")
EVENTS: Final = Resource("v1", "events")
LIMIT_RANGES: Final = Resource("v1", "limitranges")
NAMESPACES: Final = Resource("v1", "namespaces")
NODES: Final = Resource("v1", "nodes")
PODS: Final = Resource("v1", "pods")
RESOURCE_QUOTAS: Final = Resource("v1", "resourcequotas")
SECRETS: Final = Resource("v1", "secrets")
SERVICES: Final = Resource("v1", "services")
SERVICE_ACCOUNTS: Final = Resource("v1", "serviceaccounts")
VOLUMES: Final = Resource("v1", "persistentvolumes")

CLUSTER_ROLES: Final = Resource("rbac.authorization.k8s.io/v1", "clusterroles")
CLUSTER_ROLE_BINDINGS: Final = Resource("rbac.authorization.k8s.io/v1", "clusterrolebindings")
CRON_JOBS: Final = Resource("batch/v1", "cronjobs")
DISRUPTION_BUDGETS: Final = Resource("policy/v1", "poddisruptionbudgets")
LEASES: Final = Resource("coordination.k8s.io/v1", "leases")
MUTATING_WEBHOOKS: Final = Resource("admissionregistration.k8s.io/v1", "mutatingwebhookconfigurations")
NETWORK_POLICIES: Final = Resource("networking.k8s.io/v1", "networkpolicies")
REPLICA_SETS: Final = Resource("apps/v1", "replicasets")
ROLES: Final = Resource("rbac.authorization.k8s.io/v1", "roles")
ROLE_BINDINGS: Final = Resource("rbac.authorization.k8s.io/v1", "rolebindings")
SAFE_SECRETS: Final = Resource("raftsafe.io/v1alpha1", "safesecrets")
SIGNING_REQUESTS: Final = Resource("certificates.k8s.io/v1", "certificatesigningrequests")
STATEFUL_SETS: Final = Resource("apps/v1", "statefulsets")
TOKEN_REVIEWS: Final = Resource("authentication.k8s.io/v1", "tokenreviews")


def workloads(kind: str) -> Resource:
    """Return the resource of one of Kubernetes' own workloads, such as Deployment or CronJob."""
    return Resource("batch/v1" if kind in ("CronJob", "Job") else "apps/v1", f"{kind.lower()}s")


def access_reviews(kind: str) -> Resource:
    """Return the resource of an access review, such as SelfSubjectAccessReview."""
    return Resource("authorization.k8s.io/v1", f"{kind.lower()}s")
