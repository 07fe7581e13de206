"""Builds the log commands for the steps of a restore (node/backup/plan.py), with values encrypted for this store.

`saved` is a secret in the backup, and `existing` is the secret of that name in the store. A secret is *recreated* if it
was created again, usually from Git, in a store that replaces a lost one.
"""

import contextlib
import functools
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftsafe.model import patterns
from raftsafe.model.attributes import NONE, Attributes
from raftsafe.model.errors import Rejected
from raftsafe.node.api import context, repeats
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.api.values import comparer, decrypt_version
from raftsafe.node.backup import rotation
from raftsafe.node.backup.entry import BackupEntry, settled_version
from raftsafe.node.backup.plan import RestoreStep, has_released_nothing
from raftsafe.node.backup.reader import BackupReader, Decrypted
from raftsafe.node.store import authors, commands, overlap
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.commands import Origin
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.records import Access, Record
from raftsafe.node.writes.generated import fields as generated

Change = commands.Batch | commands.Delete

NOT_RESCHEDULED: Final = (
    "the version that waited for the applier is only in the history and does not wait again; write it again if you "
    "need it"
)
RELEASED_IS_NOT_APPLIED: Final = (
    "the applier gets only the version that waits: if the other system no longer has the released one, logins fail "
    "until it confirms; if it rejects that version, run `safe rollback`"
)


class _SettledPuts(NamedTuple):
    """The puts that restore a settled version, in the order in which they are written."""

    earlier: tuple[commands.Put, ...]
    held_back: tuple[commands.Put, ...]
    newest: tuple[commands.Put, ...]
    notes: tuple[str, ...]


def new_origin(api: AdminApi) -> Origin:
    """Return a new request ID, the time and the caller, for one command."""
    subject = context.current().subject
    assert subject is not None
    return commands.new_origin(api.services.clock, authors.actor_of(subject))


