"""Finds the values that pods still use although they have the newest version, because it left them unchanged. Pure.

Only a user who may read a secret can compare its versions. For any other, a field of the same size is *perhaps* kept.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace

from raftsafe.client.advice.near_misses import near_miss
from raftsafe.client.advice.unread_fields import MAX_FIELDS_SHOWN, changes_by_size, sizes_of
from raftsafe.model.api.answers import History, Version
from raftsafe.model.field_changes import FieldChanges, Reading
from raftsafe.sidecar.wire.names import OVERLAP_SUFFIXES
from raftsafe.terminal import output


@dataclass(frozen=True)
class KeptValues:
    """What the last change of a secret has left in use."""

    version: int
    kept: tuple[str, ...]
    """The fields that pods read, and whose values have not changed."""
    is_certain: bool
    replaced: tuple[str, ...]
    """The fields whose earlier values are known to be gone."""
    mistake: str
    """Why the change seems to have missed its field, or ""."""

    def describe_use(self) -> str:
        verb = "still use" if self.is_certain else "may still use"
        return f"pods {verb} the value that {_few(self.kept)} had before version {self.version}"

    def describe_revocable(self) -> str:
        """Name the values that can be revoked, or return "" if there are none."""
        if not self.is_certain:
            return "the values that it has replaced"
        return f"any other value of {_few(self.replaced)}" if self.replaced else ""


def needs_comparison(history: History) -> bool:
    """Return whether the secret has had several fields, and one of them may have kept its value."""
    newest = history.versions[0]
    older = _released_before(history)
    fields = {field.name for version in (newest, *older) for field in version.fields}
    return len(fields) > 1 and bool(older) and not set(newest.fields).isdisjoint(older[0].fields)


def kept_values(history: History, readings: Collection[Reading]) -> KeptValues | None:
    """Return what the last change has left in use, or None if it has replaced all that pods read."""
    newest = history.versions[0]
    before = next((old for old in _released_before(history) if not _is_same(old, newest)), None)
    if before is None or not needs_comparison(history):
        return None
    old = sizes_of(before.fields)
    new = sizes_of(newest.fields)
    # With overlap, the store itself ends the use of a value, and keeps it under another name until then.
    companions = {field + suffix for field in old | new for suffix in OVERLAP_SUFFIXES} & (old | new).keys()
    rotating = {field.rpartition(".")[0] for field in companions}
    changes = changes_by_size(old, new)
    if is_certain := isinstance(before.still_current, tuple):
        changes = replace(changes, changed=frozenset(old.keys() & new.keys()).difference(_still_current(before)))
    changes = changes.without(companions)
    unchanged = old.keys() - changes.changed - changes.removed - companions
    kept = sorted(field for field in unchanged - rotating if _is_read(field, readings))
    if not kept:
        return None
    replaced = sorted((changes.changed | changes.removed | (rotating & old.keys())).difference(_still_current(before)))
    return KeptValues(newest.version, tuple(kept), is_certain, tuple(replaced), _mistake(changes, kept, readings))


def _released_before(history: History) -> list[Version]:
    return [old for old in history.versions[1:] if old.mark not in ("undone", "superseded")]


def _still_current(version: Version) -> tuple[str, ...]:
    return version.still_current if isinstance(version.still_current, tuple) else ()


def _is_same(old: Version, newest: Version) -> bool:
    return set(old.fields) == set(newest.fields) and len(_still_current(old)) == len(old.fields)


def _is_read(field: str, readings: Iterable[Reading]) -> bool:
    return any(reading.gets_all or field in reading.named for reading in readings)


def _mistake(changes: FieldChanges, kept: Collection[str], readings: Collection[Reading]) -> str:
    unread = changes.unread(readings)
    for field in unread:
        if meant := near_miss(field, kept):
            return f"{field} is untried, because no pod is known to read it; did you mean {meant}?"
    if unread and len(unread) == len(changes.written):
        return f"no pod is known to read {_few(unread)}, so that change is untried"
    return ""


def _few(fields: Collection[str]) -> str:
    return output.few(list(fields), MAX_FIELDS_SHOWN)
