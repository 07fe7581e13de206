"""Decides what a restore does with each secret, from the backup's entry and the store's record. Does no I/O.

A secret's *access* is its grants and its attributes, such as its validity window. A secret is *recreated* if it was
created again, usually from Git, in a store that replaces a lost one.

A trial version from a backup is restored as *held back*: it is marked SUPERSEDED, and no pod gets it.

Until one restore from another store is complete, a secret also counts as recreated if an apply generated its values, if
its current value in one store is among its versions in the other, or if it and its store were created after the backup.
For any other secret, the restore only lists the grants that it has in the backup. Running it again changes nothing. If
no applier has confirmed a secret in a standby, the database still has the other store's values, so `replace` releases
those without waiting.
"""

import dataclasses
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from raftsafe.model import quota
from raftsafe.model.api.answers_cluster import ACTIONS, Action, RestoreChange
from raftsafe.model.attributes import NONE, Attributes
from raftsafe.model.errors import Rejected
from raftsafe.model.grants import uncovered
from raftsafe.node.backup.entry import BackupEntry, settled_version
from raftsafe.node.backup.header import RECOVERY_KEY
from raftsafe.node.store.records import DELETED, SUPERSEDED, Access, Record
from raftsafe.sidecar.wire import names

MAX_LISTED_SECRETS: Final = 1000
"""The most secrets that the response lists by name for each action."""
MAX_LISTED_GRANTS: Final = 64
"""The most added or removed grants that the response lists for one secret, which may have 4096."""
OWN_SECRETS_PREFIX: Final = f"{quota.OWN}/"
"""The name prefix of the store's own secrets, such as the recovery key.

They are restored if they are missing, but never replaced or deleted, because an older key may have been stolen.
"""

Equal = Callable[[Record, Record], bool]
"""Returns whether a record of the backup and a record of the store have the same values."""


@dataclasses.dataclass(frozen=True, slots=True)
class RestoreSelection:
    """The secrets and whole namespaces that a restore is limited to. If both sets are empty, it covers everything."""

    names: frozenset[str]
    namespaces: frozenset[str]

    @classmethod
    def parse(cls, text: str | None) -> RestoreSelection:
        """Parse a list such as `shop/db,payments/*`. Raises Rejected for an invalid name."""
        words = frozenset(text.split(",")) if text is not None else frozenset()
        namespaces = frozenset(word.removesuffix("/*") for word in words if word.endswith("/*"))
        secrets = frozenset(word for word in words if not word.endswith("/*"))
        if not all(map(names.is_secret, secrets)) or not all(map(names.is_namespace, namespaces)):
            raise Rejected("the parameter only has an invalid name", hint="for example, shop/db,payments/*")
        return cls(secrets, namespaces)

    @property
    def everything(self) -> bool:
        return not (self.names or self.namespaces)

    def has(self, name: str) -> bool:
        """Return whether the restore covers this secret."""
        return self.everything or name in self.names or name.partition("/")[0] in self.namespaces

    def check(self, known: set[str]) -> None:
        """Raise Rejected if a selected secret or namespace matches none of the `known` secret names."""
        namespaces = {name.partition("/")[0] for name in known}
        missing = [f"secret {name}" for name in sorted(self.names - known)]
        missing += [f"secret in the namespace {namespace}" for namespace in sorted(self.namespaces - namespaces)]
        if missing:
            hint = "`safe backup verify FILE` shows which namespaces it has"
            raise Rejected(f"the backup has no {missing[0]}", code="not_found", hint=hint)


