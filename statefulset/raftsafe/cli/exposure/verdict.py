"""Decides whether the values of an exposed version are still in use.

Version numbers cannot decide that: a rollback, an undone canary, a restore, a patch, or a put of the same value each
give an old value a new number. If the user may read values, the store compares the versions that it keeps. Otherwise
the current version is traced back through the audit log, and whatever cannot be traced is `unknown`.

A *kept* version is one that the store still has in the secret's history, which lists the newest first. During a canary,
the other pods keep the version `before` it. A *lost store* is one that was replaced by a restored or a new one, which
may reuse its version numbers.
"""

import enum
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from msgspec import UNSET

from raftsafe.cli.exposure.ledger import UNKNOWN_VERSION, Exposure, Write
from raftsafe.model.api.answers import History, Version
from raftsafe.model.basic import MAX_INT


class State(enum.StrEnum):
    """Whether an exposed value is still in use, from the most urgent state to the least."""

    CURRENT = "current"
    """The store still delivers the value."""
    UNKNOWN = "unknown"
    """The store may still deliver it."""
    UNCHECKED = "unchecked"
    """The store could not be asked."""
    DELETED = "deleted"
    """The secret is deleted, or is not in this store."""
    OVERWRITTEN = "overwritten"
    """Every field was written later, but the values could not be compared."""
    REPLACED = "replaced"
    """The store compared the values, and delivers different ones."""


MOST_URGENT_FIRST: Final = tuple(State)
MAX_TRACE_STEPS: Final = 1000
"""The most writes that are traced back from a current version."""

WriteOf = Callable[[int, int | None, int], Write | None]
"""Ledger.write_of, for one secret."""


class Verdict(NamedTuple):
    """The state of an exposed version."""

    state: State
    fields: tuple[str, ...] = ()
    """The fields whose exposed values are still delivered."""


class _Source(NamedTuple):
    """A version whose values are still delivered in `fields` of the current version."""

    version: int
    written_ms: int | None
    fields: frozenset[str]
    may_be_renamed: bool = False
    """Whether a rollback happened since, which can move a generated value to another field."""


