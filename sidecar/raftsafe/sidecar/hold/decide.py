"""Decides whether a hold ends, and when the failed checks of a held pod count against the version on trial. Pure.

A pod that has passed its check can become Ready even if the store is unreachable by then, and a promotion ends the hold
without a check. Failed checks count once the containers are ready, and the pod always gets the time for one whole
check. If its value is undone or replaced, a pod with `notify: restart` stays unready until it is replaced.
"""

import enum
import itertools
from collections.abc import Mapping
from typing import Final

from raftsafe.sidecar.files.manifest import Manifest
from raftsafe.sidecar.notify.schedule import FIRST_PAUSE_SECONDS, RECHECK_SECONDS
from raftsafe.sidecar.wire.messages import MAX_UNRENDERED
from raftsafe.sidecar.wire.reasons import is_absence

NO_ANSWER: Final = "verify has not answered yet"


class Trial(enum.Enum):
    """What has become of the values on trial that the application started with."""

    RUNNING = enum.auto()
    """The files still have them. A check that passes is evidence for them, and ends the hold."""
    PROMOTED = enum.auto()
    """All pods get them now, so this one is no worse than any other. The hold ends."""
    CHANGED = enum.auto()
    """One was undone or replaced, and the pod is not restarted for that. A check that passes ends the hold."""
    OUTDATED = enum.auto()
    """One was undone or replaced, and the application keeps it. The pod stays held until it is replaced, because a
    check that reads the files could pass while requests fail."""


def trial_of(files: Manifest, on_trial: Mapping[str, int] | None, *, restarts: bool, is_restart_due: bool) -> Trial:
    """Return the state of a held pod's trial.

    `on_trial` is what the node has said about these files, or None if it has not. `restarts` is whether the application
    reads its secrets only at startup. Even then, some changes cause no restart, such as that of an unused field.
    """
    if restarts:
        # A later version that changes nothing for the application is not in `started`.
        if files.started is None or any(name in files.started for name in files.trials):
            return Trial.OUTDATED if is_restart_due else Trial.CHANGED
    elif not files.trials.items() <= files.versions().items():
        return Trial.CHANGED
    # A store knows nothing about the values of a former one.
    if on_trial is None or any(name in on_trial or name in files.former for name in files.trials):
        return Trial.RUNNING
    return Trial.PROMOTED


def reported_trials(files: Manifest) -> dict[str, int]:
    """Return the versions on trial that the pod started with, as far as they are sure to fit into a receipt's frame."""
    return dict(itertools.islice(files.trials.items(), MAX_UNRENDERED))


class Failures:
    """The failed checks of a held pod.

    The `within` seconds begin when the application first accepts a connection. Until then, its image may be downloading
    or a migration running, and only the canary's limit for becoming Ready applies.
    """

    def __init__(self, within: float) -> None:
        self._within = within
        self._listening_since: float | None = None
        self.answer = NO_ANSWER
        """The error of the last check."""
        self.are_conclusive = False
        """Whether the application has had its time."""

    def record(self, now: float, error: str) -> float:
        """Record a failed check, and return the seconds until the next."""
        self.answer = error
        if self.are_conclusive:
            return RECHECK_SECONDS
        if is_absence(error):
            self._listening_since = None
            return FIRST_PAUSE_SECONDS
        if self._listening_since is None:
            self._listening_since = now
        waited = now - self._listening_since
        if waited >= self._within:
            self.are_conclusive = True
            return RECHECK_SECONDS
        pause = min(waited, RECHECK_SECONDS, self._within - waited)
        return max(pause, FIRST_PAUSE_SECONDS)
