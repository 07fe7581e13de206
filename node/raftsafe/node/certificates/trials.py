"""Lets the leader compare the two versions of a canary: for a defective certificate, and for the changed fields.

The write itself undoes a defective canary (node/store/defect_transitions.py). This covers
canaries that were stored below level APPLICATIONS, and those whose validity window was moved.
"""

import contextlib
import hmac
from collections.abc import Iterable

from raftsafe.model.field_changes import FieldChanges
from raftsafe.node.certificates import checks
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store.records import Record


class TrialChecker:
    """Checks the versions on trial, and caches the results while their canaries run."""

    def __init__(self, decryptor: Decryptor) -> None:
        self._decryptor = decryptor
        self._defects: dict[tuple[bytes, int | None], str] = {}  # by write ID and start of the validity window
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

    async def defects(self, records: Iterable[Record]) -> dict[str, str]:
        """Return the reason to undo the canary, by name, for those of `records` that have one."""
        # The cache is rebuilt on each call, which drops the canaries that have ended.
        known = self._defects
        self._defects = {}
        by_name = {}
        for record in records:
            key = record.write_id, record.attributes.start_ms
            try:
                defect = known[key] if key in known else await self._defect(record)
            except NotAuthentic:  # no pod can get it from this node either
                continue
            self._defects[key] = defect
            if defect:
                by_name[record.name] = defect
        return by_name

    async def _defect(self, record: Record) -> str:
        """Return the reason to undo the canary of `record`, or "" if there is none.

        A defect that all pods have already is no reason.
        """
        trial = self._decrypt(record)
        settled = record.settled()
        before = {} if settled.deleted else self._decrypt(settled)
        found = await checks.check(trial, record.updated_ms, before, record.attributes.start_ms)
        return checks.defect(found, trial)

    def _decrypt(self, record: Record) -> dict[str, bytes]:
        return self._decryptor.open_value(record.name, record.generation, record.write_id, record.sealed)
