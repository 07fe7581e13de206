"""Decides whether a SafeSecret takes its secret with it, and warns of a tool that will recreate the SafeSecret. Pure.

A SafeSecret *manages* its secret once the store has accepted one of its specs, and that has passed its canary. Until
then, the secret may be somebody else's, and removing the SafeSecret must leave it alone.

If a SafeSecret recreates a deleted secret, the store generates new values. The old ones come back if the spec is
unchanged and the deletion is more than 15 minutes old, as after a restore of etcd.
"""

from collections.abc import Mapping
from typing import Any, Final

from raftsafe.control.controller.safesecrets import hooks
from raftsafe.model import shell
from raftsafe.model.api.answers import Secret

RETAIN: Final = "Retain"
VERSION_BEFORE: Final = "versionBefore"
"""The status field with the store's version from before the resource's first write, or 0 for none. It exists from just
before that write until the resource manages the secret, or the write is refused.
"""
REPLACED_VERSION: Final = "replacedVersion"
"""The status field with the deleted version whose generated values the resource's first write has replaced. It exists
until the next version.
"""
ADOPTED_VERSION: Final = "adoptedVersion"
"""The status field with the version that the secret already had before the resource's first write. It exists until the
next version.
"""
_ORPHAN: Final = "orphan"
"""The finalizer of `kubectl delete --cascade=orphan`. base/deletion.yaml keeps it until ours is removed."""
_HELM_HOOK: Final = "helm.sh/hook"
_ARGO_HOOK: Final = "argocd.argoproj.io/hook"
_ARGO_OPTIONS: Final = "argocd.argoproj.io/sync-options"
RECREATING_ANNOTATIONS: Final = (_HELM_HOOK, _ARGO_HOOK, _ARGO_OPTIONS)

Resource = Mapping[str, Any]


def is_retained(resource: Resource) -> bool:
    return bool(resource["spec"].get("deletionPolicy") == RETAIN)


def has_written(resource: Resource) -> bool:
    """Return whether the status records a write of this resource."""
    return "sealedHash" in (resource.get("status") or {})


def version_before(resource: Resource) -> int | None:
    """Return the store's version from before the resource's first write, or None unless that is still unsettled."""
    status = resource.get("status") or {}
    if VERSION_BEFORE in status:
        recorded: int | None = status[VERSION_BEFORE]
        return recorded
    # Releases before 0.9.0 did not record it, but a first generation that is on trial has had no predecessor.
    if status.get("triedGeneration") == 1:
        return int(status["version"]) - 1
    return None


def _has_tried_to_write(resource: Resource) -> bool:
    return has_written(resource) or version_before(resource) is not None


def leaves_secret(resource: Resource) -> bool:
    """Return whether a deletion leaves the secret, whatever the store has. It then succeeds even without a store."""
    is_orphaning = _ORPHAN in (resource["metadata"].get("finalizers") or ())
    return is_retained(resource) or is_orphaning or not _has_tried_to_write(resource)


def has_first_write_settled(resource: Resource, stored: Secret, matches_spec: bool) -> bool:
    """Return whether the first write has replaced the secret for all pods, which the status does not show yet after a
    crash. `matches_spec` tells it from somebody else's write.
    """
    before = version_before(resource)
    if before is None:  # the status already shows it
        return True
    return stored.version > before and stored.canary is None and matches_spec


def first_write_notes(resource: Resource, stored: Secret | None) -> dict[str, int]:
    """Return the status fields to record before a write. There are none unless it is the resource's first."""
    if _has_tried_to_write(resource):
        return {}
    if stored is None:
        return {VERSION_BEFORE: 0}
    notes = {VERSION_BEFORE: stored.version}
    if not stored.deleted:
        notes[ADOPTED_VERSION] = stored.version
    generated = resource["spec"].get("generate") or ()
    if stored.deleted and any(field.name in generated for field in stored.fields):
        # The write draws new values. The ones to restore are the last that were not on trial.
        if stored.canary is not None and stored.canary.state == "running":
            notes[REPLACED_VERSION] = stored.canary.before
        else:
            notes[REPLACED_VERSION] = stored.version
    return notes


def without(status: Mapping[str, Any], *fields: str) -> dict[str, Any]:
    """Return `status` as a merge patch that removes these fields."""
    removals = {field: None for field in fields if field in status}
    return {**status, **removals}


def recreated_as(annotations: Mapping[str, str]) -> str:
    """Return what makes a tool delete and create an object with these annotations, or "" if nothing does.

    base/deletion.yaml has the same rule. The secret of a Helm test is meant to end with it.
    """
    helm_hooks = annotations.get(_HELM_HOOK, "").replace(",", " ").split()
    if any(not hook.startswith("test") for hook in helm_hooks):
        return "a Helm hook"
    if annotations.get(_ARGO_HOOK, "Skip") != "Skip":  # with Skip, Argo CD does not apply the object at all
        return "an Argo CD hook"
    if "Force=true" in annotations.get(_ARGO_OPTIONS, ""):
        return "synced with Force=true"
    return ""


def describe_recreation(cause: str) -> str:
    return (
        f"it is {cause}, so its tool deletes and recreates it; pods then lose the secret, and generated values change"
    )


def describe_takeover() -> str:
    return (
        "the secret was in the store before this SafeSecret, and removing the SafeSecret deletes it, as a rollback of "
        "the commit that added it does"
    )


def retain_command(namespace: str, name: str) -> str:
    patch = '{"spec":{"deletionPolicy":"Retain"}}'
    return f"kubectl patch safesecret -n {shell.names(namespace, name)} --type merge -p {shell.quoted(patch)}"


def warnings(resource: Resource) -> dict[str, str]:
    """Return the warnings about deleting and recreating the resource, by the reason of their Event."""
    metadata = resource["metadata"]
    found = {}
    namespace = metadata["namespace"]
    name = metadata["name"]
    status = resource.get("status") or {}
    replaced = status.get(REPLACED_VERSION)
    if replaced:
        found["Regenerated"] = (
            "the generated values are new, because the secret had been deleted; to restore the old ones: "
            f"safe rollback {shell.names(f'{namespace}/{name}')} --to {replaced}"
        )
    danger = _danger_of_deletion(resource)
    if danger and not is_retained(resource):
        found["RetainNeeded"] = (
            f"{danger}; set `deletionPolicy: Retain` in its manifest, and before the next deployment run: "
            f"{retain_command(namespace, name)}"
        )
    hook_mistakes = [f"{mistake}; {remedy}" for mistake, remedy in hooks.mistakes(resource)]
    if hook_mistakes:
        found["UnsafeHook"] = "; ".join(hook_mistakes)
    return found


def _danger_of_deletion(resource: Resource) -> str:
    """Return why the policy Delete could delete the secret by surprise, or ""."""
    cause = recreated_as(resource["metadata"].get("annotations") or {})
    if cause:
        return describe_recreation(cause)
    if (resource.get("status") or {}).get(ADOPTED_VERSION):
        return describe_takeover()
    return ""
