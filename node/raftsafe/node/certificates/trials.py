"""Lets the leader find the fields that differ between the two versions of a canary."""

import contextlib
import hmac
from collections.abc import Iterable

from raftsafe.model.field_changes import FieldChanges
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store.records import Record


class TrialChecker:
    """Compares the versions on trial, and caches the results while their canaries run."""

    def __init__(self, decryptor: Decryptor) -> None:
        self._decryptor = decryptor
        self._changes: dict[tuple[bytes, bytes], FieldChanges] = {}  # by the write IDs of both versions

    def changes(self, records: Iterable[Record]) -> dict[str, FieldChanges]:
        """Return the names of the fields that each version on trial changes, by secret."""
        known = self._changes
        self._changes = {}
        by_name = {}
        for record in records:
            key = record.write_id, record.settled().write_id
            by_name[record.name] = self._changes[key] = known.get(key) or self._compare(record)
        return by_name

    def _compare(self, record: Record) -> FieldChanges:
        settled = record.settled()
        if settled.deleted:  # pods have no fields to compare with
            return FieldChanges(changed=frozenset(dict(record.fields)))
        old = dict(settled.fields).keys()
        new = dict(record.fields).keys()
        changed = frozenset(old & new)
        with contextlib.suppress(NotAuthentic):  # a damaged version counts as different in every field
            before = self._decrypt(settled)
            trial = self._decrypt(record)
            changed = frozenset(field for field in changed if not hmac.compare_digest(before[field], trial[field]))
        return FieldChanges(frozenset(new - old), changed, frozenset(old - new))

    def _decrypt(self, record: Record) -> dict[str, bytes]:
        return self._decryptor.open_value(record.name, record.generation, record.write_id, record.sealed)
