"""Decides the warnings that a SafeSecret gets once, when its spec has become risky. Pure.

Kubernetes does not keep the previous spec, so the status has notes about the last one that the store accepted.
"""

from collections.abc import Mapping
from typing import Any, Final

from raftsafe.client import accounts
from raftsafe.control.controller.safesecrets import ownership
from raftsafe.control.controller.safesecrets.reconcile import Resource
from raftsafe.terminal import output

_GRANTED_ELSEWHERE: Final = "grantedElsewhere"
_MAX_NAMED: Final = 5


def with_notes(resource: Resource, status: Mapping[str, Any]) -> dict[str, Any]:
    """Return `status` with the note that this spec is risky, or without it."""
    note = {_GRANTED_ELSEWHERE: True} if _is_granted_only_elsewhere(resource) else {}
    return ownership.without(status, _GRANTED_ELSEWHERE) | note


def warnings(resource: Resource) -> dict[str, str]:
    """Return the warnings about what has changed since the notes were written, by the reason of their Event."""
    spec = resource["spec"]
    notes = resource["status"]
    found = {}
    if _is_granted_only_elsewhere(resource) and not notes.get(_GRANTED_ELSEWHERE):
        found["GrantedElsewhere"] = (
            f"the secret is granted only to other namespaces ({output.few(spec['grants'], _MAX_NAMED)}), so no pod in "
            f"{resource['metadata']['namespace']} gets it; if the manifest comes from another environment, write its "
            "grants without a namespace, and replace the values, which those pods may have received"
        )
    return found


def _is_granted_only_elsewhere(resource: Resource) -> bool:
    own = resource["metadata"]["namespace"]
    grants = accounts.with_namespace(resource["spec"], own).get("grants") or ()
    namespaces = {grant.partition("/")[0] for grant in grants}
    return bool(namespaces) and namespaces.isdisjoint({own, "*"})
