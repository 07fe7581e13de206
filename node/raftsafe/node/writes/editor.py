"""Builds the commands that edit a stored secret, as node/store/rules.py prescribes.

During a canary, a secret has two versions in use. A caller describes its edit for one version at a time. Only this
module decides which versions get it, so that the fields, attributes and rotation of every new version come from one
older version.

The rules give a running canary a *fate*: it is *continued* if both versions get the edit. No edit is made to the
version on trial alone, because an undo would lose it. With an applier, every version that is built here goes on
accepting the *logins* that pods use (node/store/overlap.py).
"""

import contextlib
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raftsafe.model.attributes import KEPT, Attributes
from raftsafe.model.canaries import Cause
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.base.clock import Clock
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.encryptor import Encryptor
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store import canary_requirement, canary_transitions, commands, overlap
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.records import Limits, Record
from raftsafe.node.store.rotation import Rotation
from raftsafe.node.store.rules import Action, Fate, state_of
from raftsafe.node.store.verdict import Undone
from raftsafe.node.writes.put_builder import PutBuilder

Fields = Mapping[str, bytes]


class Edited(NamedTuple):
    """The contents of a new version, as an edit returns them."""

    fields: Fields
    change: Attributes
    """The change to the attributes of the version that was edited."""
    rotation: Rotation | None

    def __repr__(self) -> str:
        return "<Edited>"  # the fields are plaintext


Edit = Callable[[Record | None], Edited]
"""Takes the version to edit, or None if pods have no version. May raise Rejected."""


