"""Decides which logins to retire, and whether that is safe. Pure.

A *key* identifies a login on a server: it is the user name, or a hash of the password if the user stays. The *marker*
records on the server that a takeover was proven. It is a disabled user whose name is the prefix alone, or an attribute
of the MySQL user that stays.

Nothing is changed until the applier has proved the original login and its own rights, and has found no replica or other
field that uses that login. A first `safe rotate --now` must therefore wait for that proof.
"""

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import Final

from raftsafe.applier.errors import Code, NotAppliedError

CONTEST_SECONDS: Final = 3600
"""A login that returns twice within this time is taken to be another applier's."""
LEFT_ALONE: Final = (
    "a login from an earlier release differs from the original user in its privileges, hosts, limits or settings, and "
    "is left as it is; the next login copies the original, so give that what the application needs"
)
"""A warning. An administrator may have changed either of them, when one did not follow the other."""


@dataclass(frozen=True, repr=False)
class Survey:
    """The logins on a server that the applier manages."""

    active: frozenset[str]
    disabled: frozenset[str]
    """Those that exist, but cannot log in. The marker is not among them."""
    has_marker: bool
    serials: Mapping[str, int] = field(default_factory=dict)
    """Numbers that rise in the order of creation, if the server has such."""
    keeps_user: bool = False
    """All logins are passwords of one user."""
    deferred: frozenset[str] = frozenset()
    """Those of the secret's logins for which the server has no room."""
    lock: NotAppliedError | None = None
    """Set if an administrator has closed the original user. Logins are then changed, but cannot be tried."""
    warnings: tuple[str, ...] = ()
    """What an administrator should know, although the logins work."""
    forgets: bool = False
    """A restart of the server loses the changes."""
    by_hand: frozenset[str] = frozenset()
    """Those of the active passwords that a person or a script may have set, and not only an applier."""

    def is_taken_over(self, wanted: Set[str], original: str) -> bool:
        """Return whether an applier has made a successor here.

        The examples of 0.6.0 left no marker. A name with the prefix does not replace it by itself, because somebody
        else may have chosen that name. And nothing but the marker tells a new password from the original one.
        """
        if self.has_marker or self.keeps_user:
            return self.has_marker
        successors = self.active - {original}
        has_successor_from_secret = bool(successors & wanted)
        has_replaced_original = bool(successors) and original not in self.active
        return has_successor_from_secret or has_replaced_original


class History:
    """What this process has seen of one server. It tells a restored snapshot from the work of another applier.

    A snapshot brings back logins that are known, or older than known ones, and does so once. Another applier creates
    new logins, or brings the same one back again and again. Retiring those would lock its applications out.
    """

    def __init__(self) -> None:
        self._applied: Set[str] = frozenset()
        """The keys of the version that was last applied in full."""
        self._known: set[str] = set()
        self._newest_serial = 0
        self._repaired_at: dict[str, float] = {}
        """When each login that had returned was retired again."""
        self._contested: set[str] = set()
        self._warnings: Set[str] = frozenset()
        self.forgets = False
        """As in the last survey."""

    def was_reset(self, survey: Survey) -> bool:
        """Return whether a server without the marker is one that this process has taken over, in an earlier state."""
        return bool(self._applied) and survey.active <= self._known

    def new_warnings(self, warnings: Set[str]) -> list[str]:
        """Return those that the last check did not have."""
        new = warnings - self._warnings
        self._warnings = warnings
        return sorted(new)

    def admit(self, wanted: Set[str], survey: Survey, original: str) -> None:
        """Note what exists. Raises NotAppliedError for a login that another applier seems to have created."""
        self._known |= {*wanted, original}
        self.forgets = survey.forgets
        self._repaired_at = {key: at for key, at in self._repaired_at.items() if key not in wanted}  # by a rollback
        # A new process cannot know what it has missed. After `rotate --now`, no other login may stay.
        if self._applied & wanted:
            unknown = survey.active - self._known
            if any(survey.serials.get(key, self._newest_serial) >= self._newest_serial for key in unknown):
                raise _conflict("the server has a new login that this secret never held, so no change is applied")
        else:
            self._contested.clear()
            self._repaired_at.clear()
        self._known |= survey.active | survey.disabled
        self._newest_serial = max([self._newest_serial, *survey.serials.values()])

    def to_restore(self, survey: Survey) -> Set[str]:
        """Return the logins that must work despite a conflict. Those that another applier has retired stay so."""
        return self._applied if survey.active - self._known <= survey.by_hand else frozenset()

    def contested(self, unwanted: Set[str], now: float) -> frozenset[str]:
        """Return those of the active, unwanted logins that must stay, because somebody keeps bringing them back."""
        recent = {key for key, at in self._repaired_at.items() if now - at < CONTEST_SECONDS}
        self._contested = (self._contested | recent) & set(unwanted)
        return frozenset(self._contested)

    def is_repair(self, wanted: Set[str]) -> bool:
        """Return whether these logins were applied before, so that any difference is the server's."""
        return wanted == self._applied

    def record_repair(self, key: str, now: float) -> None:
        self._repaired_at[key] = now

    def record_applied(self, wanted: Set[str]) -> None:
        self._applied = wanted


def contest() -> NotAppliedError:
    return _conflict("a retired login has returned twice within an hour, and was left valid")


def _conflict(cause: str) -> NotAppliedError:
    hint = (
        "if a script, or a second applier or store, manages these logins, stop one of them; then, or if the database "
        "was restored, restart this applier, which retires every login that its secret lacks"
    )
    return NotAppliedError(Code.CONFLICT, cause, hint)
