"""Defines the stored form of a secret and its older versions, and the limits of a store.

During a canary, the newest version is "on trial", and pods outside the canary keep the "settled" version. If the secret
has an applier, applications keep the "released" version until the applier has confirmed a newer one. A "mark" records
how a version ended. A "weight" is the number of bytes that count against `Limits.stored_bytes`.

A "recipe" holds the rotation settings of a version. A field that is marked `since_level(LEVEL)` is stored only from
that storage level (levels.py).

docs/internals/delivery.md#the-views-of-a-record relates `settled`, `released`, `for_applier` and the other views.
"""

import dataclasses
from typing import Annotated, Final, Literal

from msgspec.structs import force_setattr, replace

from raftsafe.model.attributes import KEPT, Attributes
from raftsafe.model.basic import WHY_NOT_KEPT, Count, Grant, Mark, Millis, Name, Positive, since_level
from raftsafe.model.levels import Level
from raftsafe.node.store.applier import Applying
from raftsafe.node.store.authors import Author
from raftsafe.node.store.canary import Canary, Skipped
from raftsafe.node.store.columns import FieldBits, Sealed, Sizes, Stored, WriteId
from raftsafe.node.store.rotation import CLEANUP, NO_RECIPE, Recipe, Rotation, fit_rotation
from raftsafe.node.store.verdict import Verdict, abridged

STRING_OVERHEAD_BYTES: Final = 64
"""Added to the length of each field name and each grant: about what one more string costs in memory."""
MAX_REVOKED: Final = 16
"""Entries in `Record.revoked`; one more closes the grants. They have no weight, because a revoke must always work."""

UNTRIED: Final = "untried"
"""Mark of a version that went to all pods untried, although its write or its secret asked for a canary."""
UNDONE: Final = "undone"
"""Mark of a version whose canary was undone."""
SUPERSEDED: Final = "superseded"
"""Mark of a version that was replaced while it was on trial, or before its applier had confirmed it."""
DELETED: Final = "deleted"
"""Mark of the version that all pods had when the secret was deleted, once a put has recreated it."""


class Access(Stored, frozen=True):
    """The workloads that get a secret, and the attributes that apply to it."""

    grants: tuple[Grant, ...]
    attributes: Attributes


class Kept(Stored, frozen=True):
    """An older version that pods keep while the newest waits for a canary or an applier."""

    version: Positive
    attributes: Attributes
    rotation: Rotation | None
    withdrawn: bool = False
    """`rotate --now` has replaced its generated values, so no later version goes on accepting them."""


@dataclasses.dataclass(frozen=True, slots=True)
class Limits:
    """The capacity of a store. It must be the same on every node, because a refusal is part of the replicated
    result.
    """

    secrets: int = 100_000
    """Names with a record. Deleted secrets count, because they use memory until they are purged."""
    stored_bytes: int = 1 << 30
    """The sum of `Record.weight`: the ciphertext, field names and grants of all versions."""
    history: int = 10
    """Older versions that are kept in addition to the current one."""
    grants: int = 4096
    """Grants of one secret. Checked only when grants are added."""
    tombstones: int = 100_000
    """Purged names whose highest version is remembered individually."""
    keys: int = 1024
    """Generations of data keys."""
    sessions: int = 20_000
    """The number of log entries during which a repeated request ID gets its first result."""
    session_bytes: int = 32 << 20
    """The total size of those remembered results. Only the results of batches are large."""


def _content_weight(sealed: bytes, fields: tuple[tuple[str, int], ...]) -> int:
    """Return the bytes that one version's ciphertext and field names count against the store's limit."""
    weight = len(sealed)
    for name, _ in fields:
        weight += len(name) + STRING_OVERHEAD_BYTES
    return weight


def _grants_weight(grants: tuple[str, ...]) -> int:
    return sum(map(len, grants)) + STRING_OVERHEAD_BYTES * len(grants)


def patterns_weight(settings: Attributes | Recipe) -> int:
    """Return the bytes that the patterns of generated fields count against the store's limit."""
    return sum(
        len(field) + len(pattern) + STRING_OVERHEAD_BYTES for field, pattern in (settings.generate or {}).items()
    )


