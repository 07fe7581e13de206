"""Limits how many of a caller's refusals get their own audit line in a time window. Pure.

Being refused costs nothing, so a caller without any permission could otherwise fill the log and push out what others
did. No refusal is forgotten: those without a line are counted by kind (event and code), for one summary line. The first
of each kind always gets a line, so many of one kind cannot hide another.
"""

import dataclasses
from collections import Counter
from collections.abc import Iterator
from typing import Final

WINDOW_SECONDS: Final = 60.0
"""The length of a window, which starts at a caller's first refusal."""
MAX_LINES_PER_WINDOW: Final = 60
"""More refusals than a person causes, or a script that stops when refused. A caller that never stops writes about 40 MB
a day, and Kubernetes keeps 50 MB of a node's log.
"""
MAX_ACCOUNTS_PER_NAMESPACE: Final = 100
"""How many service accounts of one namespace have their own window. The others share one, so that a team cannot use up
everybody else's windows.
"""

Caller = tuple[tuple[str, str], ...]
"""The audit fields that identify a caller: a verified subject or workload, or else its address."""


@dataclasses.dataclass(slots=True)
class RefusalWindow:
    caller: Caller
    since: float
    """When the window began, on the monotonic clock."""
    lines: int = 0
    counted: Counter[str] = dataclasses.field(default_factory=Counter)
    """The number of refusals without a line, by kind. A kind whose refusals all got lines is present with 0."""


def _namespace(caller: Caller) -> str:
    """Return the namespace of a service account, or "" for any other caller."""
    who = dict(caller)
    prefix, _, account = who.get("subject", "").partition("system:serviceaccount:")
    return who.get("namespace") or ("" if prefix else account.partition(":")[0])


class RefusalQuota:
    """Tracks a window for each of up to `callers` callers. Any others share one window, whose caller is ()."""

    def __init__(self, callers: int) -> None:
        self._max_callers = callers
        self._windows: dict[Caller, RefusalWindow] = {}  # the oldest first
        self._accounts: Counter[str] = Counter()  # windows, by namespace
        self.unreported = 0
        """How many refusals were counted and have not been returned by `pop_ended` yet."""

    def admit(self, now: float, caller: Caller, kind: str) -> bool:
        """Return whether a refusal gets its own line, and count it if not. Call `pop_ended` first."""
        window = self._windows.get(caller) or self._open_window(now, caller)
        if window.lines < MAX_LINES_PER_WINDOW or kind not in window.counted:
            window.lines += 1
            window.counted[kind] += 0  # marks the kind as seen
            return True
        window.counted[kind] += 1
        self.unreported += 1
        return False

    def _open_window(self, now: float, caller: Caller) -> RefusalWindow:
        """Return a new window for a caller that has none, or a shared one if there are too many.

        A namespace with too many windows shares one among its further service accounts. Once all windows are in use,
        every further caller shares the window of the caller ().
        """
        namespace = _namespace(caller)
        if namespace and self._accounts[namespace] >= MAX_ACCOUNTS_PER_NAMESPACE:
            caller = (("namespace", namespace),)
        if caller not in self._windows and len(self._windows) >= self._max_callers:
            caller = ()
        if caller not in self._windows:
            self._windows[caller] = RefusalWindow(caller, now)
            self._accounts[_namespace(caller)] += 1
        return self._windows[caller]

    def pop_ended(self, now: float) -> Iterator[RefusalWindow]:
        """Remove the windows that have ended, and yield those with refusals that got no line."""
        while self._windows:
            window = next(iter(self._windows.values()))
            if now - window.since < WINDOW_SECONDS:
                return
            del self._windows[window.caller]
            namespace = _namespace(window.caller)
            if remaining := self._accounts.pop(namespace) - 1:
                self._accounts[namespace] = remaining
            if without_line := window.counted.total():
                self.unreported -= without_line
                yield window
