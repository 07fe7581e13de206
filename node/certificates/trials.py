"""Lets the leader find a defective certificate in a canary before it admits a pod.

From level APPLICATIONS the write itself undoes such a canary (node/store/defect_transitions.py). This covers canaries
that began below that level, or through a node of an older release, and those whose validity window was moved.

The version *on trial* is the one in the canary pods, and the *settled* version is the one that all other pods have. A
*defect* makes the fields unusable, such as a key that does not match its certificate.
"""

from __future__ import annotations

from collections.abc import Iterable

from node.certificates import checks
from node.crypto.decryptor import Decryptor
from node.crypto.primitives import NotAuthentic
from node.store.records import Record


class TrialChecker:
    """Checks the certificates of the versions on trial, and caches the results while their canaries run."""

    def __init__(self, decryptor: Decryptor) -> None:
        self._decryptor = decryptor
        self._defects: dict[tuple[bytes, int | None], str] = {}  # by write ID and start of the validity window

    async def defects(self, records: Iterable[Record]) -> dict[str, str]:
        """Return the reason to undo the canary, by name, for those of `records` that have one."""
        # The cache is rebuilt on each call, which drops the canaries that have ended.
        known, self._defects, by_name = self._defects, {}, {}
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
        trial, settled = self._decrypt(record), record.settled()
        before = {} if settled.deleted else self._decrypt(settled)
        found = await checks.check(trial, record.updated_ms, before, record.attributes.start_ms)
        return checks.defect(found, trial)

    def _decrypt(self, record: Record) -> dict[str, bytes]:
        return self._decryptor.open_value(record.name, record.generation, record.write_id, record.sealed)
