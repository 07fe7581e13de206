"""Finds the secrets that two stores would both change, if a backup is restored while its store still runs. Pure."""

from typing import Final

from raftsafe.model.api.answers_cluster import SharedSecrets
from raftsafe.node.backup.entry import BackupEntry
from raftsafe.node.backup.plan import RestoreStep

_MAX_NAMED: Final = 10


class Duplicates:
    """Collects the secrets of another store's backup that have a schedule or an applier in either store."""

    def __init__(self) -> None:
        self._scheduled: list[str] = []
        self._applied: list[str] = []

    def add(self, saved: BackupEntry, step: RestoreStep) -> None:
        """Record one secret, unless this store does not have it after the step."""
        result = step.before if step.action == "kept" else step.after
        if result is None and step.action != "same":
            return
        in_either = [saved.saved.attributes, *([] if result is None else [result.attributes])]
        if any(attributes.rotate_every for attributes in in_either):
            self._scheduled.append(saved.name)
        if any(attributes.applier for attributes in in_either):
            self._applied.append(saved.name)

    def view(self) -> SharedSecrets | None:
        """Return the secrets for the response, or None if there are none."""
        if not (self._scheduled or self._applied):
            return None
        return SharedSecrets(
            scheduled=len(self._scheduled),
            scheduled_names=tuple(sorted(self._scheduled)[:_MAX_NAMED]),
            applied=len(self._applied),
            applied_names=tuple(sorted(self._applied)[:_MAX_NAMED]),
        )
