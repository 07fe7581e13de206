"""Decides when to write the files: one update at a time, again after a failure, and removals first. Pure.

A write can take seconds (a template) or fail for hours (a full volume), and streams come and go in the meantime. A
revoked value must not wait for that, so a partial update, which has only the removals, replaces the write in progress.

A *full* update has all committed changes. A rendered file is *dropped* if it is absent from the volume.
"""

from collections.abc import Mapping
from typing import Final

from raftsafe.sidecar.files.inventory import FilesUpdate, Inventory
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons

RETRY_SECONDS: Final = 5.0
"""Delay before a failed write, for example on a full volume, is tried again."""
RENDER_RETRY_SECONDS: Final = 60.0
"""Delay before a failed rendering is tried again. It is long, because each attempt may start a process, only new
secrets or another template can fix most failures, and a change of the file's secrets retries anyway.
"""
REMOVAL_DELAY_SECONDS: Final = 0.4
"""How long a removal waits for templates. This is enough for most, and leaves more than half of the second in which a
revocation must take effect.
"""


FileErrors = Mapping[str, str]
"""Maps the path of a rendered file to a message that explains its problem."""


def describe(errors: FileErrors) -> str:
    """Join the messages into one line."""
    return "; ".join(errors.values())


def failed_but_kept(failed: FileErrors, dropped: FileErrors) -> FileErrors:
    """Return the failures of files that still exist. The message of a dropped file already includes its failure."""
    return {path: error for path, error in failed.items() if path not in dropped}


class WriteSchedule:
    """Schedules the writes of an inventory's committed changes.

    Each method returns a list with the update to start now, or an empty list. The caller reports each update's result
    to on_written() or on_failed(), unless another update has replaced it.
    """

    def __init__(self, inventory: Inventory) -> None:
        self._inventory = inventory
        self._in_progress: FilesUpdate | None = None
        self._is_queued = False
        """Whether there are committed changes that the write in progress does not include."""
        self._retry_at: float | None = None
        """When to repeat a write or a rendering that failed, or None."""
        self._removal_at: float | None = None
        """When to abandon the write in progress and write only the removals, or None."""
        self.failure: FileErrors = {}
        """The files that could not be rendered."""
        self.error = ""
        """The reason code of the last failure, or "" if the last full update succeeded."""
        self.dropped: FileErrors = {}
        """The rendered files that are absent."""

    @property
    def render(self) -> str:
        """The errors of the failed and the dropped rendered files, as one text for a receipt."""
        return describe({**failed_but_kept(self.failure, self.dropped), **self.dropped})[: m.MAX_TEXT]

    @property
    def due(self) -> float | None:
        """The time at which to call on_timer(), or None."""
        return min((at for at in (self._retry_at, self._removal_at) if at is not None), default=None)

    def on_committed(self, now: float) -> list[FilesUpdate]:
        """Start a write after a SYNC. If one is in progress, queue it, and limit how long its removals wait."""
        if self._in_progress is None:
            return self._start(now, self._inventory.update())
        self._is_queued = True
        if self._removal_at is None and not self._in_progress.partial and self._inventory.removals() is not None:
            self._removal_at = now + REMOVAL_DELAY_SECONDS
        return []

    def on_timer(self, now: float) -> list[FilesUpdate]:
        """Start the removals or the retry that are due. Early calls are harmless."""
        if self._removal_at is not None and now >= self._removal_at:
            self._removal_at = None
            if (removals := self._inventory.removals()) is not None:
                self._is_queued = True  # the write in progress is abandoned, and must be repeated
                return self._start(now, removals)
        if self._retry_at is not None and now >= self._retry_at:
            self._retry_at = None
            if self._in_progress is None:
                return self._start(now, self._inventory.update())
            self._is_queued = True
        return []

    def on_written(self, now: float, update: FilesUpdate, dropped: FileErrors, failed: FileErrors) -> list[FilesUpdate]:
        """Record a completed write, schedule a retry if rendering `failed`, and start any queued write."""
        self._inventory.record_written(update)
        self.dropped = dropped
        if not update.partial:  # after a partial update, the rest is still pending and its error still applies
            if not failed:
                self._retry_at = None
            elif self._retry_at is None or not self.failure:  # otherwise frequent changes would postpone it for ever
                self._retry_at = now + RENDER_RETRY_SECONDS
            self.error = reasons.RENDER_FAILED if failed else ""
            self.failure = failed
        return self._start_queued(now)

    def on_failed(self, now: float, update: FilesUpdate, code: str) -> list[FilesUpdate]:
        """Record a failed write and schedule a retry. If removals are pending, try them alone at once."""
        self.error = code
        self._retry_at = now + RETRY_SECONDS
        removals = None if update.partial else self._inventory.removals(has_failed=True, withdrawn=update.withdrawn)
        if removals is not None:
            return self._start(now, removals)
        next_writes = self._start_queued(now)
        if update.partial:
            self._removal_at = None  # the removals have just failed on their own, so do not try them early
        return next_writes

    def _start_queued(self, now: float) -> list[FilesUpdate]:
        """End the write in progress, and start the queued one, if any."""
        self._in_progress = self._removal_at = None
        self._inventory.forget_absent_fields()
        return self._start(now, self._inventory.update()) if self._is_queued else []

    def _start(self, now: float, update: FilesUpdate) -> list[FilesUpdate]:
        """Record an update as in progress. If a full update includes removals, set their deadline."""
        self._in_progress = update
        if update.partial:
            self._removal_at = None
        else:
            self._is_queued = False  # a full update includes every committed change
            has_removals = None in update.changes.values()
            self._removal_at = now + REMOVAL_DELAY_SECONDS if has_removals else None
        return [update]
