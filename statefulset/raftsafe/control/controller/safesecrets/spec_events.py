"""Decides the warnings that a SafeSecret gets once, when its spec has become risky. Pure.

Kubernetes does not keep the previous spec, so the status has notes about the last one that the store accepted.
"""

from collections.abc import Mapping
from typing import Any, Final

from raftsafe.client import accounts
from raftsafe.control.controller.safesecrets import ownership
from raftsafe.control.controller.safesecrets.reconcile import Resource
from raftsafe.model.api.answers import Secret
from raftsafe.terminal import output

_HAS_CANARY: Final = "hasCanary"
_HAS_PAUSE: Final = "hasPause"
_GRANTED_ELSEWHERE: Final = "grantedElsewhere"
_MAX_NAMED: Final = 5


def with_notes(resource: Resource, status: Mapping[str, Any]) -> dict[str, Any]:
    """Return `status` with the notes that are true of this spec, and without the others."""
    spec = resource["spec"]
    notes = {
        _HAS_CANARY: spec.get("canary"),
        _HAS_PAUSE: spec.get("pause"),
        _GRANTED_ELSEWHERE: _is_granted_only_elsewhere(resource),
    }
    return ownership.without(status, *notes) | {field: True for field, is_true in notes.items() if is_true}


def warnings(resource: Resource, stored: Secret | None) -> dict[str, str]:
    """Return the warnings about what has changed since the notes were written, by the reason of their Event."""
    spec = resource["spec"]
    notes = resource["status"]
    found = {}
    is_required = stored is not None and stored.tries_changes
    if notes.get(_HAS_CANARY) and not spec.get("canary") and not is_required:
        found["CanaryRemoved"] = (
            "`canary: true` was removed from the spec, so new values reach all pods at once; "
            "to keep it, pass --canary to `safe seal`"
        )
    if notes.get(_HAS_PAUSE) and not spec.get("pause"):
        found["PauseRemoved"] = (
            "`pause: true` was removed from the spec, so new values do not wait for `safe rollout resume`; "
            "to keep it, pass --canary --pause to `safe seal`"
        )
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
