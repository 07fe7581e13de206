"""Decides which part of a write a SafeSecret would revert. Pure.

Only what the write changes counts, so a write may leave other differences from the spec as they are. What pods outside
a canary have is no change either: going back to it ends the canary, and a SafeSecret does not repeat that one.
"""

import hmac
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from raftsafe.model.attributes import NAMES
from raftsafe.model.kube.documents import Document
from raftsafe.node.store.records import Record

type Fields = Mapping[str, bytes]

_KEPT_IF_OMITTED: Final = frozenset({"applier", "always_canary"})
"""The attributes that a spec leaves alone unless it has their key. It clears any other that it omits."""


class Declaration(NamedTuple):
    """The spec of a SafeSecret, and the plaintext of its sealed fields."""

    spec: Document
    values: Fields

    def __repr__(self) -> str:
        return "<Declaration>"  # the values are plaintext


def reverted_part(
    declared: Declaration,
    before: Record,
    after: Record | None,
    decrypt: Callable[[Record], Fields],
    *,
    is_emergency: bool,
) -> str:
    """Name what the SafeSecret would revert, or return "". `after` is None for a purge."""
    if after is None or after.deleted:
        return "the deletion"
    fields = decrypt(after)
    has_declared_values = _has_values(fields, declared.values)
    if is_emergency and not has_declared_values:
        return ""  # comebacks.py keeps the SafeSecret from writing anything
    earlier = [decrypt(before), decrypt(before.settled())]
    if has_declared_values and not _has_values(earlier[0], declared.values):
        return ""  # this ends an emergency, and the SafeSecret completes the rest
    if _reverts_fields(declared, earlier, fields, after):
        return "the changed fields"
    if _reverts_grants(declared.spec, before, after):
        return "the changed grants"
    return "the changed settings" if _reverts_settings(declared.spec, before, after) else ""


def _has_values(fields: Fields, values: Fields) -> bool:
    return all(is_equal(fields.get(field), value) for field, value in values.items())


def is_equal(one: bytes | None, other: bytes | None) -> bool:
    """Compare two values, or None for a missing field. The time taken does not reveal where they differ."""
    return one is other if one is None or other is None else hmac.compare_digest(one, other)


def _reverts_fields(declared: Declaration, earlier: list[Fields], fields: Fields, after: Record) -> bool:
    generated = {*(declared.spec.get("generate") or ()), *after.attributes.companions}
    for field in fields.keys() | earlier[0].keys():
        value = fields.get(field)
        if any(is_equal(value, version.get(field)) for version in earlier):
            continue
        # A generated field keeps any value that it is given.
        lasts = value is not None if field in generated else is_equal(value, declared.values.get(field))
        if not lasts:
            return True
    return False


def _reverts_grants(spec: Document, before: Record, after: Record) -> bool:
    if spec.get("grants") is None:
        return False
    wanted = {_qualified(grant, after) for grant in spec["grants"]}
    added = set(after.grants) - set(before.grants)
    removed = set(before.grants) - set(after.grants)
    return bool(added - wanted or removed & wanted)


def _reverts_settings(spec: Document, before: Record, after: Record) -> bool:
    earlier = (before.attributes, before.settled().attributes)
    changed = {
        name for name in NAMES if all(getattr(after.attributes, name) != getattr(each, name) for each in earlier)
    }
    if "applier" in changed and spec.get("applier") is not None:
        return True
    # A spec without alwaysCanary clears false.
    if "always_canary" in changed and ("alwaysCanary" in spec or after.attributes.always_canary is False):
        return True
    return bool(changed - _KEPT_IF_OMITTED)


def _qualified(account: str, record: Record) -> str:
    return account if "/" in account else f"{record.name.partition('/')[0]}/{account}"
