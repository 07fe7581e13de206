"""Matches the pods of a canary with the fields that its version changes (node/model/field_changes.py). Pure."""

from __future__ import annotations

from node.canaries.health import Listing
from node.model.field_changes import UNREAD, FieldChanges, Reading, unread_field
from node.rotations.census import Pod, reading_of
from node.store.records import Record


class Readers:
    """Decides which pods can prove one version on trial."""

    def __init__(self, record: Record, changes: FieldChanges) -> None:
        self._secret = record.name
        # The store writes the fields for overlap by itself, and most applications have no use for them.
        self._by_user = changes.without(record.attributes.reserved | record.settled().attributes.reserved)
        self._changes = FieldChanges() if self._by_user == FieldChanges() else changes

    def includes(self, pod: Pod | None) -> bool:
        """Return whether a pod reads what the version changes. None is a pod that the API server has not listed."""
        return self._changes.are_tried_by(Reading() if pod is None else reading_of(pod, self._secret))

    def unread(self, listing: Listing) -> dict[str, str]:
        """Return the entries of `Record.skipped` for the written fields that no pod reads."""
        readings = {reading_of(pod, self._secret) for pod in listing.pods}
        if listing.error or not readings:
            readings.add(Reading())
        return {unread_field(self._secret, field): UNREAD for field in self._by_user.unread(readings)}
