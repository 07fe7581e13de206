"""Matches the pods of a canary with the fields that its version changes (model/field_changes.py). Pure.

A release that takes a new field through `envFrom` starts without it. Only if its pods do not become Ready does one get
the field first, and the outcome is `untried` either way. A Job, or a pod without `notify: restart`, gets a new field
only after the canary.
"""

from raftsafe.model.field_changes import UNREAD, FieldChanges, Reading, unread_field
from raftsafe.node.canaries.health import Listing
from raftsafe.node.canaries.updates import is_pending
from raftsafe.node.kube.census import Pod
from raftsafe.node.store.records import Record


class Readers:
    """Decides which pods can prove one version on trial."""

    def __init__(self, record: Record, changes: FieldChanges) -> None:
        self._secret = record.name
        self._written_ms = record.written_ms
        # The store writes the fields for overlap by itself, and most applications have no use for them.
        self._by_user = changes.without(record.attributes.reserved | record.settled().attributes.reserved)
        self._changes = FieldChanges() if self._by_user == FieldChanges() else changes

    def includes(self, pod: Pod | None) -> bool:
        """Return whether a pod reads what the version changes. None is a pod that the API server has not listed."""
        return self._changes.are_tried_by(Reading() if pod is None else pod.reads.of(self._secret))

    def gets_change(self, pod: Pod) -> bool:
        """Return whether a pod gets what the version changes, so that a user's check of it can show something."""
        return self._changes.reach(pod.reads.of(self._secret))

    def waits_for_field(self, pod: Pod) -> bool:
        """Return whether the pod cannot start until it gets the version, because it names a field that is new."""
        return pod.restarts and is_pending(pod) and not self._by_user.added.isdisjoint(pod.reads.of(self._secret).named)

    def may_lack_field(self, pod: Pod) -> bool:
        """Return whether a pod without the version may be unready for want of a field that the version adds.

        One that gets all fields starts without it, so only a pod from after the write is suspected.
        """
        if pod.status is None or pod.status.ready or pod.status.is_disrupted or not self._by_user.added:
            return False
        is_recent = pod.created_ms + 1000 > self._written_ms  # Kubernetes' timestamps have whole seconds
        return self.waits_for_field(pod) or (is_recent and pod.reads.of(self._secret).gets_all)

    def unread(self, listing: Listing) -> dict[str, str]:
        """Return the entries of `Record.skipped` for the written fields that no pod reads."""
        readings = {pod.reads.of(self._secret) for pod in listing.pods}
        if listing.error or not readings:
            readings.add(Reading())
        return {unread_field(self._secret, field): UNREAD for field in self._by_user.unread(readings)}
