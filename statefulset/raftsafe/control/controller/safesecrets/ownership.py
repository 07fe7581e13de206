"""Decides whether a SafeSecret takes its secret with it. Pure.

It does so only with `deletionPolicy: Delete`, if it has created the secret, and if nothing uses the secret any more.

Release 0.11.0 stored Delete in every object that had no policy. Kubernetes credits such a default to whoever created
the object, except with server-side apply, so `managedFields` cannot tell it from a choice. But that release did not
record that it had created a secret, so its objects all keep theirs.
"""

from collections.abc import Mapping
from typing import Any, Final

from raftsafe.kube import pod_status
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.answers_consumers import Consumers

CREATED_SECRET: Final = "createdSecret"  # noqa: S105 - a key
"""The status field which says that the resource's first write has created the secret."""
_ORPHAN: Final = "orphan"
"""The finalizer of `kubectl delete --cascade=orphan`. base/deletion.yaml keeps it until ours is removed."""
_WAIT_FOR_WORKLOADS_MS: Final = 10_000
"""A tool that removes a whole release deletes its workloads within this time of the SafeSecret."""
_WAIT_FOR_PODS_MS: Final = 45_000
"""Their pods then have a grace period, which is 30 seconds by default."""

Resource = Mapping[str, Any]


def has_written(resource: Resource) -> bool:
    """Return whether the status records a write of this resource."""
    return "sealedHash" in (resource.get("status") or {})


def _has_created(resource: Resource) -> bool:
    return bool((resource.get("status") or {}).get(CREATED_SECRET))


def needs_finalizer(resource: Resource) -> bool:
    """Return whether the resource has created its secret or still may, and asks for its deletion."""
    may_create = _has_created(resource) or not has_written(resource)
    return may_create and resource["spec"].get("deletionPolicy") == "Delete"


def leaves_secret(resource: Resource) -> bool:
    """Return whether a deletion leaves the secret, whatever the store has. It then succeeds even without a store."""
    is_orphaning = _ORPHAN in (resource["metadata"].get("finalizers") or ())
    return is_orphaning or not (needs_finalizer(resource) and _has_created(resource))


def why_in_use(stored: Secret, found: Consumers) -> str:
    """Return why the secret may still be needed, or "". It names no workload, which may be another team's."""
    if stored.applier:
        return "its applier has given its values to another system"
    if found.consumers:
        return "a workload still uses it"
    return found.error and f"a workload may still use it: {found.error}"


def waits_for_users(resource: Resource, found: Consumers, now_ms: int) -> bool:
    """Return whether the secret's users may be about to go, because they are being deleted with the resource."""
    are_leaving = all(consumer.leaving for consumer in found.consumers)
    waited_ms = now_ms - pod_status.ms(resource["metadata"]["deletionTimestamp"])
    return waited_ms < (_WAIT_FOR_PODS_MS if are_leaving else _WAIT_FOR_WORKLOADS_MS)


def without(status: Mapping[str, Any], *fields: str) -> dict[str, Any]:
    """Return `status` as a merge patch that removes these fields."""
    removals = {field: None for field in fields if field in status}
    return {**status, **removals}
