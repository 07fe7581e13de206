"""Builds a store node's report on one rotation step: which of its pods use the version, and why others do not. Pure.

A pod that does not use the version yet "holds up" the step.

A step is one version in the rotation of a generated secret. A standing is the status of that secret in one pod. A
pinned pod reads the secret only at startup, and `in_use` is the version that it started with.
"""

import hashlib
from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

from raftsafe.model.api.answers import Standing
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import concerns, standing_of
from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import NEXT
from raftsafe.sidecar.wire import names, reasons

DIGEST_BYTES: Final = 8
"""The size of the hash that stands for a pod in a report. A node may serve 20,000 pods."""
MAX_LAGGING_PODS: Final = 64
"""How many of the pods that hold up a step a report names."""
OUTSIDE_WINDOW: Final = frozenset({reasons.EXPIRED, reasons.NOT_YET_VALID})
"""The reasons why a granted pod does not get the secret at this time."""
NO_ROOM: Final = "no_room"
"""The reason of an applier that waits for room (crowded.py). Only reports have it: it is stored as "not_notified"."""


class StepReport(NamedTuple):
    """One node's report. It is announced as an array, so the order of the fields must not change."""

    version: int
    confirmed: bytes
    """The concatenated digests of the pods that use `version`, or do not get the secret."""
    lagging: tuple[tuple[str, str], ...]
    """The first of the `lagging_count` other pods, as (namespace/name, reason)."""
    lagging_count: int

    def digests(self) -> set[bytes]:
        """Split `confirmed` into the digests of its pods."""
        return {
            self.confirmed[offset : offset + DIGEST_BYTES] for offset in range(0, len(self.confirmed), DIGEST_BYTES)
        }


def pod_digest(namespace: str, serviceaccount: str, pod: str, pinned: bool = False) -> bytes:
    """Return the hash that stands for a pod in a report.

    A `pinned` pod, whose sidecar reports which version the application started with, has a different hash."""
    suffix = "/" if pinned else ""
    return hashlib.blake2b(f"{namespace}/{serviceaccount}/{pod}{suffix}".encode(), digest_size=DIGEST_BYTES).digest()


def parse_report(announced: object) -> StepReport | None:
    """Return the report in a node's announcement, or None if it is not one. Fields that a later release adds are
    ignored.
    """
    try:
        return msgspec.convert(
            announced[: len(StepReport._fields)] if isinstance(announced, list | tuple) else None, StepReport
        )
    except msgspec.ValidationError:
        return None


def _holdup_while_withheld(standing: Standing, version: int) -> str | None:
    """Return why a granted pod that does not get the secret now holds up the step to `version`, or None.

    The secret can return at any time, and the pod then meets peers that have `version`. So it must not still use an
    older one, as an application does that read the secret at startup."""
    started_without = standing.in_use == 0
    if standing.pinned and not started_without and (standing.in_use or 0) < version:
        return "needs_restart"
    has_older_files = standing.version is not None and standing.version < version
    return "behind" if has_older_files and standing.reason in OUTSIDE_WINDOW else None


def _missing_proof(standing: Standing, receipt: Receipt) -> str | None:
    """Return why an applier's pod cannot have applied the version. Unlike an application, it is never excused."""
    if standing.reason or not receipt.at_ms:
        return "behind"
    # A sidecar that is too old to run `verify` reports no index.
    return "not_notified" if receipt.report is None or receipt.report.told is None else None


class Tally:
    """Builds the reports on one version. In each pass, call `add` with all receipts, and then `take`."""

    def __init__(self, version: int) -> None:
        self.version = version
        self._received_at: dict[object, int] = {}
        """By sidecar connection: the log index at which its files were first seen with the version."""
        self._previously_received_at: dict[object, int] = {}
        """`_received_at` of the previous pass. Only streams that are still connected are carried over."""
        self._holdups: dict[tuple[str, str, str], str | None] = {}
        """By (namespace, service account, pod): why it holds up the step, or None."""
        self._pinned: set[tuple[str, str, str]] = set()
        """The pods whose sidecar has said that the application reads the secret only at startup."""

    def add(self, record: Record, receipts: Iterable[Receipt], wall_ms: int) -> None:
        """Note for each pod that the secret concerns whether it holds up the step."""
        for receipt in receipts:
            if concerns(record, receipt):  # a pod with several sidecars counts as the one that lags
                self._holdups[receipt.key] = self._holdup(record, receipt, wall_ms) or self._holdups.get(receipt.key)
                if names.is_pinned(receipt.pinned, record.name):
                    self._pinned.add(receipt.key)

    def take(self) -> StepReport:
        """Return the report on the receipts added in this pass, and start the next pass."""
        pods = sorted(self._holdups.items())
        self._holdups = {}
        self._previously_received_at = self._received_at
        self._received_at = {}
        lagging = [(f"{namespace}/{pod}", reason) for (namespace, _, pod), reason in pods if reason]
        lagging.sort(key=lambda holdup: holdup[1] != NO_ROOM)  # so that it is among those that are named
        confirmed = b"".join(pod_digest(*key, pinned=key in self._pinned) for key, reason in pods if not reason)
        return StepReport(self.version, confirmed, tuple(lagging[:MAX_LAGGING_PODS]), len(lagging))

    def _holdup(self, record: Record, receipt: Receipt, wall_ms: int) -> str | None:
        """Return why a pod holds up the step (NO_ROOM, or one of raftsafe.model.api.answers.HOLDUPS), or None."""
        standing = standing_of(record, receipt, wall_ms, False, record.index)
        is_applier = policy.is_applier(record, receipt.namespace, receipt.serviceaccount)
        if is_applier and record.applying is not None and (missing := _missing_proof(standing, receipt)):
            return missing
        # A pod that does not get the secret cannot hold up its rotation.
        if standing.reason == reasons.NOT_GRANTED:
            return None
        if standing.reason in OUTSIDE_WINDOW:
            return _holdup_while_withheld(standing, record.version)
        # Its files lack the version, or its sidecar has sent no receipt since it connected.
        if standing.reason or not receipt.at_ms:
            return "behind"
        if standing.pinned and (standing.in_use or 0) < record.version:
            return "needs_restart"
        # The application started with the version, which is enough. An applier must also be healthy with it.
        if standing.pinned and not is_applier:
            return None
        if is_applier and receipt.report is not None and reasons.is_wait_for_room(receipt.report.unwell):
            # No pod uses a staged login, and the step that makes it current waits for the applier.
            is_staged = record.applying is None and record.rotation is not None and record.rotation.step == NEXT
            return None if is_staged else NO_ROOM
        return self._application_holdup(receipt, is_healthy=standing.well)

    def _application_holdup(self, receipt: Receipt, is_healthy: bool | None) -> str | None:
        """Return why the application of a pod whose files have the version is not known to use it, or None.

        The application must have been notified of the index at which the version was first seen in its files. The
        latest index would not do: other secrets may change so often that it never catches up."""
        stream = (receipt.key, receipt.since_ms)
        report = receipt.report
        received_at = max(self._received_at.get(stream, 0), self._previously_received_at.get(stream, receipt.index))
        self._received_at[stream] = received_at
        # `report.told` is the log index of the last change that the application was notified of.
        if is_healthy is None or (report is not None and report.told is not None and report.told < received_at):
            return "not_notified"
        if is_healthy:
            return None
        return "not_notified" if report is not None and report.notify else "unhealthy"
