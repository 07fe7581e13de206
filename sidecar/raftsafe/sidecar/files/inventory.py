"""Tracks which secrets a pod has, and which changes it has received but not yet written. Pure.

A change is first staged, then committed by a SYNC, and finally written. Two rules always hold: a version below a
secret's floor (the highest version seen) is never accepted, and a secret is removed only by a committed SYNC.

If the store is recreated or restored, its identity changes and versions start again. Values from the earlier store are
called former.

SECRET and GONE each carry one change. A *full* SYNC also says that the pod should have only the secrets that were named
on this stream. HELLO lists the versions that the pod has.
"""

from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from raftsafe.sidecar.log import first_few
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names, reasons

MAX_REPORTED_FLOORS: Final = 32
"""Removed secrets whose floors HELLO reports."""


@dataclass(frozen=True, slots=True)
class FilesUpdate:
    """The action of writing the next generation of files. Its result is reported back to the session."""

    changes: Mapping[str, m.Secret | None]
    """The new value of each changed secret, or None to remove it."""
    index: int
    complete: bool
    """Whether the first complete set of secrets is in place after this update."""
    floors: Mapping[str, int]
    """The lowest acceptable version of each secret."""
    partial: bool = False
    """Whether this has only the removals of an update that failed or is slow. It replaces a write in progress."""
    store: str = ""
    """The identity of the store that the versions belong to."""
    former: frozenset[str] = frozenset()
    """The secrets that keep their value from a former store."""
    unused: frozenset[str] = frozenset()
    """The secrets whose change leaves everything that the application uses as it is."""
    withdrawn: frozenset[str] = frozenset()
    """The secrets whose new value replaces a withdrawn one, which no file may keep."""
    removed_fields: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """In a partial update: the fields to remove from secrets that otherwise keep their version."""
    trials: Mapping[str, int] | None = None
    """The versions that are on trial after this update, or None if the node has not said."""


@dataclass(frozen=True, slots=True)
class SavedState:
    """The state that an earlier run left in the volume. The fields are those of Inventory."""

    held: Mapping[str, int] = field(default_factory=dict)
    floors: Mapping[str, int] = field(default_factory=dict)
    index: int = 0
    complete: bool = False
    store: str = ""
    former: frozenset[str] = frozenset()
    fields: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    written: Mapping[str, int] = field(default_factory=dict)


def _missing_fields(fields: Iterable[str], new: m.Secret) -> frozenset[str]:
    """Return those of `fields` that `new` lacks. The fields of an overlap do not count: other pods may use them."""
    return frozenset(each for each in fields if each not in new.fields and not each.endswith(names.OVERLAP_SUFFIXES))