class ExposureClassifier:
    """Classifies the exposures of one secret. `ignored` names the fields that are not secret."""

    def __init__(self, history: History, write_of: WriteOf, ignored: frozenset[str]) -> None:
        self._history = history
        self._write_of = write_of
        self._ignored = ignored
        self._kept = {version.version: version for version in history.versions}
        """The kept versions by number."""
        self._live = [history.versions[0]]
        """The versions that pods receive now: the newest, and during a canary the one before it."""
        if (canary := history.canary) is not None and canary.state != "undone" and canary.before in self._kept:
            self._live.append(self._kept[canary.before])
        self._compared = [
            _Source(version.version, version.created_ms, _still_current_fields(version)) for version in history.versions
        ]
        """The kept versions, each with the fields that the store found equal to current values."""
        self._fully_traced = True
        """Whether every delivered field could be traced with certainty to the write that set it."""
        self._sources = [source for version in self._live for source in self._trace(version)]
        """The versions from which the delivered fields come, according to the logs."""

    def verdict(self, exposure: Exposure) -> Verdict:
        """Return the state of an exposure. For a deleted secret, current and unknown become deleted."""
        verdict = self._classify(exposure)
        return (
            Verdict(State.DELETED, verdict.fields)
            if self._history.deleted and verdict.state in (State.CURRENT, State.UNKNOWN)
            else verdict
        )

    def _classify(self, exposure: Exposure) -> Verdict:
        """Use the store's comparison if it has exactly this version, and otherwise every source that may match."""
        exact = self._kept.get(exposure.version)
        if exact is not None and exact.created_ms == exposure.written_ms and exact.still_current is not UNSET:
            # After a restore, the two versions of a canary have the same write time and new numbers. The holder may
            # have had either, so use the fields of both.
            same_time = (version for version in self._history.versions if version.created_ms == exposure.written_ms)
            fields = self._exposed_fields(exposure, frozenset().union(*map(_still_current_fields, same_time)))
            return Verdict(State.CURRENT if fields else State.REPLACED, fields)
        # `kept` comes from the store's comparison of values, and `traced` from following the writes in the audit log.
        kept = [source for source in self._compared if _may_be_same_version(exposure, source)]
        traced = [source for source in self._sources if _may_be_same_version(exposure, source)]
        if fields := self._exposed_fields(exposure, frozenset().union(*(source.fields for source in kept + traced))):
            return Verdict(State.CURRENT, fields)
        return Verdict(State.OVERWRITTEN if self._is_overwritten(exposure, kept, traced) else State.UNKNOWN)

    def _exposed_fields(self, exposure: Exposure, fields: frozenset[str]) -> tuple[str, ...]:
        """Return those of the fields that the holder had and that are secret."""
        return tuple(sorted((fields if exposure.fields is None else fields & exposure.fields) - self._ignored))

    def _is_overwritten(self, exposure: Exposure, kept: list[_Source], traced: list[_Source]) -> bool:
        """Return whether every field that is delivered now was written after the holder's version.

        `kept` are the kept versions that may be the holder's, and `traced` are those of `_sources` that may be.
        """
        has_secret_field = exposure.fields is None or bool(exposure.fields - self._ignored)
        if not self._fully_traced or (has_secret_field and any(source.may_be_renamed for source in traced)):
            return False
        # Without a write time, the holder's version number may be from a lost store. It then identifies a kept version
        # only if that was written before the holder last had it.
        is_kept = any(
            exposure.written_ms is not None or (source.written_ms or 0) <= exposure.last_ms for source in kept
        )
        # If the holder's version is not kept, a value that is unchanged since the oldest kept version may be the
        # holder's: after a purge or in a new store, the same value can be applied again from Git.
        return is_kept or not self._exposed_fields(exposure, _still_current_fields(self._history.versions[-1]))

    def _trace(self, live: Version) -> Iterator[_Source]:
        """Yield the versions that a live version's fields come from, back to the writes that set them.

        If the trail breaks off or is uncertain, `_fully_traced` is cleared.
        """
        version = live.version
        before_ms = MAX_INT
        may_be_renamed = False
        fields = frozenset(field.name for field in live.fields) - self._ignored
        for _ in range(MAX_TRACE_STEPS):
            written_ms = kept.created_ms if (kept := self._kept.get(version)) is not None else None
            write = self._write_of(version, written_ms, before_ms)
            yield _Source(version, written_ms or (write.written_ms if write else None), fields, may_be_renamed)
            base = self._base(version, fields, write)
            if base is None:
                break
            version, fields = base
            if write is not None:
                before_ms = write.at_ms
                may_be_renamed = may_be_renamed or write.kind == "rollback"
                if write.kind == "patch" and not fields:  # it set every field, so its base does not matter
                    # A later rollback may still have moved an older value into these fields.
                    self._fully_traced &= not may_be_renamed
                else:
                    self._fully_traced &= bool(write.is_certain)
            if not fields:
                return
        self._fully_traced = False

    def _base(self, version: int, fields: frozenset[str], write: Write | None) -> tuple[int, frozenset[str]] | None:
        """Return the version that this one was made from, and which of the fields it took from there.

        Returns None if the logs do not say. The line of a restore, for example, names no source version.
        """
        canary = self._history.canary
        # Undoing a canary creates the next version, with the values from before the canary.
        if canary is not None and canary.state == "undone" and version == canary.version + 1:
            return canary.before, fields
        if write is None:
            return None
        if write.kind == "rollback" and write.source and write.source < version:
            return write.source, fields
        if write.kind == "patch" and write.fields is not None:
            return version - 1, fields - set(write.fields.split(","))
        # A put sets every field, so it takes none from the version before it.
        return (version - 1, frozenset()) if write.kind == "put" else None


def _still_current_fields(version: Version) -> frozenset[str]:
    """Return the fields of a version that the store found to be still current, or none if it did not compare."""
    return frozenset(() if version.still_current is UNSET else version.still_current)


def _may_be_same_version(exposure: Exposure, source: _Source) -> bool:
    """Return whether an exposure may be of the source's version.

    The write time is preferred to the number, because a restore keeps the time and changes the number.
    """
    if exposure.written_ms is not None and source.written_ms is not None:
        return exposure.written_ms == source.written_ms or _is_retry(exposure, source)
    if exposure.version == UNKNOWN_VERSION:
        return (source.written_ms or 0) <= exposure.last_ms
    return exposure.version == source.version


def _is_retry(exposure: Exposure, source: _Source) -> bool:
    """Return whether the exposure may be a retried write of the source's version.

    A retry gets the version of its first attempt, but its audit line has the time of the retry.
    """
    return "wrote" in exposure.how and exposure.version == source.version
