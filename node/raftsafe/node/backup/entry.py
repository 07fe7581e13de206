"""Converts a record of a backup into what a restore writes. Verification, dry runs and restores all use this.

A restore writes a secret's current value, timestamp, grants and validity window. In a new store, version numbers
restart at 1. Earlier versions are not restored, and deleted secrets stay deleted. A restored version keeps its author,
and the audit log shows who restored it. If a canary was in progress, pods get the version from before it, and
`safe rollback --to` can deliver the other.

If a secret that has grants cannot be restored, the restore is incomplete. Running pods then keep the files of every
secret that the store lacks, as they do if the new store has another name (SAFE_CLUSTER) than the lost one. A pod
without `raftsafe.io/secrets` that starts during a restore may get some secrets a few seconds later.
"""

import dataclasses

from msgspec.structs import replace

from raftsafe.node.store.records import Record


@dataclasses.dataclass(frozen=True, slots=True)
class BackupEntry:
    """One secret of a backup, prepared for restoring."""

    saved: Record
    """The record as it is in the backup."""
    settled: Record | None
    """The version to restore for pods, or None if pods outside the canary had none."""
    notes: tuple[str, ...]
    """Sentences that tell the user how the restored secret differs from the saved one."""

    @property
    def name(self) -> str:
        return self.saved.name

    @property
    def released(self) -> Record | None:
        """The version that applications had, if any. It is older than `settled` if that waited for the applier."""
        released = self.saved.released()
        if self.settled is None or released.version == self.settled.version:
            return self.settled
        return None if not released.version or _ends_before_it_starts(released) else released

    @property
    def is_released_withdrawn(self) -> bool:
        """Whether `rotate --now` had replaced the values of the released version."""
        return self.saved.kept is not None and self.saved.kept.withdrawn

    @property
    def trial(self) -> Record | None:
        """The version that was in a canary, if any. It is restored to the history, and no pod gets it."""
        return None if self.saved.trying is None else self.saved


def prepare_entry(record: Record, made_ms: int) -> BackupEntry | None:
    """Prepare a record of a backup that was taken at `made_ms`. Return None if the secret was deleted at that time."""
    if record.deleted:
        return None
    settled = settled_version(record)
    notes = []
    if record.trying is not None:
        pods = "leaves the secret deleted" if settled is None else f"gives pods the value of version {settled.version}"
        notes.append(f"version {record.version} was in a canary: a restore holds it back, and {pods}")
        if record.attributes.applier and record.released_trial() is not None:
            notes.append("logins in the canary's pods fail from when the applier ends its values until they reload")
    if settled is not None and record.awaits_applier and 0 < (released := record.released().version) < settled.version:
        notes.append(
            f"version {settled.version} was waiting for the applier, and waits again in a new store; the value of "
            f"version {released}, which applications had, is restored too"
        )
        if record.kept is not None and record.kept.withdrawn:
            notes.append(
                f"`rotate --now` had replaced the value of version {released}: if the applier has ended it since, "
                "logins fail until the applier confirms again, or until `safe rotate --force`"
            )
    if settled is not None and _ends_before_it_starts(settled):
        end = settled.attributes.end_ms or 0
        # Version 0.2.0 could store a window that ends before it starts. No command can write one now.
        settled = replace(
            settled, attributes=replace(settled.attributes, not_before_ms=None, expires_ms=min(end, made_ms))
        )
        notes.append("its validity window ends before it starts: it is restored as expired; see `safe patch`")
    return BackupEntry(record, settled, tuple(notes))


def _ends_before_it_starts(version: Record) -> bool:
    start_ms = version.attributes.start_ms
    return start_ms > 0 and version.attributes.has_expired(start_ms)


def settled_version(record: Record) -> Record | None:
    """Return the secret as pods outside a canary have it, or None if they do not have it."""
    settled = record if record.trying is None else record.former()
    return None if settled.deleted else settled
