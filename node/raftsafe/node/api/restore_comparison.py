"""Compares the secrets of a backup with those of the store, for the plan of a restore (node/backup/plan.py).

`saved` is a secret in the backup, and `existing` is the secret of that name in the store. A secret is *recreated* if it
was created again, usually from Git, in a store that replaces a lost one.
"""

import functools

from raftsafe.model.api.answers_changes import describe_brought_back
from raftsafe.model.errors import Rejected
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.api.logins import password_fields
from raftsafe.node.api.values import decrypt_version, logins_of
from raftsafe.node.backup.entry import BackupEntry
from raftsafe.node.backup.reader import BackupReader
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store.overlap import is_same_without_overlap
from raftsafe.node.store.records import Record, Version


class Comparison:
    """Answers the questions of a RestorePlan that need values or the state of the store."""

    def __init__(self, api: AdminApi, reader: BackupReader) -> None:
        self._api = api
        self._reader = reader
        self._store = api.services.store

    def has_same_values(self, saved: Record, existing: Record) -> bool:
        if saved.fields != existing.fields:
            return False
        existing_values = self._api.services.decryptor.open_value(
            existing.name, existing.generation, existing.write_id, existing.sealed
        )
        return existing_values == self._reader.open(saved.name, saved.content())

    def has_same_current_values(self, saved: Record, existing: Record) -> bool:
        """Return whether both records have the same values, apart from `.previous` and `.next`."""
        stored = decrypt_version(self._api, existing.name, existing.content())
        return is_same_without_overlap(stored, self._reader.open(saved.name, saved.content()), existing.attributes)

    def describe_old_passwords(self, saved: BackupEntry, existing: Record) -> tuple[str, ...]:
        """Return a note if replacing `existing` brings back a password that this store has replaced."""
        restored = saved.settled if saved.is_released_withdrawn else saved.released or saved.settled
        if restored is None or not password_fields(existing):
            return ()
        fields = self._reader.open(saved.name, restored.content())
        logins = logins_of(self._api, existing)
        names = logins.brought_back(fields)
        # The backup may be older than the whole history.
        is_first_from_git = existing.provisional and self.is_from_lost_store()
        if existing.written_ms >= restored.written_ms and not is_first_from_git:
            names |= logins.missing_from([existing.settled().content()], fields)
        return (describe_brought_back(saved.name, names),) if names else ()

    def is_from_other_store(self) -> bool:
        assert self._reader.header is not None, "the header precedes the first record"
        return self._reader.header.store != self._api.services.key_metadata.store

    def is_from_lost_store(self) -> bool:
        """Return whether the backup is from another store, from which this one has not inherited yet."""
        assert self._reader.header is not None, "the header precedes the first record"
        keys = self._api.services.key_metadata
        store = self._reader.header.store
        return store != keys.store and not keys.inherits(store)

    @functools.cached_property
    def _predates_backup(self) -> bool:
        """Whether this store had secrets before the backup was taken, unlike one that was created after a loss.

        A restored secret keeps its creation time, so that counts only for a provisional one, which is never restored.
        """
        records = self._store.changed_after(0)
        written = (record.created_ms if record.provisional else record.updated_ms for record in records)
        return any(written_ms < self._reader.made_ms for written_ms in written)

    def check_generated_values(self, saved: BackupEntry) -> None:
        """Raise Rejected if a restore without `replace` would take generated values from a store that ran beside this.

        That may be an unrelated store, and then data here may be encrypted with them. Or this is its standby, and needs
        the backup's. Only the user knows. An unrelated backup that is older than this store passes for a lost store's.
        """
        existing = self._store.get(saved.name)
        is_provisional = existing is not None and existing.provisional and not existing.deleted
        if is_provisional and self.is_from_lost_store() and self._predates_backup:
            raise Rejected(
                f"the backup is from another store that ran at the same time as this one, and both have {saved.name}, "
                "whose generated values may be in use here",
                code="conflict",
                hint="select other secrets with --secret or --namespace; to take the backup's values, add --replace",
            )

    def is_standby(self, existing: Record) -> bool:
        """Return whether the backup is from another store, and no applier has confirmed the secret in this one.

        Then the other system has the values of that store, whatever this one has released.
        """
        was_applied = existing.is_applied or existing.unconfirmed == "recovered"
        return not was_applied and self.is_from_other_store()

    def has_in_history(self, saved: Record, existing: Record) -> bool:
        """Return whether an older version in the store has the values of `saved`."""
        return any(self._is_same_version(saved.name, saved.content(), version) for version in existing.history)

    def is_recreated(self, saved: BackupEntry, existing: Record) -> bool:
        """Return whether `existing` was created as a replacement for the backup's secret, rather than only sharing its
        name.

        That is possible only until the first complete restore from a lost store. It is assumed if an apply generated
        the secret's values (they are *provisional*), if it and its store were created after the backup, or if both
        secrets share a value. An earlier creation time rules nothing out, because a standby store is filled before the
        backup is taken. The test for a later one finds a secret whose value has changed in Git since the backup.
        """
        if not self.is_from_lost_store():
            return False
        return (
            existing.provisional
            or (existing.created_ms >= self._reader.made_ms and not self._predates_backup)
            or self._shares_value(saved.saved, existing)
        )

    def _shares_value(self, saved: Record, existing: Record) -> bool:
        """Return whether the current value of either record is a version of the other."""
        pairs = [(saved.content(), version) for version in (existing.content(), *existing.history)]
        pairs += [(version, existing.content()) for version in saved.history]
        return any(self._is_same_version(saved.name, *pair) for pair in pairs)

    def _is_same_version(self, name: str, saved: Version, existing: Version) -> bool:
        """Return whether a version from the backup and one from the store have the same fields and values."""
        try:
            if saved.fields != existing.fields:
                return False
            return self._reader.open(name, saved) == decrypt_version(self._api, name, existing)
        except Rejected, NotAuthentic:
            return False  # a damaged older version must not fail the restore of the current one
