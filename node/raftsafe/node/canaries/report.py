"""Builds and merges the store nodes' reports on one canary, which say what each pod's sidecar knows. Pure.

A node may serve 20,000 pods, so a report has only a digest of each, grouped by their facts. It names the put that it is
about, and so stays valid while the plan changes.
"""

import enum
import hashlib
from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

from raftsafe.node.delivery import policy
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import application_health, standing_of
from raftsafe.node.store.records import Record
from raftsafe.sidecar.wire import reasons

MAX_ERRORS: Final = 32
MAX_ERROR_CHARACTERS: Final = 512
"""These keep reports small: there may be dozens of canaries, each with two reports a second."""
_DIGEST_BYTES: Final = 8


class Fact(enum.IntFlag):
    """What a sidecar says. A pod has the facts of all its sidecars. The values are sent between nodes."""

    CONNECTED = 1
    HAS_VALUE = 2
    """Its files have the version on trial."""
    HAS_FILES = 4
    UNCONFIRMED = 8
    """It has not reported the application as healthy with its files."""
    UNWELL = 16
    """The application fails its check, or cannot be notified."""
    UNUSABLE = 32
    """The version on trial does not fit into the pod, or a file cannot be rendered from it."""
    PINNED = 64
    """Its application reads the secret only at startup, and a new pod like it would not get a version on trial."""
    UNUSED = 128
    """It is restarted only for other secrets."""
    CANNOT_START = 256
    """A new pod like it would wait for something that the version on trial does not bring."""
    HELD = 512
    UNMARKED = 1024
    """It has the version on trial, but neither a hold nor the file `.trial` for it."""
    NO_SERVER = 2048
    """It is unwell because nothing listens on the port of its check."""
    LISTENS = 4096
    """Its check is optional, and its application has the port."""


class Sidecar(NamedTuple):
    """What the nodes have reported about one pod."""

    facts: Fact = Fact(0)
    error: str = ""


class Report(NamedTuple):
    put_index: int
    pods: tuple[tuple[int, bytes], ...]
    """Each combination of facts, with the concatenated digests of its pods."""
    errors: tuple[tuple[bytes, str], ...]
    """The errors of the first few pods that have the version on trial."""


def digest(identity: str) -> bytes:
    """Return what stands for a pod in a report. `identity` is its UID or, if its token has none, namespace/name."""
    return hashlib.blake2b(identity.encode(), digest_size=_DIGEST_BYTES).digest()


def describe(record: Record, receipts: Iterable[Receipt], wall_ms: int) -> list[tuple[bytes, Sidecar]]:
    """Return the digest and the facts of each pod that takes part in the canary of `record`."""
    return [
        (digest(receipt.pod_uid or f"{receipt.namespace}/{receipt.pod}"), _sidecar(record, receipt, wall_ms))
        for receipt in receipts
        if _takes_part(record, receipt)
    ]


def _takes_part(record: Record, receipt: Receipt) -> bool:
    if policy.is_applier(record, receipt.namespace, receipt.serviceaccount):
        return False
    # The init container of a classic pod has chosen its version, and its sidecar may not have started yet.
    is_current = receipt.tries_at_startup if receipt.mode == "init" else receipt.connected
    return is_current and policy.is_granted(record.grants, receipt.namespace, receipt.serviceaccount)


def _sidecar(record: Record, receipt: Receipt, wall_ms: int) -> Sidecar:
    name = record.name
    has_value = receipt.placed.get(name) == record.version
    facts = Fact(0)
    if has_value:
        facts |= Fact.HAS_VALUE
    if receipt.index or receipt.placed:
        facts |= Fact.HAS_FILES
    if receipt.mode == "init":
        return Sidecar(facts)

    facts |= Fact.CONNECTED | _limits(record, receipt) | _listening(receipt)
    standing = standing_of(record, receipt, wall_ms, False, record.index)
    if has_value and standing.reason == reasons.RENDER_FAILED:
        return Sidecar(facts | Fact.UNCONFIRMED | Fact.UNUSABLE, standing.detail)
    is_well = standing.well
    if standing.started_on_trial:  # a standing never calls such a pod healthy, because its probes decide too
        is_well, _ = application_health(record, receipt, wall_ms, 0)
    if standing.held:
        facts |= Fact.HELD
    if has_value and receipt.holds and receipt.report is not None and name not in receipt.report.held_for:
        facts |= Fact.UNMARKED
    if not is_well:
        facts |= Fact.UNCONFIRMED
    if is_well is False:
        facts |= Fact.UNWELL
    if is_well is False and reasons.is_absence(standing.unwell):
        facts |= Fact.NO_SERVER
    return Sidecar(facts, standing.unwell if has_value else "")


def _listening(receipt: Receipt) -> Fact:
    return Fact.LISTENS if receipt.report is not None and receipt.report.listens else Fact(0)


def _limits(record: Record, receipt: Receipt) -> Fact:
    """Return what keeps a pod, or the one that would replace it, from trying the version."""
    if not receipt.tries_at_startup:
        return Fact.PINNED if policy.is_pinned(receipt.mode, receipt.pinned, record.name) else Fact(0)
    if not policy.uses_secret(record.name, receipt.want, receipt.named):
        return Fact.UNUSED
    if (report := receipt.report) is None:
        return Fact(0)
    lacks_other_secret = any(name != record.name for name in report.missing)
    cannot_render = bool(report.render) and not _adds_field(record)
    return Fact.CANNOT_START if lacks_other_secret or cannot_render else Fact(0)


def _adds_field(record: Record) -> bool:
    settled = record.settled()
    return settled.deleted or not dict(record.fields).keys() <= dict(settled.fields).keys()


def build(record: Record, pods: Iterable[tuple[bytes, Sidecar]]) -> Report:
    assert record.trying is not None
    by_facts: dict[int, list[bytes]] = {}
    errors = []
    for key, sidecar in pods:
        by_facts.setdefault(sidecar.facts.value, []).append(key)
        if sidecar.error:
            errors.append((key, sidecar.error[:MAX_ERROR_CHARACTERS]))
    groups = tuple((facts, b"".join(keys)) for facts, keys in by_facts.items())
    return Report(record.trying.index, groups, tuple(errors[:MAX_ERRORS]))


def parse(announced: object, record: Record) -> Report | None:
    """Return the report that a node has announced, or None unless it is about the running canary of `record`."""
    assert record.trying is not None
    try:
        report = msgspec.convert(announced, Report, builtin_types=(bytes,))
    except msgspec.ValidationError:
        return None
    return report if report.put_index == record.trying.index else None


def merge(reports: Iterable[Report]) -> dict[bytes, Sidecar]:
    """Return what the reports say about each pod, by its digest."""
    merged: dict[bytes, Sidecar] = {}
    for report in reports:
        for facts, keys in report.pods:
            shared = Sidecar(Fact(facts))
            for start in range(0, len(keys), _DIGEST_BYTES):
                key = keys[start : start + _DIGEST_BYTES]
                known = merged.get(key)
                merged[key] = shared if known is None else known._replace(facts=known.facts | facts)
        for key, error in report.errors:
            merged[key] = merged.get(key, Sidecar())._replace(error=error)
    return merged