class RestoreStep(NamedTuple):
    """What a restore does with one secret."""

    name: str
    action: Action
    before: Access | None = None
    """The secret's access in the store, or None if the store does not have the secret."""
    after: Access | None = None
    """Its access after the restore, or None if it is removed. For the action "kept", its access in the backup."""
    other_value: bool = False
    """Whether the value in the store differs from the one in the backup."""
    done: bool = False
    """Whether an earlier attempt of this restore has already taken this step."""
    code: str = ""
    """The error code, if the secret is skipped."""
    reason: str = ""
    """The error message, if the secret is skipped."""
    generated_only: bool = False
    """Whether the secret was recreated, and takes only provisional fields and a released version from the backup."""
    at_once: bool = True
    """Whether applications get the backup's released version without waiting for the applier."""

    def skipped(self, code: str, reason: str) -> RestoreStep:
        """Return a step that skips this secret because of an error."""
        return RestoreStep(self.name, "skipped", code=code, reason=reason)

    def grants(self) -> dict[str, tuple[str, ...]]:
        """Return the grants that this step adds and removes."""
        before = set(() if self.before is None else self.before.grants)
        after = set(() if self.after is None else self.after.grants)
        return {"added": tuple(sorted(after - before)), "removed": tuple(sorted(before - after))}

    def view(self) -> RestoreChange:
        if self.action == "skipped":
            return RestoreChange(name=self.name, action=self.action, code=self.code, reason=self.reason)
        grants = self.grants()
        return RestoreChange(
            name=self.name,
            action=self.action,
            grants_added=grants["added"][:MAX_LISTED_GRANTS],
            grants_added_count=len(grants["added"]),
            grants_removed=grants["removed"][:MAX_LISTED_GRANTS],
            grants_removed_count=len(grants["removed"]),
            window_before=None if self.before is None else Attributes(**self.before.attributes.shown()),
            window=None if self.after is None else Attributes(**self.after.attributes.shown()),
            other_value=self.other_value,
            deleted=self.action == "kept" and self.before is None and self.after is not None,
        )


