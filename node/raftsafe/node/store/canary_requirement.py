"""Keeps `always_canary` with a secret, and refuses a put from a node that has missed it. Pure.

Like the grants, the attribute belongs to the secret and not to one version. So an undo or a rollback does not change
it, and a put that omits it keeps it: clients before 0.11.0 cannot name it. The canary itself is added by the node that
takes a write (node/api/always_canary.py).
"""

from msgspec.structs import replace

from raftsafe.model.attributes import Attributes
from raftsafe.node.store import commands as c
from raftsafe.node.store.outcomes import refusal
from raftsafe.node.store.records import Record


def attributes_after_put(old: Record, command: c.Put, attributes: Attributes) -> Attributes:
    """Return the `attributes` of the put's version, with the `always_canary` that the secret has afterwards.

    In a put, None stands for an attribute that the request has omitted, so only False turns it off. A restore brings
    the setting of its backup.
    """
    is_replaced = command.restore or command.attributes.always_canary is False
    if is_replaced or not old.attributes.always_canary:
        return attributes.with_always_canary(bool(command.attributes.always_canary))
    return attributes.with_always_canary(True)


def in_every_version(record: Record) -> Record:
    """Give the newest version's `always_canary` to the older versions that pods keep."""
    is_required = bool(record.attributes.always_canary)
    for column, older in (("canary", record.trying), ("kept", record.kept), ("kept_trial", record.kept_trial)):
        if older is not None and bool(older.attributes.always_canary) != is_required:
            changed = replace(older, attributes=older.attributes.with_always_canary(is_required))
            record = replace(record, **{column: changed})
    return record


def built_from(record: Record | None, put: c.Put) -> c.Put:
    """Return the put with the proof that its node knew of `always_canary`, for a put that may have no canary.

    Such a put replaces no value, as when an overlap ends, or it is meant to reach all pods, as with `rotate --now`.
    """
    if record is None or not record.attributes.always_canary:
        return put
    return replace(put, if_index=record.index)


def check_not_missed(old: Record | None, put: c.Put) -> None:
    """Raise Rejected for a put without a canary, if its node may not have known that the secret requires one.

    A plain put does not wait until its node is current, and `if_version` proves nothing, because setting the attribute
    creates no version. A batch needs no such check, because it names the log index of the secret's last change.
    """
    if old is None or not old.attributes.always_canary:
        return
    if not (put.canary or put.no_canary or put.if_index):
        raise refusal("conflict", f"{old.name} has just been set to require a canary", "send it again")
