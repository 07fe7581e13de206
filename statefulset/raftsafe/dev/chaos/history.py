"""Verify that the versions of secrets agree with the writes that were sent and acknowledged. Pure.

A write that got no response may have been applied once, or not at all.
"""

import dataclasses
from collections.abc import Iterable, Mapping


@dataclasses.dataclass(frozen=True)
class Secret:
    """A secret that the run writes."""

    name: str
    """namespace/name."""
    fields: tuple[str, ...]
    grants: tuple[str, ...]
    """Each is namespace/serviceaccount, and either part may be "*"."""


@dataclasses.dataclass(frozen=True)
class Ack:
    """An acknowledged write."""

    secret: str
    number: int
    """Counts the writes that were sent for this secret, from 1."""
    version: int
    begin: float
    """When the write was sent, in seconds on the wall clock."""
    at: float
    """When it was acknowledged."""


def version_errors(acks: Iterable[Ack]) -> list[str]:
    """Describe each acknowledgement whose version is impossible. `acks` must be in time order.

    A version must increase, must be at least the number of acknowledged writes, and at most the number of writes sent.
    """
    errors = []
    last_version = dict[str, int]()
    acknowledged = dict[str, int]()
    for ack in acks:
        acknowledged[ack.secret] = acknowledged.get(ack.secret, 0) + 1
        if not acknowledged[ack.secret] <= ack.version <= ack.number or ack.version <= last_version.get(ack.secret, 0):
            errors.append(
                f"{ack.secret}: write {ack.number} became version {ack.version} after {last_version.get(ack.secret, 0)}"
            )
        last_version[ack.secret] = ack.version
    return errors


def final_version_errors(acks: Iterable[Ack], tried: Mapping[str, int], final: Mapping[str, int]) -> list[str]:
    """Describe each secret whose final version shows a write that was lost or applied twice.

    `tried` has the number of writes sent for each secret. `final` has the versions in the store, without missing
    secrets.
    """
    errors: list[str] = []
    newest: dict[str, int] = {}
    acknowledged: dict[str, int] = {}
    for ack in acks:
        newest[ack.secret] = max(newest.get(ack.secret, 0), ack.version)
        acknowledged[ack.secret] = acknowledged.get(ack.secret, 0) + 1
    for secret, version in newest.items():
        stored = final.get(secret, 0)
        if stored < version:
            errors.append(f"{secret}: version {version} was acknowledged, but the store has {stored or 'nothing'}")
        elif not acknowledged[secret] <= stored <= tried[secret]:
            errors.append(
                f"{secret}: version {stored} after {acknowledged[secret]} acknowledged of {tried[secret]} writes"
            )
    return errors