class Version(Stored, frozen=True):
    """An older version of a secret. Fields without a description have the same meaning as in Record."""

    version: Positive
    created_ms: Millis
    fields: Sizes
    generation: Count
    write_id: WriteId
    sealed: Sealed
    mark: Annotated[Mark, since_level(Level.MARKS)] = ""
    access: Annotated[Access | None, since_level(Level.MARKS)] = None
    """The grants and attributes that it had when a restore replaced it, so that the restore can be undone."""
    recipe: Annotated[Recipe | None, since_level(Level.CHANGE_RULES)] = None
    """None if it is unknown, because the version was replaced below CHANGE_RULES."""
    continued_in: Annotated[Count, since_level(Level.CHANGE_RULES)] = 0
    """The version in which its canary continued, or 0."""
    weight: int = 0
    """Bytes counted against `Limits.stored_bytes`. Always computed, never stored."""
    author: Annotated[Author, since_level(Level.AUTHORS)] = ""
    untouched: Annotated[FieldBits, since_level(Level.AUTHORS)] = 0
    verdict: Annotated[Verdict | None, since_level(Level.PLANS)] = None

    def __post_init__(self) -> None:
        """Compute `weight`, including the saved access and rotation settings."""
        access = self.access
        recipe = self.recipe
        settings_weight = 0 if access is None else _grants_weight(access.grants) + patterns_weight(access.attributes)
        if access is not None and access.attributes.applier:
            settings_weight += len(access.attributes.applier)
        if recipe is not None and recipe is not NO_RECIPE:
            settings_weight += patterns_weight(recipe)
            if recipe.generate is None:  # an empty recipe from a snapshot: share one object to save memory
                force_setattr(self, "recipe", NO_RECIPE)
        force_setattr(self, "weight", _content_weight(self.sealed, self.fields) + settings_weight)


