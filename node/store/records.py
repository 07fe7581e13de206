"""What the store remembers of a secret, and how much of it there may be.

Records are never changed in place. So a snapshot can be written by another thread, without a lock, while commands go on
being applied.
"""

from __future__ import annotations

import dataclasses
from typing import Any, Final, NamedTuple

from node.store.canary import Canary

OVERHEAD: Final = 64
"""Bytes charged beyond its letters for each field name and each grant: about what one more text costs in memory."""

UNTRIED: Final = "untried"
"""Mark of a version that was put as a canary and went to all pods although none had tried it."""
UNDONE: Final = "undone"
SUPERSEDED: Final = "superseded"
"""Mark of a version that was replaced while it was on trial."""
DELETED: Final = "deleted"
"""Mark of the version that all pods had when the secret was deleted, once a put has recreated it."""
MARKS: Final = ("", UNTRIED, UNDONE, SUPERSEDED, DELETED)


class Access(NamedTuple):
    """Who gets a secret, and when."""

    grants: tuple[str, ...]
    not_before_ms: int | None
    expires_ms: int | None


@dataclasses.dataclass(frozen=True, slots=True)
class Limits:
    """How much one store takes. Every node must use the same: a refusal is part of the replicated result.

    `secrets`: names with a record, deleted ones included, as they take memory until they are purged.
    `stored_bytes`: sealed blobs of all versions, field names and grants together (`Record.weight`).
    `history`: older versions kept beside the current one. `grants`: a secret's, after a grant was added.
    `tombstones`: purged names whose highest version is remembered one by one. `keys`: generations of data keys.
    `sessions`: log positions during which a repeated request id gets its first answer. `session_bytes`: of all these
    answers; only those to batches are long.
    """

    secrets: int = 100_000
    stored_bytes: int = 1 << 30
    history: int = 10
    grants: int = 4096
    tombstones: int = 100_000
    keys: int = 1024
    sessions: int = 20_000
    session_bytes: int = 32 << 20


def _weight(sealed: bytes, fields: tuple[tuple[str, int], ...]) -> int:
    weight = len(sealed)
    for name, _ in fields:
        weight += len(name) + OVERHEAD
    return weight


def _grants_weight(grants: tuple[str, ...]) -> int:
    return sum(map(len, grants)) + OVERHEAD * len(grants)


@dataclasses.dataclass(frozen=True, slots=True)
class Version:
    """The content of one older version. `fields` is (name, size of the value in bytes), sorted by name.

    `mark`: one of MARKS. `access`: the grants and window that it had when a restore replaced it, so that the restore
    can be undone. `weight`: bytes counted against `Limits.stored_bytes`; computed once, since every later put needs
    it."""

    version: int
    created_ms: int
    fields: tuple[tuple[str, int], ...]
    generation: int
    write_id: bytes = dataclasses.field(repr=False)
    sealed: bytes = dataclasses.field(repr=False)
    mark: str = ""
    access: Access | None = None
    weight: int = dataclasses.field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        saved = 0 if self.access is None else _grants_weight(self.access.grants)
        object.__setattr__(self, "weight", _weight(self.sealed, self.fields) + saved)


@dataclasses.dataclass(frozen=True, slots=True)
class Record:
    """One secret. Times in ms since the epoch, as the proposers wrote them.

    `created_ms`: when the name was first put (since the last purge); `updated_ms`: last change of any kind;
    `written_ms`: when the current content became current. `index`: log index of the last change of any kind.
    `generation`: of the data key under which `sealed` is sealed. `history`: older versions, oldest first.
    `canary`: of the current version, or how the last one was undone. `mark`: of the current version.
    `open_grants`: it was created without naming grants, and none were set or revoked since; a restore may add to them.
    `waves`: log index of the last step of a canary, and of the last other change before it. `weight`: bytes counted
    against `Limits.stored_bytes`, history included.
    """

    name: str
    version: int
    created_ms: int
    updated_ms: int
    written_ms: int
    not_before_ms: int | None
    expires_ms: int | None
    grants: tuple[str, ...]
    fields: tuple[tuple[str, int], ...]
    generation: int
    write_id: bytes = dataclasses.field(repr=False)
    sealed: bytes = dataclasses.field(repr=False)
    index: int
    deleted: bool
    history: tuple[Version, ...] = dataclasses.field(repr=False)
    canary: Canary | None = None
    mark: str = ""
    open_grants: bool = False
    waves: tuple[int, int] | None = None
    weight: int = dataclasses.field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        weight = _weight(self.sealed, self.fields)
        if self.grants:
            weight += _grants_weight(self.grants)
        for old in self.history:
            weight += old.weight
        object.__setattr__(self, "weight", weight)

    def content(self) -> Version:
        """The current content in the shape of the history."""
        return Version(
            self.version, self.written_ms, self.fields, self.generation, self.write_id, self.sealed, self.mark
        )

    @property
    def access(self) -> Access:
        return Access(self.grants, self.not_before_ms, self.expires_ms)

    @property
    def edited(self) -> int:
        """Log index of the last change other than a canary's progress."""
        return self.waves[1] if self.waves is not None and self.waves[0] == self.index else self.index

    def find(self, version: int) -> Version | None:
        """An older version, if it is still kept."""
        return next((old for old in self.history if old.version == version), None)

    def back_to(self, old: Version, t: int, index: int, history: tuple[Version, ...]) -> Record:
        """A new version with the content of an older one, for everybody."""
        return dataclasses.replace(
            self,
            version=self.version + 1,
            updated_ms=t,
            written_ms=t,
            fields=old.fields,
            generation=old.generation,
            write_id=old.write_id,
            sealed=old.sealed,
            index=index,
            history=history,
            canary=None,
            mark="",
        )

    @property
    def trying(self) -> Canary | None:
        """The canary, while not everybody gets the current version."""
        return self.canary if self.canary is not None and not self.canary.undone else None

    def canary_view(self) -> dict[str, Any] | None:
        """The canary as JSON. `absent`: the secret was deleted when it began, so pods outside it get nothing."""
        if self.canary is None:
            return None
        before = self.find(self.canary.before)
        return {**self.canary.view(), "absent": before is not None and before.mark == DELETED}

    def former(self) -> Record:
        """While a version is tried: the secret as it is for everybody who is not in the canary. It is deleted if it
        was deleted when the canary began."""
        assert self.canary is not None
        old = self.find(self.canary.before)
        assert old is not None, "it stays in the history"
        return dataclasses.replace(
            self,
            version=old.version,
            written_ms=old.created_ms,
            not_before_ms=self.canary.not_before_ms,
            expires_ms=self.canary.expires_ms,
            fields=old.fields,
            generation=old.generation,
            write_id=old.write_id,
            sealed=old.sealed,
            deleted=self.deleted or old.mark == DELETED,
            history=(),
            canary=None,
            mark=old.mark,
        )
