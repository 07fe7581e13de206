"""Decides which of a pod's versions are on trial, for a sidecar that holds or watches its application's reads. Pure.

The sidecar holds a pod that starts with such a version, and releases it when that version stops being listed. So a
version that was undone or superseded stays listed for as long as the pod has it.
"""

from raftsafe.node.delivery import policy
from raftsafe.node.delivery.subscriber import Subscriber
from raftsafe.node.store.records import SUPERSEDED, UNDONE, Record
from raftsafe.node.store.store import Store


def of(subscriber: Subscriber, store: Store) -> dict[str, int]:
    """Return `Sync.trials` for a subscriber that wants them."""
    return {name: version for name, version in subscriber.versions.items() if has_trial(subscriber, store.get(name))}


def has_trial(subscriber: Subscriber, record: Record | None) -> bool:
    """Return whether the subscriber has a version of this secret that has not passed its canary."""
    # An applier gets every version first, and takes no part in its canary.
    if record is None or policy.is_applier(record, subscriber.namespace, subscriber.serviceaccount):
        return False
    version = subscriber.versions.get(record.name, 0)
    released = record.released().version
    if version >= released:
        return version > released
    old = record.find(version)
    return old is not None and old.mark in (UNDONE, SUPERSEDED)