class Record(Stored, frozen=True):
    """One secret with its history. Timestamps come from the nodes that proposed the commands."""

    name: Name
    version: Positive
    created_ms: Millis
    """When the name was first put since its last purge."""
    updated_ms: Millis
    """When the secret last changed in any way."""
    written_ms: Millis
    """When the current content became current."""
    attributes: Attributes
    grants: tuple[Grant, ...]
    fields: Sizes
    generation: Count
    """The generation of the data key that encrypts `sealed`."""
    write_id: WriteId
    sealed: Sealed
    """The encrypted fields."""
    index: Count
    """The log index of the last change of any kind."""
    deleted: bool
    history: tuple[Version, ...]
    """Older versions, oldest first."""
    canary: Annotated[Canary | None, since_level(Level.CANARIES)] = None
    """The canary of the current version, or the last canary if it was undone."""
    mark: Annotated[Mark, since_level(Level.MARKS)] = ""
    """The mark of the current version."""
    open_grants: Annotated[bool, since_level(Level.MARKS)] = False
    """It was created without naming grants, and none were set or revoked since. A restore may add grants."""
    waves: Annotated[tuple[Count, Count] | None, since_level(Level.MARKS)] = None
    """The log index of the last progress of a canary, rotation or applier, and of the last other change before it."""
    rotation: Annotated[Rotation | None, since_level(Level.SECRET_ROTATION)] = None
    """None unless it has generated fields."""
    applying: Annotated[Applying | None, since_level(Level.APPLICATIONS)] = None
    """None unless the applier has yet to confirm the newest version."""
    revoked: Annotated[tuple[Grant, ...], since_level(Level.APPLICATIONS)] = ()
    """While `open_grants`: the workloads that were revoked although they had no grant here. They lose a file that they
    have kept from a lost store, and a restore does not grant them the secret."""
    skipped: Annotated[Skipped, since_level(Level.EVIDENCE)] = ()
    """Below the level PLANS: the workloads that the canary of the current version has not waited for."""
    kept: Annotated[Kept | None, since_level(Level.EVIDENCE)] = None
    """While `awaits_applier`: the released version, if there is one. None if the wait began below EVIDENCE."""
    kept_trial: Annotated[Kept | None, since_level(Level.EVIDENCE)] = None
    """While `awaits_applier`: the version that was on trial when the wait began. Its canary's pods still have it."""
    unconfirmed: Annotated[Literal["", "new", "forced", "recovered"], since_level(Level.EVIDENCE)] = ""
    """Set while the applier has confirmed nothing since it was "new", since a user "forced" a version past it, or since
    the store was "recovered" from one node."""
    weight: int = 0
    """Bytes counted against `Limits.stored_bytes`, history included. Always computed, never stored."""
    author: Annotated[Author, since_level(Level.AUTHORS)] = ""
    """Who wrote the current version."""
    untouched: Annotated[FieldBits, since_level(Level.AUTHORS)] = 0
    """The fields that a patch has copied from the previous version, or a restore into a first version.

    It depends on no value.
    """
    no_canary: Annotated[bool, since_level(Level.ALWAYS_CANARY)] = False
    """The current version is UNTRIED because its writer has skipped the canary that the secret requires."""
    verdict: Annotated[Verdict | None, since_level(Level.PLANS)] = None
    """How the canary of the current version has ended. Read it through verdict_lookup.py, which knows every level."""
    verified: Annotated[bool, since_level(Level.PLANS)] = False
    """A workload of its namespace uses it, and has `verify`. This changes without a new `index`."""
    preserved: Annotated[tuple[Positive, ...], since_level(Level.PLANS)] = ()
    """The versions that the history keeps beyond its limit (preserved.py)."""

    def __post_init__(self) -> None:
        """Compute `weight`."""
        weight = _content_weight(self.sealed, self.fields)
        if self.grants:
            weight += _grants_weight(self.grants)
        if self.rotation is not None:
            weight += patterns_weight(self.attributes)
        for old in self.history:
            weight += old.weight
        force_setattr(self, "weight", weight)

    def content(self, recipe: Recipe | None = None) -> Version:
        """Return the current content as a Version, which is the form that the history uses."""
        written = self.version, self.written_ms, self.fields, self.generation, self.write_id, self.sealed
        # None is for `access`, which is saved only when a restore replaces the version.
        verdict = self.verdict and abridged(self.verdict)
        return Version(*written, self.mark, None, recipe, author=self.author, untouched=self.untouched, verdict=verdict)

    @property
    def recipe(self) -> Recipe:
        """The rotation settings to save with the current version when it moves to the history."""
        return NO_RECIPE if self.rotation is None else Recipe.of(self.attributes, bool(self.rotation.step))

    @property
    def access(self) -> Access:
        return Access(self.grants, self.attributes)

    def requires_canary(self, wall_ms: int, change: Attributes = KEPT) -> bool:
        """Return whether a new version gets a canary unasked, if its write makes this `change` to the attributes.

        A value that has expired serves no pod, so there is nothing to protect.
        """
        is_required = change.over(self.attributes).requires_canary(verified=self.verified)
        return is_required and not self.settled().attributes.has_expired(wall_ms)

    @property
    def provisional(self) -> bool:
        """Whether an apply generated the first values, and only the schedule has replaced them since.

        A restore from a backup may replace such values (docs/internals/delivery.md#provisional-values).
        """
        return self.rotation is not None and self.rotation.provisional

    @property
    def edited(self) -> int:
        """The log index of the last change other than the progress of a canary, rotation or applier."""
        # `waves` is (index of the last progress, index of the last edit before it). It counts only if that progress is
        # the record's last change.
        return self.waves[1] if self.waves is not None and self.waves[0] == self.index else self.index

    def find(self, version: int) -> Version | None:
        """Return an older version, or None if it is not in the history."""
        return next((old for old in self.history if old.version == version), None)

    def reverted_to(self, old: Version, t: int, index: int, history: tuple[Version, ...], author: str = "") -> Record:
        """Return the secret with the content of `old` as a new version for all pods, written at the time `t`."""
        return replace(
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
            skipped=(),
            author=author,
            untouched=0,
            no_canary=False,
            verdict=None,
        )

    @property
    def trying(self) -> Canary | None:
        """The running canary, or None if there is none or it was undone."""
        return self.canary if self.canary is not None and not self.canary.undone else None

    def is_rotation_overdue(self, wall_ms: int) -> bool:
        """Return whether the next step of the rotation is late. It is not behind a canary that a user has paused.

        While an applier waits for room, the next step is the end of the released version's overlap.
        """
        if self.rotation is None or self.deleted or (self.trying is not None and self.trying.pause):
            return False
        kept = self.kept if self.applying is not None and self.applying.cause == "not_notified" else None
        if kept is not None and not kept.withdrawn and kept.rotation is not None and kept.rotation.step:
            return kept.rotation.is_overdue(self.name, kept.attributes, wall_ms)
        return self.rotation.is_overdue(self.name, self.attributes, wall_ms)

    @property
    def last_canary(self) -> Canary | None:
        """The canary that users see. The cleanup after an undo clears `canary`, but is not a user's next write.

        The report of an undo still ends if the cleanup writes two versions, or if the version before the canary leaves
        the history.
        """
        if self.canary is not None or not self._ends_cleanup_after_undo():
            return self.canary
        *earlier, tried, undo = self.history
        settled = [old.version for old in earlier if old.mark not in (UNDONE, SUPERSEDED)]
        if not settled:  # it has left the history
            return None
        return Canary(tried.version, settled[-1], self.attributes, 0, undo.created_ms, undone=True, why=WHY_NOT_KEPT)

    def _ends_cleanup_after_undo(self) -> bool:
        """Return whether the store wrote this version to end the overlap that an undo had begun."""
        if self.rotation is None or self.rotation.step or len(self.history) < 2:
            return False
        tried, undo = self.history[-2:]
        had_cleanup = tried.mark == UNDONE and undo.recipe is not None and undo.recipe.overlapping
        # A user ends a cleanup early by replacing the generated values, turning the overlap off, or restoring.
        keeps_values = self.rotation.rotated_ms < self.written_ms and bool(self.attributes.overlap)
        return had_cleanup and keeps_values and undo.access is None

    def settled(self) -> Record:
        """Return the secret as the pods outside a canary have it."""
        return self if self.trying is None else self.former()

    @property
    def awaits_applier(self) -> bool:
        """Whether applications wait for the applier to confirm the newest version."""
        return self.applying is not None and self.applying.released != self.version

    @property
    def is_applied(self) -> bool:
        """Whether the other system is known to have the values of some version from this store."""
        has_confirmed = self.applying is None or bool(self.applying.confirmed)
        return bool(self.attributes.applier) and has_confirmed and not self.unconfirmed

    @property
    def needs_clearance(self) -> bool:
        """Whether the applier could replace a lost store's values with these (node/rotations/former_values.py)."""
        return self.applying is not None and not self.applying.confirmed and self.settled().provisional

    @property
    def differs_by_pod(self) -> bool:
        """Whether some pods get an older version than the newest."""
        return self.trying is not None or self.awaits_applier

    @property
    def needed_versions(self) -> set[int]:
        """The older versions that pods still get, which must stay in the history."""
        needed = set() if self.trying is None else {self.trying.before}
        if self.applying is not None and self.awaits_applier and self.applying.released:
            needed.add(self.applying.released)
        if self.kept_trial is not None:
            needed.add(self.kept_trial.version)
        return needed

    def newest_valid(self, wall_ms: int) -> Record:
        """Return the newest version, or the settled one if the validity window of the version on trial has not
        begun.
        """
        starts_later = self.trying is not None and self.attributes.starts_after(wall_ms)
        return self.former() if starts_later else self

    def is_valid(self, wall_ms: int) -> bool:
        """Return whether this version exists, is not deleted, and is within its validity window."""
        return bool(self.version) and not self.deleted and self.attributes.is_within_window(wall_ms)

    def for_applier(self, wall_ms: int) -> Record:
        """Return the version that the applier should have now: the next to release, or else what applications have.

        A pod accepts no older version, so the leader writes the latter again if the applier may have had a newer one.
        """
        upcoming = self._next_to_release(wall_ms)
        if upcoming.is_valid(wall_ms) or not self.awaits_applier:
            return upcoming
        if self.kept is None or self.kept.withdrawn:
            return upcoming if self.released().version else self.released()
        in_use = (self.released_trial(), self.released())
        valid = (version for version in in_use if version is not None and version.is_valid(wall_ms))
        return max(valid, key=lambda version: version.version, default=upcoming)

    def _next_to_release(self, wall_ms: int) -> Record:
        """Return the newest version, unless the applier must confirm the settled one before the one on trial."""
        # `trying.before` is the number of the settled version. There is nothing to confirm first if that is deleted,
        # or if it is outside its validity window and applications have no valid version to lose.
        if self.trying is not None and self.applying is not None and self.applying.released < self.trying.before:
            settled = self.former()
            is_needed = not settled.deleted and (settled.is_valid(wall_ms) or self.released().is_valid(wall_ms))
            return settled if is_needed else self.newest_valid(wall_ms)
        return self.newest_valid(wall_ms)

    def released(self) -> Record:
        """Return the secret as applications outside a canary have it. Version 0 means that nothing is released yet."""
        settled = self.settled()
        if self.applying is None or not self.awaits_applier or self.applying.released == settled.version:
            return settled
        old = self.find(self.applying.released)
        if old is None:
            return replace(settled.without_wait(), version=0, history=())
        return self._as_kept(self.kept or _estimate_kept(old, settled.attributes))

    def released_trial(self) -> Record | None:
        """Return the secret as the pods of a canary have it, or None if no pod was given a version on trial."""
        if self.awaits_applier:
            return None if self.kept_trial is None else self._as_kept(self.kept_trial)
        return self if self.trying is not None and self.trying.has_admitted else None

    def former(self) -> Record:
        """Return the secret as the pods outside its canary have it. The secret must have a canary.

        The result is marked as deleted if the secret was deleted when the canary began.
        """
        assert self.canary is not None
        return self._as_kept(Kept(self.canary.before, self.canary.attributes, self.canary.rotation))

    def without_wait(self) -> Record:
        """Return the secret with nothing waiting for its applier."""
        return replace(self, applying=None, kept=None, kept_trial=None)

    def _as_kept(self, kept: Kept) -> Record:
        """Return the secret as the pods have it that keep an older version. Grants and a deletion apply to all pods."""
        old = self.find(kept.version)
        assert old is not None, "it stays in the history"
        return replace(
            self,
            version=old.version,
            written_ms=old.created_ms,
            attributes=kept.attributes,
            fields=old.fields,
            generation=old.generation,
            write_id=old.write_id,
            sealed=old.sealed,
            deleted=self.deleted or old.mark == DELETED,
            history=(),
            canary=None,
            applying=None,
            kept=None,
            kept_trial=None,
            mark=old.mark,
            author=old.author,
            untouched=old.untouched,
            no_canary=False,
            verdict=old.verdict,
            rotation=fit_rotation(kept.rotation, kept.attributes, old.created_ms),
        )


