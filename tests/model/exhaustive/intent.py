"""What a user expects of a secret, derived only from the commands and their responses, and never from the store."""

import dataclasses
from typing import NamedTuple

ALWAYS = (None, None)


class Expected(NamedTuple):
    """The expectations for one version."""

    written: dict[str, bytes]
    """The fields whose values a user has written, or has asked to keep."""
    window: tuple[int | None, int | None]


@dataclasses.dataclass(frozen=True)
class Intent:
    settled: Expected | None = None
    """What was acknowledged without a mention of a canary. None if there is no such version."""
    trial: Expected | None = None
    """What the user has put on trial, or was told is on trial."""
    before_deletion: Expected | None = None
    """What an undelete brings back, if a canary after a deletion is undone."""
    deleted: bool = False
    withheld: bool = False
    """The settled version was restored from a canary that had not passed, so nothing falls back to it."""
    granted: bool = False
    known: dict[int, Expected] = dataclasses.field(default_factory=dict)
    """The expectations of every version so far, for a rollback."""
    gone: frozenset[bytes] = frozenset()
    """Values that were retired, replaced or undone."""
    applied: frozenset[bytes] | None = None
    """The values that the applier has confirmed, or that were released without it. None without an applier."""
    undone: frozenset[bytes] = frozenset()
    """Those of the values that are gone that never passed a canary."""
    settled_generated: frozenset[bytes] = frozenset()
    """The generated values that all pods have had at some time."""
    pause: str = ""
    """Whether the version on trial is "paused" or "resumed". Empty if nobody has asked to pause it."""
    always_canary: bool | None = None
    verified: bool = False

    def requires_canary(self, now_ms: int) -> bool:
        end_ms = (self.settled or self.before_deletion).window[1] if self.settled or self.before_deletion else None
        has_expired = end_ms is not None and end_ms <= now_ms
        return (self.verified if self.always_canary is None else self.always_canary) and not has_expired

    @property
    def newest(self) -> Expected | None:
        return self.trial or self.settled

    @property
    def kept_window(self) -> tuple[int | None, int | None]:
        """The window of a version for all pods, from a command that leaves the window unchanged."""
        last = self.settled or self.before_deletion
        return ALWAYS if last is None else last.window

    @property
    def kept_window_on_trial(self) -> tuple[int | None, int | None]:
        """The window of a version on trial, from such a command. It is that of the version which it replaces."""
        return self.trial.window if self.trial else self.kept_window

    def window_after_put(self, now_ms: int) -> tuple[int | None, int | None]:
        """The window of a put that names none: that of the version which all pods have, or else of the newest one."""
        if self.deleted or self.newest is None:
            return ALWAYS
        start, end = (self.settled or self.newest).window
        is_in_use = (start or 0) <= now_ms and (end is None or now_ms < end)
        return (start, end) if is_in_use else self.newest.window

    def but(self, **changes) -> Intent:
        return dataclasses.replace(self, **changes)

    def for_all_pods(self, expected: Expected) -> Intent:
        return self.but(settled=expected, trial=None, before_deletion=None, deleted=False, withheld=False)

    def on_trial(self, expected: Expected, untried: bool, *, pause: bool = False) -> Intent:
        """A deleted value is never the fallback of a canary."""
        if untried:
            return self.for_all_pods(expected)
        intent = self.but(trial=expected, pause="paused" if pause else "")
        if self.deleted:
            return intent.but(settled=None, before_deletion=self.settled or self.before_deletion, deleted=False)
        return intent

    def repeated(self, *, pause: bool) -> Intent:
        """A repeat of the value on trial neither ends its pause, nor asks for a second decision."""
        return self.but(pause=self.pause or ("paused" if pause else ""))

    def edited(self, edit) -> Intent:
        return self.but(settled=self.settled and edit(self.settled), trial=self.trial and edit(self.trial))