class Editor:
    """Builds the puts of one request for one secret. Every method raises Retry while this node has no data key."""

    def __init__(
        self,
        encryptor: Encryptor,
        decryptor: Decryptor,
        clock: Clock,
        origin: commands.Origin,
        name: str,
        grants: tuple[str, ...] | None = None,
        pause: bool = False,
    ) -> None:
        """With `pause`, the canary that the request begins is paused."""
        self._decryptor = decryptor
        self._builder = PutBuilder(encryptor, clock)
        self._origin = origin
        self._name = name
        self._grants = grants
        self._pause = pause
        self._now_ms = commands.time_ms(origin)

    def decrypt(self, version: Record | None) -> Fields:
        """Return the plaintext fields of a version, or no fields for None."""
        if version is None:
            return {}
        return self._decryptor.open_value(self._name, version.generation, version.write_id, version.sealed)

    def command(
        self, record: Record | None, action: Action, edit: Edit, if_version: int | None = None
    ) -> commands.Put | commands.Batch:
        """Return the command for one secret. It is a conflict unless the secret is still as `record` shows it."""
        first, *others = self.puts(record, action, edit)
        current = 0 if record is None or record.deleted else record.version
        first = replace(first, if_version=current if if_version is None else if_version)
        if record is None:
            return first
        if record.trying is None:
            first = canary_requirement.built_from(record, first)
            # The applier's confirmation changes which logins are in use, and makes no new version.
            return replace(first, if_index=record.index) if record.attributes.applier else first
        # A canary can advance or end without a new version, so the batch also requires the log index of the last
        # change.
        return commands.Batch(**self._origin, expect=((record.name, record.index),), changes=(first, *others))

    def puts(self, record: Record | None, action: Action, edit: Edit) -> list[commands.Put]:
        """Return one put, or two that belong in one batch. The caller guards them against other changes.

        The settled version is edited, unless the edit continues a running canary. Raises Rejected.
        """
        as_canary = action in (Action.PUT_CANARY, Action.PATCH_CANARY, Action.APPLY_CANARY)
        if record is None or record.deleted:
            return [self._put(edit(None), canary=as_canary)]
        state = state_of(record)
        fate = state.fate(action)
        if fate is Fate.REFUSED:
            assert state.trial is not None, "the caller words any other refusal"
            raise _behind_canary(record, "this change")

        if action is Action.ROTATE_NOW and overlap.is_outside_window(record, self._now_ms):
            # The applier cannot get the waiting version, so that is discarded, together with any canary behind it.
            released = overlap.replaced_at_once(record)
            return self._for_applier(record, action, [self._put(_complete(edit(released), released), canary=False)])

        def build(version: Record | None, beside: Fields | None = None, *, on_trial: bool = False) -> Edited:
            """Edit a version. One `on_trial` runs beside the stored settled version, any other beside these fields."""
            edited = edit(version)
            beside = beside or {}
            if on_trial:
                beside = self._unreleased_settled(record, edited.change.over((version or record).attributes))
            if action is Action.ROTATE_NOW:
                return _beside_new_login(edited, version or record, beside, self._now_ms)
            return self._with_logins_in_use(record, edited, version or record, beside)

        if state.trial is not None and fate is Fate.CONTINUED:
            puts = self._edit_both(state.settled, state.trial, build)
        else:
            puts = [self._put(build(state.settled, on_trial=as_canary), canary=as_canary)]
        return (
            self._for_applier(record, action, puts)
            if record.attributes.applier or puts[-1].attributes.applier
            else puts
        )

    def undo(self, record: Record, why: str) -> commands.Undo:
        """Return the command that undoes the running canary. It needs no data key unless the secret has an applier."""
        undo = commands.Undo(**self._origin, name=record.name, if_version=record.version, why=why)
        if not record.attributes.applier:
            return undo
        return replace(undo, if_index=record.index, fallback=self._fallback(record))

    def reissue(self, record: Record, rotation: Rotation | None, fields: Fields, refit: bool = False) -> commands.Batch:
        """Return the command that gives the applier and applications `fields`, as a new released version.

        The versions that wait cannot be released as they are. They are written again behind it, with only the logins
        that are still in use. With `refit`, so is the released version, which gets an overlap for them if it has none.
        """
        released = record.released()
        settled = record.settled()
        if refit:
            released = overlap.with_slots_of(released, record.for_applier(self._now_ms))
        first = Edited(fields, released.attributes, rotation)
        if refit or record.kept_trial is not None:
            first = self._with_logins_in_use(record, first, released, {})
        puts = [replace(self._put(first, canary=False), released=True)]

        def again(version: Record, beside: Fields) -> Edited:
            stored = Edited(self.decrypt(version), version.attributes, version.rotation)
            try:
                return self._with_logins_in_use(record, stored, version, beside)
            except Rejected, Retry:  # a pod has turned up with an older login since the version was accepted
                return stored

        if settled.version != released.version:
            puts.append(self._put(again(settled, {}), canary=False, purpose="step"))
        if record.trying is not None:
            beside = self._unreleased_settled(record, record.attributes)
            puts.append(self._put(again(record, beside), canary=True, purpose="continue"))
        return commands.Batch(**self._origin, expect=((record.name, record.index),), changes=tuple(puts))

    def needs_version(self, record: Record, change: Attributes) -> bool:
        """Return whether `change` adds an applier while the version on trial lacks a login that other pods use."""
        if record.trying is None or record.attributes.applier or not change.applier:
            return False
        trial = Edited(self.decrypt(record), change, record.rotation)
        names = record.attributes.patterns
        needed = self._with_logins_in_use(record, trial, record, {})
        has_logins = overlap.logins_of(needed.fields, names) <= overlap.logins_of(trial.fields, names)
        return not has_logins or bool(
            record.attributes.overlap and self._replaced_without_slots(record, [trial.fields])
        )

    def settings_edit(self, change: Attributes) -> Edit:
        """Return the edit that changes only the attributes of the two versions in a canary."""

        def edit(version: Record | None) -> Edited:
            assert version is not None
            applies = change if version.trying else canary_transitions.change_for_settled(version, change)
            return Edited(self.decrypt(version), applies, version.rotation)

        return edit

    def _for_applier(self, record: Record, action: Action, puts: list[commands.Put]) -> list[commands.Put]:
        """Add what the store needs to know about the logins in use, and cannot find out without decrypting."""
        if action is Action.ROTATE_NOW or self._was_withdrawn_unrecorded(record):
            return [replace(put, withdraws=True) for put in puts]
        written = [
            self._decryptor.open_value(self._name, put.generation, put.write_id, put.sealed)
            for put in puts
            if put.attributes.over(record.attributes).overlap
        ]
        if unslotted := self._replaced_without_slots(record, written):
            puts = [*puts[:-1], replace(puts[-1], without_overlap=unslotted)]
        if record.trying is not None and puts[0].canary:
            return [replace(puts[0], fallback=self._fallback(record))]
        return puts

    def _replaced_without_slots(self, record: Record, written: Sequence[Fields]) -> tuple[str, ...]:
        """Return the first few fields that the store does not generate, and whose value in use a new version lacks."""
        replaced = {
            field
            for fields in written
            for version in overlap.versions_in_use(record, self._now_ms)
            for field, value in self.decrypt(version).items()
            if field not in version.attributes.reserved and field not in version.attributes.patterns
            if all(fields.get(field + slot) != value for slot in overlap.SLOTS)
        }
        return tuple(sorted(replaced)[: commands.MAX_NAMED_FIELDS])

    def _fallback(self, record: Record) -> commands.Fallback | None:
        """Return what an undo of the running canary must write, or None if that is the settled content as it is."""
        undone = canary_transitions.undo(record, Undone(Cause.USER), "", self._now_ms, record.index, Limits(), NEWEST)
        if undone.deleted or not undone.attributes.overlap:
            return None
        with contextlib.suppress(Rejected, NotAuthentic):  # an undo must work even if the logins cannot be kept
            settled = Edited(self.decrypt(undone), KEPT, undone.rotation)
            if (edited := self._fit(record, settled, undone, {})) != settled:
                put = self._put(edited, canary=False)
                return commands.Fallback(put.fields, put.generation, put.write_id, put.sealed, put.rotation)
        return None

    def _with_logins_in_use(self, record: Record, edited: Edited, base: Record, beside: Fields) -> Edited:
        """Do `_fit` if the secret has overlap, and has or gets an applier."""
        attributes = edited.change.over(base.attributes)
        has_applier = record.attributes.applier or attributes.applier
        return self._fit(record, edited, base, beside) if has_applier and attributes.overlap else edited

    def _fit(self, record: Record, edited: Edited, base: Record, beside: Fields) -> Edited:
        """Return an edit of `base` with the logins in use in its other slots. Raises Rejected or Retry without room.

        `beside` has the fields of a version that pods outside a canary are going to get, or is empty.
        """
        versions = [] if self._was_withdrawn_unrecorded(record) else overlap.versions_in_use(record, self._now_ms)
        uses = overlap.logins_in_use(record, [(version, self.decrypt(version)) for version in versions], self._now_ms)
        if self.is_reinstated(record):
            uses.append(overlap.Use(self.decrypt(record.released())))
        attributes = edited.change.over(base.attributes)
        if beside and beside == self._unreleased_settled(record, attributes):  # an undo needs room for all its logins
            uses += overlap.uses_of(record.settled(), beside, self._now_ms)
        before, after = (
            overlap.login_in(each, "", attributes.patterns) for each in (self.decrypt(base), edited.fields)
        )
        try:
            fields, rotation = overlap.with_logins_in_use(
                edited.fields,
                attributes,
                edited.rotation,
                [*uses, overlap.Use(beside)],
                self._now_ms,
                is_new=before != after,
            )
        except overlap.SlotsFull:
            raise overlap.slots_full_error(record, self._now_ms) from None
        if rotation is not None and rotation.step and any(each.rotation and each.rotation.forced for each in versions):
            rotation = replace(rotation, forced=True)
        return Edited(fields, edited.change, rotation)

    def is_reinstated(self, record: Record) -> bool:
        """Return whether `rotate --now` has withdrawn the released login, and a later command has brought it back."""
        released = record.released()
        settled = record.settled()
        if record.kept is None or not record.kept.withdrawn or not overlap.is_live(released, self._now_ms):
            return False
        fields = self.decrypt(released)
        names = overlap.replaced_at_once(record).attributes.patterns or fields
        return overlap.login_in(fields, "", names) in overlap.logins_of(self.decrypt(settled), names)

    def _unreleased_settled(self, record: Record, trial: Attributes) -> Fields:
        """Return the fields of the settled version if that may still wait for the applier; otherwise no fields."""
        settled = record.settled()
        return self.decrypt(settled) if record.awaits_applier and _may_run_beside(settled, trial, self._now_ms) else {}

    def _was_withdrawn_unrecorded(self, record: Record) -> bool:
        """Return whether a wait that began below level EVIDENCE is for a version that drops the released login."""
        released = record.released()
        settled = record.settled()
        if record.kept is not None or released.version in (0, settled.version):
            return False
        return overlap.drops_login(released, self.decrypt(released), settled.attributes, self.decrypt(settled))

    def _edit_both(
        self, settled: Record | None, trial: Record, build: Callable[[Record, Fields], Edited]
    ) -> list[commands.Put]:
        """Return the puts that apply an edit to both the settled and the trial version.

        If the results are equal, nothing is left to try, and one put for all pods ends the canary. Otherwise the canary
        continues, and the settled version gets a put only if the edit changes it.
        """
        if settled is None:
            return [self._put(_complete(build(trial, {}), trial), canary=True, purpose="continue")]
        new_settled = _complete(build(settled, {}), settled)
        beside = new_settled.fields if _may_run_beside(settled, trial.attributes, self._now_ms) else {}
        new_trial = _complete(build(trial, beside), trial)
        continued = self._put(new_trial, canary=True, purpose="continue")
        if (new_settled.fields, new_settled.change) == (new_trial.fields, new_trial.change):
            return [self._put(new_settled, canary=False)]
        # The store gives the settled version the applier of the one on trial.
        unchanged = replace(settled.attributes, applier=new_settled.change.applier)
        if (new_settled.fields, new_settled.change) == (self.decrypt(settled), unchanged):
            return [continued]
        return [self._put(new_settled, canary=False), continued]

    def _put(self, edited: Edited, *, canary: bool, purpose: commands.Purpose = "") -> commands.Put:
        """Encrypt an edited version as a put. `purpose` says whether it continues a running canary."""
        put = self._builder.sealed_put(
            self._origin,
            self._name,
            edited.fields,
            grants=self._grants,
            if_version=None,
            attributes=edited.change,
            canary=canary,
            rotation=edited.rotation,
        )
        # A put that only continues a canary leaves its pause as it is.
        pauses = self._pause and canary and purpose != "continue"
        return replace(put, purpose=purpose, pause=pauses)