def _estimate_kept(old: Version, attributes: Attributes) -> Kept:
    """Describe the released version of a wait that began below level EVIDENCE, which has saved only its recipe."""
    recipe = old.recipe or Recipe.of(attributes, overlapping=True)
    rotation = Rotation(old.created_ms, CLEANUP, old.created_ms) if recipe.overlapping else None
    return Kept(old.version, recipe.over(attributes), rotation)


def history_after(
    record: Record, level: int, *, trial: Mark = SUPERSEDED, restore: bool = False
) -> tuple[Version, ...]:
    """Return all versions of `record`, oldest first, as the history of the version that replaces it.

    From storage level MARKS, the versions get their marks; a version on trial gets the mark `trial`. If a `restore`
    replaces the secret, the current grants and attributes are saved with the versions.
    """
    history = (*record.history, record.content(record.recipe if level >= Level.CHANGE_RULES else None))
    if level < Level.MARKS or (record.canary is None and not record.deleted and not restore):
        return history
    settled = record.settled()
    marks: dict[int, Mark] = {}
    # A version that a restore withheld from all pods counts as deleted, but keeps its mark.
    if record.deleted and record.mark != SUPERSEDED:
        marks[settled.version] = DELETED
    if record.canary is not None:
        marks[record.canary.version] = UNDONE if record.canary.undone else trial
    saved = {settled.version: settled.access, record.version: record.access} if restore else {}
    return tuple(
        replace(old, mark=marks.get(old.version, old.mark), access=saved.get(old.version, old.access))
        for old in history
    )


def make_room(history: tuple[Version, ...], length: int, spared: int, pinned_version: int = 0) -> tuple[Version, ...]:
    """Shorten the history to `length` at the cost of other versions, if trimming it would drop the version `spared`."""
    surplus = max(len(history) - length, 0)
    if all(old.version != spared for old in history[:surplus]):
        return history
    dropped = [old.version for old in history[:-1] if old.version not in (spared, pinned_version)][:surplus]
    return tuple(old for old in history if old.version not in dropped)


def trim_history(history: tuple[Version, ...], limits: Limits, pinned_version: int = 0) -> tuple[Version, ...]:
    """Drop the oldest versions that exceed the history limit, except the version numbered `pinned_version`."""
    surplus = len(history) - limits.history
    if surplus <= 0:
        return history
    if not pinned_version:
        return history[surplus:]
    return (*(old for old in history[:surplus] if old.version == pinned_version), *history[surplus:])