@dataclasses.dataclass(frozen=True, slots=True)
class RestorePlan:
    part: RestoreSelection
    replace: bool
    """Whether existing secrets are overwritten, and those that the backup lacks are deleted."""
    as_of: int
    """A secret that was changed after this log index is not replaced or deleted."""
    equal: Equal
    is_recreated: Callable[[BackupEntry, Record], bool]
    """Returns whether the store's record was created as a replacement for the backup's secret."""
    is_standby: Callable[[Record], bool] = lambda _: False
    """Whether no applier has confirmed the store's secret, and the backup is from another store."""
    has_in_history: Equal = lambda *_: False
    """Whether a record of the backup has the same values as an older version in the store."""
    equal_without_overlap: Equal = lambda *_: False
    """Like `equal`, but ignores `.previous` and `.next`."""
    now_ms: int = 0

    def step(self, name: str, entry: BackupEntry | None, stored: Record | None) -> RestoreStep | None:
        """Decide what to do with one secret. Return None if there is nothing to do or report.

        `entry` is None if the backup does not have the secret, and `stored` is None if the store does not.
        """
        if entry is None:
            return self._step_for_surplus(name, stored, in_backup=False)
        assert entry.settled is not None or entry.trial is not None
        if stored is None:
            access = entry.settled.access if entry.settled else Access(entry.saved.grants, NONE)
            return step_for_missing(name, access)
        if self._is_same(entry, stored) and not self._lacks_released(entry, stored):
            # If it came to match only after the restore was planned, an earlier attempt may have restored it.
            return _step_already_taken(stored) if stored.edited > self.as_of else RestoreStep(name, "same")
        if entry.settled is None:
            # The backup has only a trial version, so pods outside its canary did not have the secret.
            return self._step_for_surplus(name, stored, in_backup=True)
        return self._step_for_different(entry, entry.settled, stored)

    def _step_for_different(self, entry: BackupEntry, saved: Record, stored: Record) -> RestoreStep:
        """Return the step for a secret whose record in the store differs from `saved`, the backup's settled version.

        The store's record is kept, unless it is deleted and selected by name, `replace` is set, or it was recreated.
        """
        name = entry.name
        stored_settled = settled_version(stored)
        # Whether pods have a value that the backup does not. A running canary counts as one.
        other_value = stored_settled is None or stored.trying is not None or not self.equal(saved, stored_settled)
        before = None if stored.deleted else stored.access
        at_once = self._releases_at_once(entry, stored)
        kept = RestoreStep(name, "kept", before, saved.access, other_value, at_once=at_once)
        # The user has named this deleted secret, and it has not changed since the restore was planned (`as_of`).
        if stored.deleted and name in self.part.names and stored.edited <= self.as_of:
            if name == RECOVERY_KEY:
                return kept.skipped("invalid", "the backup's recovery key may be older than the deleted one")
            return kept._replace(action="restored")
        # `replace` does not apply to the store's own secrets, such as its recovery key.
        if self.replace and not name.startswith(OWN_SECRETS_PREFIX):
            return self._unless_modified(kept._replace(action="restored" if stored.deleted else "replaced"), stored)
        if stored.deleted or not self.is_recreated(entry, stored):
            return kept
        return self._complete_recreated(kept, entry, saved.access, stored)

    def _lacks_released(self, entry: BackupEntry, stored: Record) -> bool:
        """Return whether a recreated secret waits for its applier, while applications have only the lost store's file.

        The restore must then release a version. So must `replace` if the store has released a version that is not
        valid, or is a standby that has released another one.
        """
        if entry.released is None or settled_version(stored) is None:
            return False
        released = stored.released()
        if not self.replace or not entry.released.attributes.applier:
            return not released.version and self.is_recreated(entry, stored)
        if not released.version:
            return self.is_standby(stored)
        if not released.is_valid(self.now_ms):
            return entry.released.is_valid(self.now_ms)
        return self._releases_at_once(entry, stored) and not self.equal(entry.released, released)

    def _releases_at_once(self, entry: BackupEntry, stored: Record) -> bool:
        """Return whether applications can have a working version only from the backup's store.

        A standby keeps the version that waited in the backup if a user has forced it, or if `rotate --now` wrote it.
        """
        if has_released_nothing(stored):
            return True
        is_forced = stored.unconfirmed == "forced" and entry.released is not entry.settled
        if (is_forced or entry.is_released_withdrawn) and entry.settled is not None and not stored.deleted:
            return self.is_standby(stored) and not self.equal_without_overlap(entry.settled, stored.released())
        return self.is_standby(stored)

    def _complete_recreated(self, kept: RestoreStep, entry: BackupEntry, saved: Access, stored: Record) -> RestoreStep:
        """Return the step that gives a recreated secret what Git cannot supply: generated values and access.

        `kept` is the step that leaves the secret as it is, and `saved` is its access in the backup. Generated values
        are restored only over *provisional* ones, which an apply generated and only the schedule has replaced since.
        """
        grants_undecided = stored.open_grants
        needs_values = stored.provisional or self._lacks_released(entry, stored)
        if needs_values and (settled := settled_version(stored)) is not None:
            other_value = kept.other_value and not stored.provisional
            access = _merged_access(settled, saved, other_value) if grants_undecided else settled.access
            return kept._replace(action="replaced", after=_with_safeguards(access, saved), generated_only=True)
        merged = _with_safeguards(
            _merged_access(stored, saved, kept.other_value) if grants_undecided else stored.access, saved
        )
        if merged != stored.access:
            return kept._replace(action="regranted", after=merged)
        return kept

    def _step_for_surplus(self, name: str, stored: Record | None, *, in_backup: bool) -> RestoreStep | None:
        """Return the step for a secret that the backup lacks, or has only as a trial version (`in_backup`).

        Only `replace` removes it, and never one of the store's own secrets. If it stays, it is reported as kept only if
        it is in the backup. If it was deleted after the restore was planned, its removal counts as done.
        """
        if stored is None:
            return None
        step = RestoreStep(name, "removed", stored.access, None)
        if not self.replace or name.startswith(OWN_SECRETS_PREFIX) or (stored.deleted and stored.edited <= self.as_of):
            return RestoreStep(name, "kept", other_value=True) if in_backup else None
        return step._replace(done=True) if stored.deleted else self._unless_modified(step, stored)

    def _unless_modified(self, step: RestoreStep, stored: Record) -> RestoreStep:
        """Return `step`, or a skipped step if the secret was modified after the restore was planned."""
        if stored.edited > self.as_of:
            return step.skipped("conflict", "it was modified after the restore was planned")
        return step

    def _is_same(self, entry: BackupEntry, stored: Record) -> bool:
        """Return whether the store's secret already matches the backup.

        A canary in the backup also matches if it is still running in the store, or has passed since.
        """
        if stored.trying is not None:
            same_trial = entry.trial is not None and not stored.deleted and self._version_matches(entry.trial, stored)
            return same_trial and self._settled_matches(entry, settled_version(stored))
        if stored.deleted:
            # A restored trial version without a settled one leaves the secret deleted, with that version held back.
            return entry.settled is None and stored.mark == SUPERSEDED and self.equal(entry.saved, stored)
        if self._settled_matches(entry, stored) or self._has_withheld_waiting_version(entry, stored):
            return True
        return entry.trial is not None and self._version_matches(entry.trial, stored)

    def _has_withheld_waiting_version(self, entry: BackupEntry, stored: Record) -> bool:
        """Return whether the store has the backup's released version, and the one that waited only in its history."""
        released = entry.released
        waiting = entry.settled
        if released is None or waiting is None or released is waiting or entry.is_released_withdrawn:
            return False
        return self._version_matches(released, stored) and self.has_in_history(waiting, stored)

    def _settled_matches(self, entry: BackupEntry, stored: Record | None) -> bool:
        """Return whether the store's settled version has the value and the access of the backup's, or both have
        none.
        """
        saved = settled_version(entry.saved)
        if stored is None or saved is None or entry.settled is None:
            return stored is saved
        # The two differ if prepare_entry has corrected an invalid validity window.
        return stored.access in (saved.access, entry.settled.access) and self.equal(saved, stored)

    def _version_matches(self, saved: Record, stored: Record) -> bool:
        """Return whether two versions have the same access and the same values."""
        return saved.access == stored.access and self.equal(saved, stored)


