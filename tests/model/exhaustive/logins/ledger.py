"""The user's requests and the responses to them. The invariants compare the database and the pods with this."""

import dataclasses

from .pods import Login

Logins = frozenset[Login]


@dataclasses.dataclass
class Ledger:
    has_applier: bool = False
    is_granted: bool = True
    is_withdrawn: bool = False
    """The secret is deleted or expired, so no connected application may have it."""
    may_be_withdrawn: bool = False
    """Some version is deleted or expired, and a command can lead back to it."""
    is_lost: bool = False
    """The store was lost, and the user has neither restored it nor given its values up."""
    known: Logins = frozenset()
    """Every login that the store has had."""
    used: Logins = frozenset()
    """Those that an application has loaded."""
    retired: Logins = frozenset()
    """Those of `used` that were then neither accepted nor delivered."""
    leaked: Logins = frozenset()
    """Those that `rotate --now` has replaced."""
    withdrawn: Logins = frozenset()
    """Those that have expired or were deleted."""
    given_up: Logins = frozenset()
    """Those that may fail, because the user chose so."""
    untold: Logins = frozenset()
    """Those of `given_up` whose command gave no warning."""
    forced: bool = False
    """The user has released a version that the applier has not applied since."""
    knows_of_undo: bool = False
    """The user was warned that an undo of the running canary has no overlap."""

    def give_up(self, logins: Logins, *, was_told: bool = True) -> None:
        self.untold = self.untold - logins if was_told else self.untold | (logins - self.given_up)
        self.given_up |= logins

    def withdraw(self) -> None:
        self.is_withdrawn = self.may_be_withdrawn = True
        self.withdrawn |= self.known
        self.give_up(self.known)

    def bring_back(self, logins: Logins) -> None:
        self.retired, self.leaked, self.withdrawn = self.retired - logins, self.leaked - logins, self.withdrawn - logins
        self.used -= logins