class Inventory:
    """The secrets of one sidecar. With an empty `want`, the node chooses them."""

    def __init__(self, want: tuple[str, ...], saved: SavedState, optional: tuple[str, ...] = ()) -> None:
        self._required = tuple(name for name in want if name not in optional)
        """The secrets that the pod requests by name and waits for. `_want` also has the optional ones."""
        self._want = frozenset(want)
        self.held = dict(saved.held)
        """The version of each secret in the files."""
        self._fields = dict(saved.fields)
        """The names of their fields."""
        self._written = dict(saved.written)
        """When the store wrote each of those versions, or 0 if it has not said."""
        self.store = saved.store
        """The identity of the store that the index, versions and floors belong to."""
        self.awaited_store = ""
        """The identity of the node's store while it differs from `store` and has sent no SYNC yet. Otherwise ""."""
        self._is_restored = False
        """Whether the node's store was restored from `store`."""
        self.former = set(saved.former)
        """The secrets whose value is from a former store. Each stays until the current store sends it."""
        self._floors = {**saved.floors}
        """The lowest acceptable version of each secret, including removed ones."""
        for name, version in self.current_store_versions().items():
            self._floors[name] = max(version, self._floors.get(name, 0))
        self.index = saved.index
        """The index of the last committed SYNC."""
        self.written_index = saved.index
        """The index of the last SYNC that is in the files."""
        self.complete = saved.complete
        """Whether the first complete set has been written, so that the application may start."""
        self.full = False
        """Whether this process has received a full SYNC."""
        self.denied: dict[str, str] = {}
        """The latest reason code for each secret that a node withheld or removed."""
        self._named_on_stream: set[str] = set()
        """The secrets that this stream's HELLO reported or its node sent. A full SYNC removes all others."""
        self._staged: dict[str, m.Secret | None] = {}
        """Changes since the last SYNC, with None for a removal. They are discarded when the stream ends."""
        self._committed: dict[str, m.Secret | None] = {}
        """Committed changes that are not in the files yet. They outlive the stream."""
        self._staged_removals: dict[str, int] = {}
        """The version that each GONE since the last SYNC removes, even if a new version has followed it."""
        self._committed_removals: dict[str, list[int]] = {}
        """The same for committed changes: the two highest versions, because the node may send the highest again."""
        self._last_with_field: dict[tuple[str, str], int] = {}
        """By secret and field, for the fields that unwritten changes have removed: the last version that had it."""
        self._trials: Mapping[str, int] | None = None
        """The versions on trial according to the last committed SYNC."""

    @property
    def pending(self) -> bool:
        """Whether a committed change is not in the files yet."""
        return bool(self._committed)

    def current_store_versions(self) -> dict[str, int]:
        """Return the versions in the files that belong to the current store, and so may be reported to it."""
        return {name: version for name, version in self.held.items() if name not in self.former}

    def kept_former_secrets(self) -> set[str]:
        """Return the former secrets that are not about to be removed, which HELLO reports as still held."""
        return {name for name in self.former if name not in self._committed or self._committed[name] is not None}

    def removed_versions(self, have: Container[str]) -> dict[str, int]:
        """Return the floors of the secrets that the pod has had, and that HELLO does not report in `have`."""
        removed = [(name, floor) for name, floor in self._floors.items() if name not in have and self.wanted(name)]
        return dict(removed[-MAX_REPORTED_FLOORS:])

    def write_times(self, have: Iterable[str]) -> dict[str, int]:
        """Return the known times at which the store wrote the files' versions of these secrets."""
        return {name: self._written[name] for name in have if self._written.get(name)}

    def wanted(self, name: str) -> bool:
        return not self._want or name in self._want

    def missing(self) -> list[str]:
        """Return the secrets that the pod requests by name, but that are not in the files."""
        return [name for name in self._required if name not in self.held]

    def reason_for(self, name: str) -> str:
        """Return the reason code for a missing secret.

        Without a reason from a node, it is NOT_FOUND after a full SYNC, and UNAVAILABLE before one.
        """
        if self._upcoming_version(name):
            return reasons.NOT_PLACED
        return self.denied.get(name, reasons.NOT_FOUND if self.full else reasons.UNAVAILABLE)

    def describe_missing(self) -> str:
        """List the first few missing secrets with their reasons, for the log."""
        return first_few([f"{name} ({self.reason_for(name)})" for name in self.missing()])

    # -- stream events ----------------------------------------------------------------------------------------

    def start_stream_with_hello(self) -> dict[str, int]:
        """Start a new stream, and return the versions that its HELLO reports."""
        have = self.versions_for_hello()
        self.start_stream(have)
        return have

    def versions_for_hello(self) -> dict[str, int]:
        """Return the versions that a HELLO would report now, without starting a stream."""
        have = {name: version for name, version in self.current_store_versions().items() if self.wanted(name)}
        for name, change in self._committed.items():
            if change is None:
                have.pop(name, None)  # about to be removed, so the node must send it if it is granted again
        return have

    def start_stream(self, have: Iterable[str]) -> None:
        """Start a new stream whose HELLO reported the secrets in `have`."""
        self._clear_staged()
        self._named_on_stream = set(have)

    def record_welcome(self, store: str, heir: bool = False) -> None:
        """Record the store identity from WELCOME. A node that sends none is assumed to belong to the current store.

        `heir` means that its store was restored from the current one, and so has every secret that still exists.
        """
        self._is_restored = heir
        if store and self.store and store != self.store:
            self.awaited_store = store
            self._named_on_stream.clear()  # the versions in HELLO mean nothing to another store
        elif store:
            self.store = store

    def end_stream(self) -> None:
        """Discard the staged changes of a stream that has ended. Files and committed changes stay."""
        self._clear_staged()
        self.awaited_store = ""

    def _clear_staged(self) -> None:
        self._staged.clear()
        self._staged_removals.clear()

    def stage_secret(self, secret: m.Secret) -> bool:
        """Stage a secret for the next SYNC, unless it is unwanted or not newer.

        Return False if the pod would now exceed its limit on the number of secrets or on unwritten bytes.
        """
        if not self.wanted(secret.name):
            return True
        self._named_on_stream.add(secret.name)
        self.denied.pop(secret.name, None)
        # The version that the pod will have once the changes so far are written.
        upcoming = self._upcoming_version(secret.name)
        # After a removal, the same version may be granted again, but an older one is never accepted.
        floor = 0 if self.awaited_store else self._floors.get(secret.name, 0)
        if secret.version <= upcoming or secret.version < floor:
            return True
        self._staged[secret.name] = secret
        unwritten = [change for batch in (self._committed, self._staged) for change in batch.values() if change]
        count = len(self.held.keys() | self._committed.keys() | self._staged.keys())
        if count > names.MAX_SECRETS:  # count again, without the secrets that are being removed or may be evicted
            count = len(self._secrets_after_changes() - self._evictable_secrets())
        return sum(change.size for change in unwritten) <= names.MAX_PENDING and count <= names.MAX_SECRETS

    def _secrets_after_changes(self) -> set[str]:
        """Return the secrets that would be in the files after all staged and committed changes."""
        changes = self._committed | self._staged
        return {name for name in self.held.keys() | changes.keys() if name not in changes or changes[name]}

    def _evictable_secrets(self) -> set[str]:
        """Return the former secrets that may be removed to make room.

        While the first SYNC of a restored store is awaited, any may be, because that store sends every secret that
        still exists. A secret with a staged or committed change is never evicted.
        """
        if not (self.awaited_store and self._is_restored):
            return set()
        return self.held.keys() - self._staged.keys() - self._committed.keys()

    def stage_removal(self, gone: m.Gone) -> None:
        """Record why a secret is gone, and stage its removal if the pod has it from this store or is about to."""
        self._named_on_stream.discard(gone.name)
        if self.wanted(gone.name):
            self._record_reason(gone.name, gone.code)
        # While the node belongs to another store (`awaited_store`), none of the held secrets is from its store.
        if self._upcoming_version(gone.name) or (
            not self.awaited_store and gone.name in self.held.keys() - self.former
        ):
            if version := self._upcoming_version(gone.name):
                self._staged_removals[gone.name] = version
            self._staged[gone.name] = None

    def record_denial(self, denied: m.Denied) -> bool:
        """Record why a wanted secret is withheld. Return whether that reason is new."""
        if not self.wanted(denied.name) or self.denied.get(denied.name) == denied.code:
            return False
        self._record_reason(denied.name, denied.code)
        return True

    def _record_reason(self, name: str, code: str) -> None:
        """Record why a secret is withheld or removed, and forget the oldest reason if there are too many.

        The limit is needed because a pod that requests everything can be sent reasons for any number of secrets.
        """
        self.denied.pop(name, None)  # so that the entry becomes the newest
        self.denied[name] = code
        if len(self.denied) > names.MAX_SECRETS:
            del self.denied[next(iter(self.denied))]

    def commit(self, sync: m.Sync) -> list[str]:
        """Commit the staged changes, so that the next update writes them. Return lines for the log.

        A full SYNC also removes every secret of this store that the stream has not named.
        """
        log_lines = self._adopt_store() if self.awaited_store else []
        if sync.full:
            for name in (self.held.keys() | self._committed.keys()) - self._named_on_stream:
                if self._upcoming_version(name):  # in the files, or committed on an earlier stream and revoked since
                    self._staged[name] = None
        removed = [
            f"{name} will be removed: {self.denied.get(name, 'not part of the set')}"
            for name, change in self._staged.items()
            if change is None
        ]
        for secret in filter(None, self._staged.values()):
            self._track_fields(secret)
        self._committed.update(self._staged)
        self._commit_removals()
        self._clear_staged()
        self._floors = self._raised_floors()
        self.index = sync.index
        self._trials = sync.trials
        self.full = self.full or sync.full
        return log_lines + removed

    def _track_fields(self, new: m.Secret) -> None:
        """Note the fields that `new` removes. If it brings one back, withdraw the versions with its earlier value."""
        name = new.name
        previous = self._committed.get(new.name)
        if name in self.former:
            return
        version = previous.version if previous else self.held.get(name, 0)
        for each in _missing_fields(previous.fields if previous else self._fields.get(name, ()), new):
            self._last_with_field[name, each] = version
        if withdrawn := max((self._last_with_field.pop((name, each), 0) for each in new.fields), default=0):
            self._withdraw_up_to(name, withdrawn)

    def _withdraw_up_to(self, name: str, version: int) -> None:
        self._committed_removals[name] = sorted({version, *self._committed_removals.get(name, ())})[-2:]

    def forget_absent_fields(self) -> None:
        """Stop tracking the removed fields that the files do not have. Call it when no write is in progress."""
        self._last_with_field = {
            (name, each): version
            for (name, each), version in self._last_with_field.items()
            if each in self._fields.get(name, ())
        }

    def _commit_removals(self) -> None:
        """Remember the removed versions, but not those that are written, or that the node has sent again."""
        for name, version in self._staged_removals.items():
            self._withdraw_up_to(name, version)
        self._committed_removals = {
            name: [version for version in versions if version != self._upcoming_version(name)]
            for name, versions in self._committed_removals.items()
            if name in self._committed
        }

    def _replaced_withdrawals(self) -> frozenset[str]:
        """Return the secrets whose files hold a removed version, and for which a new one is committed."""
        return frozenset(
            name
            for name, versions in self._committed_removals.items()
            if self._committed.get(name) and 0 < self.held.get(name, 0) <= max(versions, default=0)
        )

    def _pending_removals(self) -> dict[str, m.Secret | None]:
        """Return the changes that must be written even if no new value can be."""
        replaced = self._replaced_withdrawals()
        return {name: None for name, change in self._committed.items() if change is None or name in replaced}

    def _removed_fields(self, name: str) -> frozenset[str]:
        """Return the fields in the files that the committed version lacks."""
        change = self._committed[name]
        if change is None or name in self.former:
            return frozenset()
        return _missing_fields(self._fields.get(name, ()), change)

    def _adopt_store(self) -> list[str]:
        """Switch to the awaited store on its first SYNC, and reset the floors. Return lines for the log.

        Secrets that the new store does not send stay as former secrets, because a recreated store may just not have
        them yet. After a restore, only those stay that it cannot decrypt, or that wait for their applier. Committed
        removals still apply, but unwritten values from the old store are discarded.
        """
        old_store = self.store
        self.store = self.awaited_store
        self.awaited_store = ""
        delayed = {name for name, code in self.denied.items() if code in (reasons.SEALED, reasons.APPLIER)}
        self.former = set(self.held)
        if self._is_restored:
            self._staged = dict.fromkeys(sorted(self.former - delayed)) | self._staged
        self.written_index = 0
        self._floors = {}
        self._committed = self._pending_removals()
        self._committed_removals = {}
        self._last_with_field.clear()
        kept = sorted(self.former - self._staged.keys() - self._committed.keys())
        how = "restored" if self._is_restored else "recreated"
        log_lines = [
            f"the store was {how}: its identity is {self.store} and was {old_store}; version numbers start again"
        ]
        if kept:
            log_lines.append(f"kept from the previous store until this one delivers them: {first_few(kept)}")
        return log_lines

    # -- the files ---------------------------------------------------------------------------------------------------

    def update(self) -> FilesUpdate:
        """Return all committed changes as one update of the files."""
        former = frozenset(self.former - self._committed.keys())
        return FilesUpdate(
            dict(self._committed),
            self.index,
            self._is_complete_after_write(),
            self._floors,
            store=self.store,
            former=former,
            withdrawn=self._replaced_withdrawals(),
            trials=self._trials,
        )

    def removals(self, has_failed: bool = False, withdrawn: Iterable[str] = ()) -> FilesUpdate | None:
        """Return a partial update with only the committed removals, or None if there are none.

        It is used when the rest cannot be written. It does not complete a SYNC, so it keeps the written index.
        What a new version would replace or remove counts only once a write `has_failed`, not while it is slow.
        `withdrawn` is that of the failed update, to which the writer may have added former secrets.
        """
        removals = {name: None for name in self._pending_removals() if has_failed or self._committed[name] is None}
        removals.update(dict.fromkeys(self.former.intersection(withdrawn)))
        changed = self._committed.keys() - removals.keys() if has_failed else ()
        fields = {name: removed for name in changed if (removed := self._removed_fields(name))}
        if not removals and not fields:
            return None
        former = frozenset(self.former - removals.keys())
        return FilesUpdate(
            removals, self.written_index, self.complete, self._floors, True, self.store, former, removed_fields=fields
        )

    def record_written(self, update: FilesUpdate) -> None:
        """Record that the update is in the files. Changes that were committed since it began stay pending."""
        is_from_former_store = update.store not in ("", self.store)  # the store was replaced during the write
        for name, change in update.changes.items():
            self.former.discard(name)
            if change is None:
                self.held.pop(name, None)
                self._fields.pop(name, None)
                self._written.pop(name, None)
            else:
                self.held[name] = change.version
                self._fields[name] = tuple(change.fields)
                self._written[name] = change.written_ms
                if is_from_former_store:
                    self.former.add(name)
            # If a newer change was committed during the write, it stays pending.
            if name in self._committed and self._committed[name] is change:
                del self._committed[name]
        if not is_from_former_store:
            self.written_index = update.index
            self.complete = update.complete

    def _upcoming_version(self, name: str) -> int:
        """Return the version that the files would have after all staged and committed changes, or 0 for none.

        A version from a former store counts as none.
        """
        # While another store is awaited, only the staged changes are from that store.
        for batch in (self._staged,) if self.awaited_store else (self._staged, self._committed):
            if name in batch:
                change = batch[name]
                return change.version if change else 0
        return 0 if self.awaited_store or name in self.former else self.held.get(name, 0)

    def _is_complete_after_write(self) -> bool:
        """Return whether the first set is complete once the committed changes are written. It then stays complete."""
        kept = self.former - self._committed.keys()
        return self.complete or (
            self.full and all(name in kept or self._upcoming_version(name) for name in self._required)
        )

    def _raised_floors(self) -> dict[str, int]:
        """Return the floors, raised to the committed versions.

        Floors of removed secrets are kept, up to a limit above which the oldest are forgotten. The log index still
        protects those secrets against a node that is behind.
        """
        floors = dict(self._floors)
        for name, change in self._committed.items():
            if change is not None:
                floors[name] = max(change.version, floors.get(name, 0))
            elif name in self.former:
                floors.setdefault(name, 1)  # so that a file rendered from it counts as removed, and not as failed
        # Keep floors for as many removed secrets as a pod may hold, which is what the manifest has room for.
        surplus = len(floors) - 2 * names.MAX_SECRETS
        for name in [name for name in floors if name not in self.held][: max(surplus, 0)]:
            del floors[name]
        return floors