def build_undo(
    encryptor: Encryptor, decryptor: Decryptor, clock: Clock, origin: commands.Origin, record: Record, why: str
) -> commands.Undo:
    """Do `Editor.undo`, for a caller that has no access to values."""
    return Editor(encryptor, decryptor, clock, origin, record.name).undo(record, why)


def check_settings(record: Record, change: Attributes) -> None:
    """Raise Rejected if a change of attributes alone would be lost with the undo of the running canary."""
    if record.trying is None:
        return
    lasting = canary_transitions.change_for_settled(record.former(), change)
    if lasting.over(record.attributes) != change.over(record.attributes):
        raise _behind_canary(record, "rotation settings that fit only that version")


def _behind_canary(record: Record, what: str) -> Rejected:
    name = record.name
    return Rejected(
        f"version {record.version} of {name} is in a canary, whose undo would discard {what}",
        code="conflict",
        # After a promotion, an emergency would replace the new value, and a SafeSecret could revert to the leaked one.
        hint=f"wait with `safe rollout status {name} --wait`, and write again; to replace a leaked value, do not "
        f"wait, but first run `safe rollout undo {name}`",
    )


def _may_run_beside(settled: Record, trial: Attributes, now_ms: int) -> bool:
    """Return whether pods may get the settled version while others have the one on trial.

    If both have expired at the same time, a patch of the window brings both back.
    """
    returns_with_trial = not settled.deleted and settled.attributes.expires_ms == trial.expires_ms
    return returns_with_trial or overlap.is_live(settled, now_ms)


def _beside_new_login(edited: Edited, base: Record, beside: Fields, now_ms: int) -> Edited:
    """Return what `rotate --now` writes for a canary, with the new login of the pods outside it, if that is another."""
    attributes = edited.change.over(base.attributes)
    if not (beside and attributes.applier):
        return edited
    uses = [overlap.Use(beside)]
    fields, rotation = overlap.with_logins_in_use(edited.fields, attributes, edited.rotation, uses, now_ms, is_new=True)
    return Edited(fields, edited.change, rotation)


def _complete(edited: Edited, version: Record) -> Edited:
    """Spell out all attributes, so that none is inherited from the other version."""
    return edited._replace(change=edited.change.over(version.attributes))
