"""Resolves the service accounts that a SafeSecret names without a namespace. Pure.

Kustomize and Helm set the namespace of a resource, but not one inside its spec. Only a SafeSecret has this short form.
"""

from collections.abc import Mapping
from typing import Any


def with_namespace(spec: Mapping[str, Any], namespace: str) -> dict[str, Any]:
    """Return the spec of a SafeSecret in `namespace`, with its grants and its applier as namespace/serviceaccount."""
    resolved = dict(spec)
    if spec.get("grants"):
        resolved["grants"] = [qualified(grant, namespace) for grant in spec["grants"]]
    if spec.get("applier"):  # an empty one removes the applier
        resolved["applier"] = qualified(str(spec["applier"]), namespace)
    return resolved


def qualified(account: str, namespace: str) -> str:
    return account if "/" in account else f"{namespace}/{account}"