class RestoreCommands:
    def __init__(self, api: AdminApi, reader: BackupReader) -> None:
        self._api = api
        self._reader = reader
        self._store = api.services.store
        self.decrypted: Decrypted = {}
        """The values that the verification of the current records has decrypted, and that no command has used yet."""

    def build(
        self, step: RestoreStep, saved: BackupEntry | None, existing: Record | None
    ) -> tuple[Change, tuple[str, ...]]:
        """Return the command for `step`, and notes for the user.

        The command applies only to the state that `step` was planned from. Raises Rejected if the secret fits in no
        command.
        """
        origin = new_origin(self._api)
        if step.after is None or saved is None:
            # The step removes the secret.
            assert existing is not None
            return commands.Delete(**origin, name=step.name, if_version=existing.version), _describe_applier(
                step, existing
            )
        if step.action != "regranted":
            origin["t"] = (saved.settled or saved.saved).written_ms  # the value keeps its age
        expect = ((step.name, 0 if existing is None else existing.index),)
        # An exempt batch is not subject to the namespace's quota.
        batch = functools.partial(commands.Batch, **origin, expect=expect, exempt=True)
        if step.action == "regranted":
            return batch(changes=_regrant_commands(step, origin)), _describe_applier(step, existing)
        notes = rotation.describe_cancelled(existing)
        released: tuple[commands.Put, ...] = ()
        trial: tuple[commands.Put, ...] = ()
        settled: tuple[commands.Put, ...] = ()
        if saved.settled is not None:
            released, trial, settled, settled_notes = self._build_settled(origin, step, saved, existing)
            notes += _describe_applier(step, existing) + settled_notes
            notes += _describe_lost_mark(step.name, existing, step.after.attributes)
        if saved.trial is not None:
            trial += (self._build_held_back_put(origin, saved.trial, () if settled else step.after.grants),)
        if keeps := self._way_back(existing, settled):
            released, trial, settled = (_keeping(puts, keeps) for puts in (released, trial, settled))
        if (released or trial) and (command := _first_that_fits(batch, released + trial + settled, released + settled)):
            return command, notes
        if released:
            notes += ("the version that waited for the applier is too large to restore as well; write it again",)
        return batch(changes=released or settled), notes

    def _way_back(self, existing: Record | None, settled: Sequence[commands.Put]) -> int:
        """Return the version with the last different value if the restore repeats the settled one, and otherwise 0."""
        if existing is None or not settled:
            return 0
        return repeats.keeping_way_back(existing, settled[-1], comparer(self._api, existing.name)).keeps

    def _build_settled(
        self, origin: Origin, step: RestoreStep, saved: BackupEntry, existing: Record | None
    ) -> _SettledPuts:
        """Return the puts for the backup's settled version, and for the released one if that is another.

        Applications get the backup's released version without waiting for the applier, and a version that was waiting
        in the backup waits again. If the secret already has a released version, the backup's must wait instead. Only
        one version can wait, so the backup's waiting version then goes to the history, unless `rotate --now` wrote it:
        that one waits, because it replaces leaked values.
        """
        assert saved.settled is not None and step.after is not None
        content = self._content_to_restore(saved.settled, existing if step.generated_only else None)
        put, notes = self._build_settled_put(origin, saved.settled, content, step.after)
        if not step.after.attributes.applier:
            return _SettledPuts((), (), (put,), notes)
        if saved.released is None:
            return _SettledPuts((), (), (put,), notes)
        # If applications have no version from this store, they get one at once. Anything else waits for the applier.
        at_once = step.at_once
        recreated = existing if step.generated_only else None
        had, access = self._what_applications_had(saved, recreated, content, put)
        notes += _describe_declared(recreated, at_once, self._open(saved.released), had, content)
        is_same = (had.fields, access.attributes) == (content.fields, put.attributes)
        if saved.released is saved.settled and (is_same or not at_once):
            return _SettledPuts((), (), (replace(put, released=at_once),), notes)
        if not at_once and self._is_within_window(put) and self._has_values(existing, content.fields):
            return _SettledPuts((), (), (put,), notes)
        first, _ = self._build_settled_put(origin, saved.released, had, access)
        if not at_once and not (saved.is_released_withdrawn and self._is_within_window(put)):
            # Only one version can wait, and the applier may reject this one.
            held_back = self._build_held_back_put(origin, saved.settled, ())
            return _SettledPuts((), (held_back,), (first,), (NOT_RESCHEDULED,))
        withdraws = self._withdraws(saved, recreated, had, content, put)
        notes += (RELEASED_IS_NOT_APPLIED,) if at_once and not withdraws and not is_same else ()
        return _SettledPuts((replace(first, released=at_once),), (), (replace(put, withdraws=withdraws),), notes)

    def _has_values(self, existing: Record | None, fields: Mapping[str, bytes]) -> bool:
        """Return whether the store's settled version has these values, apart from `.previous` and `.next`."""
        if existing is None or (settled := settled_version(existing)) is None:
            return False
        stored = decrypt_version(self._api, settled.name, settled.content())
        return overlap.is_same_without_overlap(stored, fields, settled.attributes)

    def _what_applications_had(
        self, saved: BackupEntry, recreated: Record | None, content: generated.Content, put: commands.Put
    ) -> tuple[generated.Content, Access]:
        """Return the version that applications are taken to have had. `put` has the newest `content`.

        That is the backup's released version, with the changes that Git has had since the backup. Those are left out if
        they include a change that was still in progress, because nothing shows that the applier ever accepted that.
        """
        released = saved.released
        assert released is not None
        grants = put.grants or ()
        fields = self._open(released)
        # Applications cannot have had a recreated version that is not valid yet, or whose values a user has replaced.
        starts_later = put.attributes.starts_after(self._api.services.clock.wall_ms())
        is_new = recreated is not None and (starts_later or _has_own_values(recreated))
        pending = [self._open(each) for each in (saved.settled, saved.trial) if each and each is not released]
        changing = {name for each in pending for name in _given_differences(fields, each, put.attributes)}
        if is_new or content.fields in pending or changing & _given_differences(fields, content.fields, put.attributes):
            attributes = replace(released.attributes, applier=put.attributes.applier)
            attributes = attributes.with_always_canary(put.attributes.always_canary)
            return generated.Content(fields, released.rotation), Access(grants, attributes)
        declared = content if released is saved.settled else self._content_to_restore(released, recreated)
        return declared, Access(grants, put.attributes)

    def _withdraws(
        self,
        saved: BackupEntry,
        recreated: Record | None,
        had: generated.Content,
        content: generated.Content,
        put: commands.Put,
    ) -> bool:
        """Return whether a user has replaced the login of `had` without overlap, in the lost store or in this one."""
        kept = saved.saved.kept
        released = saved.released
        assert released is not None
        if saved.is_released_withdrawn:
            return True
        # Neither a wait that began below level EVIDENCE nor a store that has released nothing has recorded it.
        is_replaced_here = recreated is not None and _has_own_values(recreated) and self._is_within_window(put)
        is_unrecorded = is_replaced_here or (kept is None and saved.saved.awaits_applier)
        return is_unrecorded and overlap.drops_login(released, had.fields, put.attributes, content.fields)

    def _is_within_window(self, put: commands.Put) -> bool:
        return put.attributes.is_within_window(self._api.services.clock.wall_ms())

    def build_group(self, secrets: Sequence[Record]) -> commands.Batch:
        """Return one command that creates these secrets, which have no rotation. Each value keeps its age.

        The command applies only if the store has none of them. It is subject to quotas. Raises Rejected.
        """
        origin = new_origin(self._api)
        origin["t"] = secrets[0].written_ms
        puts = tuple(
            self._build_put({**origin, "t": saved.written_ms}, saved, self._open(saved), saved.access)
            for saved in secrets
        )
        return commands.Batch(**origin, expect=tuple((saved.name, 0) for saved in secrets), changes=puts)

    def _open(self, saved: Record) -> dict[str, bytes]:
        """Return the fields of a version in the backup, and drop them from `decrypted`. Raises Rejected."""
        return self.decrypted.pop((saved.name, saved.version), None) or self._reader.open(saved.name, saved.content())

    def _build_settled_put(
        self, origin: Origin, saved: Record, content: generated.Content, access: Access
    ) -> tuple[commands.Put, tuple[str, ...]]:
        """Return the put of a version for all pods, and notes on how its rotation continues."""
        put = self._build_put(origin, saved, content.fields, access)
        if content.rotation is None:
            return put, ()
        resumed = rotation.resume(saved.name, content.rotation, access.attributes, self._api.services.clock.wall_ms())
        return replace(put, rotation=resumed.rotation), resumed.notes

    def _build_held_back_put(self, origin: Origin, trial: Record, grants: tuple[str, ...]) -> commands.Put:
        """Return the put of the backup's trial version. It is *held back*: it is stored, but no pod gets it.

        It keeps its rotation settings (its `recipe`), for a rollback to it.
        """
        attributes = trial.recipe.over(NONE) if trial.rotation else NONE
        attributes = attributes.with_always_canary(trial.attributes.always_canary)
        put = self._build_put(origin, trial, self._open(trial), Access(grants, attributes))
        if not attributes.generate:
            return replace(put, held_back=True)
        resumed = rotation.resume(trial.name, trial.rotation, attributes, self._api.services.clock.wall_ms())
        return replace(put, held_back=True, rotation=resumed.rotation)

    def _content_to_restore(self, saved: Record, recreated: Record | None) -> generated.Content:
        """Return the fields and the rotation to restore.

        A `recreated` secret takes only its provisional values from the backup: its other fields come from Git, and may
        be newer.
        """
        saved_fields = self._open(saved)
        settled = None if recreated is None else settled_version(recreated)
        if settled is None:
            return generated.Content(saved_fields, saved.rotation)
        attributes = settled.attributes
        stored = decrypt_version(self._api, settled.name, settled.content())
        if recreated is not None and not recreated.provisional:
            return generated.Content(dict(stored), settled.rotation)
        # Keep the fields that are neither generated nor reserved for overlap.
        given = {field: stored[field] for field in stored.keys() - {*attributes.patterns, *attributes.reserved}}
        # A generated field that the backup lacks keeps its stored value, or gets a new one.
        fallback = patterns.make_all(attributes.patterns) | stored
        fresh = {field: fallback[field] for field in attributes.patterns}
        return generated.after_write(given, attributes, fresh, saved.written_ms, saved, saved_fields)

    def _build_put(self, origin: Origin, saved: Record, fields: dict[str, bytes], access: Access) -> commands.Put:
        """Return an encrypted put with the author of `saved`, marked as a restore."""
        put = self._api.sealed_put(
            origin,
            saved.name,
            fields,
            if_version=None,
            canary=False,
            grants=access.grants,
            attributes=access.attributes,
        )
        restored_ms = self._api.services.clock.wall_ms()
        if self._store.get(saved.name) is None:
            # All fields are copies. The history would otherwise say that the author has added them.
            put = replace(put, untouched=(1 << len(put.fields)) - 1)
        return replace(put, restore=True, restored_ms=restored_ms, author=saved.author)