def has_released_nothing(stored: Record | None) -> bool:
    """Return whether running pods can have the secret only from a lost store, so that a wait would remove it."""
    if stored is None:
        return True
    is_unconfirmed = stored.provisional and not stored.attributes.applier
    return not stored.deleted and (is_unconfirmed or not stored.released().version)


def step_for_missing(name: str, access: Access) -> RestoreStep:
    """Return the step for a secret of which the store has no record. `access` is that in the backup."""
    return RestoreStep(name, "restored", None, access)


def _step_already_taken(stored: Record) -> RestoreStep:
    """Return the step for a secret that came to match the backup after the restore was planned.

    That happens when a node starts this restore and then fails. The secret's history shows what that attempt did.
    """
    replaced = next((old for old in reversed(stored.history) if old.mark != SUPERSEDED), None)
    if replaced is not None and replaced.access is None:
        # Only a restore saves the access of the version that it replaces, so this change was not a restore.
        return RestoreStep(stored.name, "same")
    if replaced is None or replaced.mark == DELETED:
        return RestoreStep(stored.name, "restored", None, stored.access, done=True)
    return RestoreStep(stored.name, "replaced", replaced.access, stored.access, other_value=True, done=True)


def _merged_access(stored: Record, saved: Access, other_value: bool) -> Access:
    """Return the store's access, with the backup's grants added unless they were revoked here.

    The backup's window is added too, if the value is the same and the store's secret has no window.
    """
    returning = uncovered(stored.revoked, saved.grants)
    grants = tuple(sorted({*stored.grants, *returning}))
    if other_value or stored.attributes.window != NONE.window:
        return Access(grants, stored.attributes)
    not_before_ms, expires_ms = saved.attributes.window
    return Access(grants, Attributes(not_before_ms=not_before_ms, expires_ms=expires_ms).over(stored.attributes))


def _with_safeguards(access: Access, saved: Access) -> Access:
    """Return `access` with the backup's `always_canary` and its applier, each unless `access` has its own."""
    if access.attributes.always_canary is None:
        access = Access(access.grants, access.attributes.with_always_canary(saved.attributes.always_canary))
    if access.attributes.applier or not saved.attributes.applier:
        return access
    return Access(access.grants, Attributes(applier=saved.attributes.applier).over(access.attributes))


class RestoreTally:
    """Counts and lists the steps of a restore for its response.

    With `planned`, the response covers the whole plan, including earlier attempts. Otherwise it covers only this
    request: a secret that was modified meanwhile counts as kept, and one that was restored earlier as the same.
    """

    def __init__(self, planned: bool) -> None:
        self._planned = planned
        self.counts: dict[str, int] = dict.fromkeys(ACTIONS, 0)
        """The number of steps with each action."""
        self.steps: dict[str, list[RestoreStep]] = {action: [] for action in ACTIONS if action != "same"}
        """The first MAX_LISTED_SECRETS steps with each action, except "same"."""

    def add(self, step: RestoreStep, in_backup: bool) -> None:
        """Count one step, and keep it for the response unless too many with its action are listed already.

        Unless the response covers the whole plan, a step that was done earlier or that conflicted is counted as "same"
        or "kept". It is omitted if the secret is not in the backup.
        """
        if not self._planned and (step.done or step.code == "conflict"):
            if not in_backup:
                return
            step = RestoreStep(step.name, "same" if step.done else "kept", other_value=True)
        self.counts[step.action] += 1
        if step.action != "same" and self.counts[step.action] <= MAX_LISTED_SECRETS:
            self.steps[step.action].append(step)

    def view(self) -> dict[str, Any]:
        """Return the counts, names and changes as fields of the `Restored` response."""
        named = {f"{action}_names": tuple(step.name for step in steps) for action, steps in self.steps.items()}
        changes = tuple(step.view() for steps in self.steps.values() for step in steps)
        return {**self.counts, **named, "changes": changes}
