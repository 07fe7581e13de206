"""Decides which accounts of the original user are the application's, where each login is a new user. Pure.

The marker has an account for each host. Its verifier spells the `Standing` of that host, which would otherwise be
unknown once the secret no longer has the original password.

To add a host after the takeover, an administrator creates an account for the original user at that host, with the
secret's current password.
"""

from collections.abc import Mapping, Set
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from raftsafe.applier.mysql_accounts import Account, spells

RETIRED: Final = "retired"
"""What the verifier of a retired account spells."""


class Standing(StrEnum):
    FOLLOWED = "followed"
    """The application's account. Logins copy it, with its lock."""
    TEMPLATE = "template"
    """The same, but its lock is not meant for them: it was locked from the start or by 0.7.0, or it is kept."""
    FOREIGN = "foreign"
    """It stays as it is. Logins get a locked account for its host, or a wider one would admit them from there."""


@dataclass(frozen=True, kw_only=True, repr=False)
class Hosts:
    """The accounts by host, and the hosts for which something is known."""

    originals: Mapping[str, Account]
    markers: Mapping[str, Account]
    with_original_password: Set[str]
    with_later_password: Set[str]
    """An administrator has created these with the password of a login."""
    with_open_login: Set[str]
    is_kept: bool

    def standing(self, host: str) -> Standing:
        account = self.originals[host]
        recorded = self.recorded(host)
        if recorded in (Standing.FOLLOWED, Standing.TEMPLATE):
            return recorded
        if host in self.with_original_password or host in self.with_later_password or spells(account, RETIRED):
            if self.is_kept:
                return Standing.FOREIGN if account.is_locked else Standing.TEMPLATE
            return Standing.FOLLOWED
        if recorded is not None:
            return recorded
        if host in self.markers:
            return self._after_0_7_0(account)
        if not self.markers and not self.with_original_password:
            return Standing.TEMPLATE
        # 0.7.0 copied each account that was added later, and locked it.
        is_copied = host in self.with_open_login and (account.is_locked or self.is_kept)
        return Standing.TEMPLATE if is_copied else Standing.FOREIGN

    def recorded(self, host: str) -> Standing | None:
        marker = self.markers.get(host)
        return next((standing for standing in Standing if marker and spells(marker, standing)), None)

    def _after_0_7_0(self, account: Account) -> Standing:
        """That release changed an account's password and locked it, unless it was locked already."""
        if not account.is_locked:
            if self.with_original_password:
                return Standing.FOREIGN
            return Standing.TEMPLATE if self.is_kept else Standing.FOLLOWED
        changed = {
            host
            for host, marker in self.markers.items()
            if host in self.originals and self.recorded(host) is None
            if self.originals[host].changed_at >= marker.changed_at
        }
        was_skipped = account.host not in changed and bool(changed or self.with_original_password)
        return Standing.FOREIGN if was_skipped else Standing.TEMPLATE