def _keeping(puts: Sequence[commands.Put], version: int) -> tuple[commands.Put, ...]:
    return tuple(replace(put, keeps=version) for put in puts)


def _first_that_fits(batch: Callable[..., commands.Batch], *choices: tuple[commands.Put, ...]) -> commands.Batch | None:
    """Return the batch of the first choice that fits in one command. Two large values with many grants do not."""
    for puts in choices:
        # A put with `restore` saves the grants that it replaces, for an undo. Only the first put may do that: the
        # second would save the first one's grants. Likewise, only the first can be the secret's first version.
        later = (replace(put, restore=False, untouched=0) for put in puts[1:])
        command = batch(changes=(*puts[:1], *later))
        with contextlib.suppress(Rejected):
            encode(command, NEWEST)
            return command
    return None


def _given_differences(old: Mapping[str, bytes], new: Mapping[str, bytes], attributes: Attributes) -> set[str]:
    """Return the fields that differ between two versions, apart from those that the store generates."""
    given = {*old, *new} - {*attributes.patterns, *attributes.reserved}
    return {name for name in given if old.get(name) != new.get(name)}


def _has_own_values(recreated: Record) -> bool:
    """Return whether a user has replaced the generated values of a recreated secret."""
    return recreated.rotation is not None and not recreated.provisional


