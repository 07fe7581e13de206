"""MySQL with one user, whose primary and secondary passwords are the logins. Everything else about it stays.

The application's accounts are those that have one of its passwords. Each gets an attribute, because after `--now`
nothing else tells it from an account of the same name that has a password of its own.
"""

import hashlib
import json
from collections.abc import Set
from typing import Final

from raftsafe.applier import errors, mysql_connection, mysql_slots
from raftsafe.applier import mysql_accounts as accounts
from raftsafe.applier.errors import Code, NotAppliedError
from raftsafe.applier.mysql_accounts import Account
from raftsafe.applier.mysql_connection import Connection
from raftsafe.applier.mysql_slots import Step
from raftsafe.applier.plan import Survey
from raftsafe.applier.secret import Login, Secret

_EMPTY: Final = "empty"
"""The key of an empty password."""
_MARK: Final = json.dumps({accounts.ATTRIBUTE: "safe-applier rotates this password"})
_SECOND_USER: Final = "generate the user name too, as docs/databases.md shows for MariaDB"


class OneUser:
    """See reconcile.Server."""

    def __init__(self, db: Connection, secret: Secret) -> None:
        self._db = db
        self._secret = secret
        self._accounts: list[Account] = []
        """The application's accounts."""
        self._wanted = {self.key(login): login for login in secret.logins}

    def key(self, login: Login) -> str:
        return hashlib.sha256(login.password).hexdigest()

    def _key_of(self, verifier: str) -> str:
        """An unknown password is identified by its verifier."""
        known = (
            login for login in reversed(mysql_connection.seen) if accounts.is_verifier_of(verifier, login.password)
        )
        return next(map(self.key, known), verifier or _EMPTY)

    def _slots(self, account: Account) -> tuple[str, str | None]:
        return self._key_of(account.primary), next(map(self._key_of, account.others), None)

    def _read(self) -> list[Account]:
        """Return all accounts of the user, and note the application's."""
        found = self._db.accounts(self._secret.original.__eq__)
        passwords = [login.password for login in reversed(mysql_connection.seen)]
        self._accounts = [each for each in found if each.has_attribute or any(map(each.has_password, passwords))]
        return found

    def survey(self) -> Survey:
        if self._db.is_mariadb:
            raise NotAppliedError(Code.SECRET, "MariaDB needs a new user for a new password", _SECOND_USER)
        self._wait_for_turn()
        found = self._read()
        if not any(account.is_readable for account in self._accounts or found):
            raise NotAppliedError(Code.SERVER, "the user's password has an unknown kind of hash", _SECOND_USER)
        # If no account is the application's, the takeover is refused for the passwords that the user has.
        by_age = sorted(self._accounts or found, key=lambda account: account.changed_at)
        serials = {key: account.changed_at for account in by_age for key in self._slots(account) if key}
        is_closed = bool(self._accounts) and all(account.is_locked for account in self._accounts)
        return Survey(
            active=frozenset(serials),
            disabled=frozenset(),
            has_marker=any(account.has_attribute for account in self._accounts),
            serials=serials | {_EMPTY: -1},  # no applier sets that one, so it counts as older than any other
            keeps_user=True,
            deferred=self._defer_third(serials.keys()),
            lock=errors.closed_original() if is_closed else None,
            by_hand=frozenset(key for key in serials if not accounts.has_appliers_salt(key)),
        )

    def _wait_for_turn(self) -> None:
        """If two appliers added the same password, the second would push the one in use out of the secondary slot.

        The server ends the lock with the session, so after a kill, it lasts until the last statement has ended.
        """
        name = f"raftsafe {hashlib.sha256(self._secret.original.encode()).hexdigest()[:32]}"
        try:
            (row,) = self._db.run(f"SELECT GET_LOCK('{name}', 4) AS is_ours", "take its lock")
        except NotAppliedError as error:
            raise NotAppliedError(error.code, error.cause, f"if the server has no GET_LOCK, {_SECOND_USER}") from None
        if not row["is_ours"]:
            cause = "another session is changing this user, and nothing was changed"
            raise NotAppliedError(Code.WAITING, cause, f"if that lasts, end the one that IS_USED_LOCK('{name}') names")

    def _defer_third(self, on_server: Set[str]) -> frozenset[str]:
        if len(self._wanted) <= mysql_slots.ROOM:
            return frozenset()
        current, previous, upcoming = self._wanted
        proven = set(map(self.key, mysql_connection.proven))
        deferred = self._wanted.keys() - mysql_slots.two_of([previous, current, upcoming], on_server, proven)
        self._wanted = {key: login for key, login in self._wanted.items() if key not in deferred}
        return frozenset(deferred)

    def log_in(self, login: Login) -> None:
        self._db.log_in(login, self._accounts)

    def is_complete(self, login: Login) -> bool:
        return all(account.has_attribute and self.key(login) in self._slots(account) for account in self._accounts)

    def prove_rights(self) -> None:
        if not self._accounts:
            raise NotAppliedError(Code.TAKEOVER, "no account has a known password", "give one the secret's password")
        for login in self._secret.logins:
            if any(account.has_password(login.password) for account in self._accounts):
                self._db.check_no_replica_uses(login)
        self._mark()

    def _mark(self) -> None:
        """This needs the same rights as a new password. One statement changes all accounts, or none."""
        if names := [accounts.name(each.user, each.host) for each in self._accounts if not each.has_attribute]:
            self._db.run(f"ALTER USER {', '.join(names)} ATTRIBUTE '{_MARK}'", "set an attribute, as in MySQL 8.0.21")
            self._read()

    def enable(self, login: Login) -> None:
        self._mark()
        for account in self._accounts:
            primary, secondary = self._slots(account)
            if self.key(login) not in (primary, secondary):
                step = mysql_slots.step_to_add(None if primary == _EMPTY else primary, secondary, self._wanted)
                self._take(step, account, login)
        self._read()

    def retire(self, key: str) -> None:
        for account in self._accounts:
            primary, secondary = self._slots(account)
            for step in mysql_slots.steps_to_end(key, primary, secondary):
                self._take(step, account, next(iter(self._wanted.values())))
        self._read()

    def _take(self, step: Step, account: Account, login: Login) -> None:
        clause = "DISCARD OLD PASSWORD" if step is Step.DISCARD else self._db.identified(account.plugin, login.password)
        retain = " RETAIN CURRENT PASSWORD" if step is Step.RETAIN else ""
        action = f"change the password for the host {account.host}"
        self._db.run(f"ALTER USER {accounts.name(account.user, account.host)} {clause}{retain}", action)

    def tidy(self, unwanted: Set[str]) -> None:
        """After a kill, both slots can have the same password. That does no harm, and the next one replaces it."""
