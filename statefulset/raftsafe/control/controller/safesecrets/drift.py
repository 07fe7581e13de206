"""Describes the changes to a stored secret that its SafeSecret has reverted. Pure.

The store refuses most such changes, but not a restore, or one that it accepts while the API server is down.
"""

from typing import Final

from raftsafe.control.controller.safesecrets import reconcile
from raftsafe.control.controller.safesecrets.reconcile import Resource
from raftsafe.model.api.answers import Secret
from raftsafe.terminal import output

_MAX_NAMED: Final = 5


def event_message(resource: Resource, stored: Secret | None, has_new_version: bool) -> str:
    """Say what applying the spec to `stored` has reverted. Return "" if nothing, or if the spec is new."""
    if not reconcile.is_stored(resource):
        return ""
    changes = _describe(resource, stored, has_new_version)
    return changes and f"reverted {changes}; to make a change last, make it in this SafeSecret's manifest"


def _describe(resource: Resource, stored: Secret | None, with_fields: bool) -> str:
    """List how the stored secret differs from the spec. Values are sealed, so only the caller knows `with_fields`."""
    if stored is None or stored.deleted:
        return "the deletion"
    declared = reconcile.declared_over(resource, stored)
    wanted = set(stored.grants if declared.grants is None else declared.grants)
    grants = {"the revocation from": wanted - set(stored.grants), "the grant to": set(stored.grants) - wanted}
    changes = [f"{what} {output.few(sorted(names), _MAX_NAMED)}" for what, names in grants.items() if names]
    if with_fields and stored.version != (resource.get("status") or {}).get("version"):
        changes.append("fields that differ from its own")
    if not reconcile.has_settings(stored, declared):
        changes.append("the changed settings")
    return " and ".join(changes)