def _describe_declared(
    recreated: Record | None,
    at_once: bool,
    released: Mapping[str, bytes],
    had: generated.Content,
    content: generated.Content,
) -> tuple[str, ...]:
    """Return notes on the values of a recreated secret that differ from the backup's `released` ones."""
    if recreated is None or not at_once:
        return ()
    notes = []
    if _given_differences(released, had.fields, recreated.attributes):
        notes.append(
            "applications get the fields that have changed since the backup as declared, so logins fail if those were "
            "never applied"
        )
    if had.fields != content.fields:
        notes.append("its newest values wait for the applier, and then go to all pods without a canary")
    return tuple(notes)


def _describe_lost_mark(name: str, existing: Record | None, restored: Attributes) -> tuple[str, ...]:
    setting = None if existing is None else existing.attributes.always_canary
    if setting is None or setting == restored.always_canary:
        return ()
    if setting:
        return (f"it no longer requires a canary; to set that again: safe patch {name} --always-canary",)
    return (f"it is no longer exempt from canaries; to set that again: safe patch {name} --always-canary no",)


def _describe_applier(step: RestoreStep, existing: Record | None) -> tuple[str, ...]:
    """Return notes on what a restore means for a secret's applier and for logins."""
    former = None if existing is None or existing.deleted else existing.attributes.applier
    if step.after is None:
        return (f"its logins stay valid in the system that {former} updates",) if former else ()
    if not (applier := step.after.attributes.applier):
        remedy = f"set the restored values there yourself, or grant {former} the secret and set it as the applier again"
        return (
            (f"its applier is removed, so logins fail unless the other system is updated: {remedy}",) if former else ()
        )
    notes = [] if existing is None or existing.attributes.applier == applier else [f"its applier {applier} is restored"]
    if step.action == "replaced" and step.other_value and not has_released_nothing(existing):
        notes.append("its applier replaces the values without overlap: logins fail until applications have loaded them")
    elif step.action != "regranted":
        notes.append(
            "if running pods use other values, their logins fail until the restored ones are applied and loaded"
        )
    return tuple(notes)


def _regrant_commands(step: RestoreStep, origin: Origin) -> tuple[commands.Part, ...]:
    """Return the commands that add a step's missing grants and update its attributes, without changing the value."""
    assert step.before is not None and step.after is not None
    changes: list[commands.Part] = []
    if added := step.grants()["added"]:
        changes.append(commands.Grant(**origin, name=step.name, grants=added))
    if step.after.attributes != step.before.attributes:
        changes.append(commands.PatchMeta(**origin, name=step.name, attributes=step.after.attributes))
    return tuple(changes)
