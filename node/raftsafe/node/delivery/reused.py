"""Finds the pods that have another value than the store under the same version number, and replaces it. Pure.

A store whose volumes were restored from older copies keeps its ID, and uses log indexes, Raft terms and version numbers
again. Only the time at which a version was written tells two versions of one number apart, so a sidecar reports it.
The pod's version is then *lost*. It does not count as placed, and is replaced when the store's version of that number
is meant for the pod. Until then the pod keeps it, because a version never goes back.

A sidecar does not know the time of every version in its files. It is then sent the doubtful versions again, which
changes no file that has the same content.
"""

from collections.abc import Callable
from typing import Final

from raftsafe.node.delivery.subscriber import LostVersion, Subscriber
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.store.records import Record
from raftsafe.sidecar.wire import reasons

Lookup = Callable[[str], Record | None]
_WRITE_ERRORS: Final = (reasons.NO_SPACE, reasons.WRITE_FAILED)


def find(subscriber: Subscriber, subscription: Subscription, lookup: Lookup, wall_ms: int) -> None:
    """Note the lost versions of a new stream. This node must have applied every index that the sidecar has seen."""
    lost = {}
    for name, version in subscriber.versions.items():
        record = lookup(name)
        if record is not None and _is_lost(subscriber, subscription, record, wall_ms):
            lost[name] = LostVersion(version)
    subscriber.lost = lost or None
    update_placed(subscriber, lookup)


def _is_lost(subscriber: Subscriber, subscription: Subscription, record: Record, wall_ms: int) -> bool:
    version = subscriber.versions[record.name]
    if version > record.version:
        return subscription.resumed  # without an index, a client may just be ahead of this node
    reported_ms = subscription.written.get(record.name)
    if reported_ms is not None:
        return _written_ms(record, version) not in (None, reported_ms)
    if subscription.doubtful_after_ms is None:
        return False
    due = subscriber.version_due(record, wall_ms)
    return due.version == version and due.written_ms > subscription.doubtful_after_ms


def _written_ms(record: Record, version: int) -> int | None:
    """Return when the store's version of this number was written, or None if it is no longer kept."""
    if version == record.version:
        return record.written_ms
    old = record.find(version)
    return None if old is None else old.created_ms


def must_replace(subscriber: Subscriber, due: Record) -> bool:
    """Return whether the pod has a lost version with the number of `due`, and has not been sent `due`."""
    lost = (subscriber.lost or {}).get(due.name)
    return lost is not None and lost.version == due.version and not lost.replaced_at


def record_delivery(subscriber: Subscriber, name: str, index: int) -> None:
    if subscriber.lost and name in subscriber.lost:
        subscriber.lost[name].replaced_at = index


def update_placed(subscriber: Subscriber, lookup: Lookup) -> None:
    """Take the lost versions out of `placed`, until a receipt shows that their replacement is written.

    One that is higher than any in the store stays, so that the pod is shown as ahead.
    """
    for name, lost in (subscriber.lost or {}).items():
        record = lookup(name)
        if record is None or lost.version > record.version or subscriber.placed.get(name) != lost.version:
            continue
        is_written = 0 < lost.replaced_at <= subscriber.index and subscriber.error not in _WRITE_ERRORS
        if not is_written:
            del subscriber.placed[name]
