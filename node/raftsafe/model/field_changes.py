"""Decides whether a pod reads anything that a version has changed. Pure, and without values.

Nothing shows which fields an application uses if its pod gets all of them. It is assumed to read those that the secret
already had, and none that the version adds, because a mistyped name looks like any other new field.

A pod names fields with `secretKeyRef`, a volume with `items` or `subPath`, `env: db:FIELD`, or an inline template with
only literal calls such as `secret("db", "FIELD")`. It is then assumed not to read others from its plain files. Removed
fields count as changed only if the version writes no other.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Final

UNREAD: Final = "unread"
"""The reason with which a canary lists a field among the workloads that it has skipped."""


def unread_field(secret: str, field: str) -> str:
    """Return the name under which a canary lists a field that no pod reads."""
    return f"{secret.partition('/')[0]}/field/{field}"


@dataclass(frozen=True)
class Reading:
    """What one pod gets of one secret. The default is for a pod whose spec is unknown."""

    named: frozenset[str] = frozenset()
    """The fields that it refers to by name."""
    gets_all: bool = True


@dataclass(frozen=True)
class FieldChanges:
    """The names of the fields in which a version differs from the one before it."""

    added: frozenset[str] = frozenset()
    changed: frozenset[str] = frozenset()
    removed: frozenset[str] = frozenset()

    @property
    def written(self) -> frozenset[str]:
        return self.added | self.changed

    def without(self, fields: Collection[str]) -> FieldChanges:
        return FieldChanges(*(each.difference(fields) for each in (self.added, self.changed, self.removed)))

    def read_by(self, reading: Reading) -> frozenset[str]:
        """Return the fields among these that a pod reads."""
        assumed = self.changed | self.removed if reading.gets_all else frozenset()
        return assumed | (reading.named & (self.written | self.removed))

    def are_tried_by(self, reading: Reading) -> bool:
        """Return whether a pod says something about the version by being healthy with it.

        Doing without a removed field says nothing about a new value. An unchanged version is tried by every pod.
        """
        at_stake = self.written or self.removed
        return not at_stake or not at_stake.isdisjoint(self.read_by(reading))

    def reach(self, reading: Reading) -> bool:
        """Return whether a pod gets anything that has changed, even if it is not known to read that."""
        return reading.gets_all or self.are_tried_by(reading)

    def unread(self, readings: Iterable[Reading]) -> list[str]:
        """Return the added and changed fields that none of these pods reads."""
        return sorted(self.written.difference(*map(self.read_by, set(readings))))
