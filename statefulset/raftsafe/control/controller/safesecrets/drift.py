"""Describes the changes to a stored secret that its SafeSecret reverts, for Events and for `safe`. Pure."""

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


def forecast(resource: Resource, stored: Secret | None, wrote_fields: bool) -> str:
    """Say what the SafeSecret will revert, or return "". A value that is written to a generated field stays."""
    if reconcile.is_being_deleted(resource):
        return ""
    try:
        declared = reconcile.declared_secret(resource)
    except reconcile.InvalidSpec:
        return ""
    fields = {field.name for field in stored.fields} if stored else set()
    is_generated = not declared.sealed and fields == {*declared.patterns, *declared.companions}
    changes = _describe(resource, stored, wrote_fields and not is_generated)
    when = "once its canary passes or its spec changes" if reconcile.on_trial(resource) else "within five minutes"
    name = reconcile.name_of(resource)
    return changes and f"the SafeSecret {name} will revert {changes} {when}; make the change in its manifest"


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
