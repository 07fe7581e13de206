"""Keeps `always_canary` and `verified` with a secret, and refuses a put from a node that has missed them. Pure.

Like the grants, both belong to the secret and not to one version. So an undo or a rollback does not change them, and a
put that omits the attribute keeps it: clients before 0.11.0 cannot name it. The canary itself is added by the node that
takes a write (node/api/always_canary.py).
"""

from msgspec.structs import replace

from raftsafe.model.attributes import Attributes
from raftsafe.model.levels import Level
from raftsafe.node.store import commands as c
from raftsafe.node.store.outcomes import Outcome, encode_success, refusal
from raftsafe.node.store.records import Record
from raftsafe.node.store.state import State


def note_verified(state: State, command: c.NoteVerified, index: int) -> Outcome:
    """Change `verified` alone. A new index or time would fail conditional writes, and delay a running canary."""
    found = filter(None, map(state.get, sorted(set(command.names))))
    records = tuple(replace(old, verified=command.verified) for old in found if old.verified != command.verified)
    changed = [[record.name, record.version, "changed"] for record in records]
    return Outcome(encode_success("", 0, index, changed=changed), unannounced=records)


def as_stored(attributes: Attributes, level: int) -> Attributes:
    """Return the attributes of a record at `level`. Below PLANS, false only removes `always_canary`."""
    if attributes.always_canary is False and level < Level.PLANS:
        return attributes.with_always_canary(None)
    return attributes


def attributes_after_put(old: Record, command: c.Put, attributes: Attributes) -> Attributes:
    """Return the `attributes` of the put's version, with the `always_canary` that the secret has afterwards.

    In a put, None stands for an attribute that the request has omitted. A restore brings the setting of its backup.
    """
    is_replaced = command.restore or command.clears_always_canary or isinstance(command.attributes.always_canary, bool)
    return attributes.with_always_canary((command if is_replaced else old).attributes.always_canary)


def in_every_version(record: Record) -> Record:
    """Give the newest version's `always_canary` to the older versions that pods keep."""
    setting = record.attributes.always_canary
    for column, older in (("canary", record.trying), ("kept", record.kept), ("kept_trial", record.kept_trial)):
        if older is not None and older.attributes.always_canary != setting:
            changed = replace(older, attributes=older.attributes.with_always_canary(setting))
            record = replace(record, **{column: changed})
    return record


def is_protected(record: Record | None) -> bool:
    """Return whether a put without a canary must show that its node has decided on that."""
    return record is not None and record.attributes.requires_canary(verified=record.verified)


def built_from(record: Record | None, put: c.Put) -> c.Put:
    """Return the put with the proof that its node knew that the secret is protected, for one that may have no canary.

    Such a put replaces no value, as when an overlap ends, or it is meant to reach all pods, as with `rotate --now`.
    """
    return replace(put, if_index=record.index) if record is not None and is_protected(record) else put


def is_missed(old: Record | None, put: c.Put) -> bool:
    """Return whether the put has no canary, and its node may not have known that the secret requires one.

    `if_version` and `based_on` prove nothing, because the protection can begin without a new version or index. A batch
    needs no such check, because its node was current after the request had arrived.
    """
    return is_protected(old) and not (put.canary or put.no_canary or put.if_index)


def check_not_missed(old: Record | None, put: c.Put) -> None:
    if is_missed(old, put):
        raise refusal("conflict", f"{put.name} has just been set to require a canary", "send it again")
