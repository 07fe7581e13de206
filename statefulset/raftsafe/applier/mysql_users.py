"""MariaDB, and MySQL with a generated user name. Each login is a user that follows the original one.

A retired login is locked, and never dropped, because the views, triggers and routines that it has defined run as it.
The original only loses its password, so that administrators can go on locking and unlocking it.

The marker has the privileges that the original had at the last check. That tells a privilege which was revoked from
the original from one which was granted to a login, and which therefore stays.

The logins of 0.7.0 did not follow the original. While an open one differs from it, the marker's password is expired,
and the logins for that host get only its lock.

With `skip-name-resolve`, MariaDB cannot alter an account whose host is a name, so such accounts of the original must be
dropped before the takeover. With the limited administrator of a managed service, an original that has a default role
needs GRANTS.
"""

import contextlib
import secrets
from collections.abc import Iterable, Iterator, Set
from typing import Final

from raftsafe.applier import errors, mysql_connection, mysql_text
from raftsafe.applier import mysql_accounts as accounts
from raftsafe.applier import mysql_privileges as privileges
from raftsafe.applier.errors import Code, NotAppliedError
from raftsafe.applier.mysql_accounts import Account
from raftsafe.applier.mysql_connection import READ_USERS, Connection, NoSuchObjectError
from raftsafe.applier.mysql_hosts import RETIRED, Hosts, Standing
from raftsafe.applier.mysql_privileges import Privilege
from raftsafe.applier.mysql_text import Grant
from raftsafe.applier.plan import LEFT_ALONE, Survey
from raftsafe.applier.secret import Login, Secret
from raftsafe.applier.settings import Settings

_DEFAULT_ROLES: Final = """SELECT default_role_user AS user, default_role_host AS host FROM mysql.default_roles
WHERE user = {} AND host = {} ORDER BY 1, 2"""


class GeneratedUsers:
    """See reconcile.Server."""

    def __init__(self, db: Connection, secret: Secret, settings: Settings) -> None:
        self._db = db
        self._secret = secret
        self._settings = settings
        self._accounts: list[Account] = []
        """The managed accounts."""
        self._standings: dict[str, Standing] = {}
        """By the hosts of the original user."""
        self._added: list[Account] = []
        """Accounts of the retired original that have a login's password, as a new host has. No applier sets that."""
        self._left_alone: set[str] = set()
        """The hosts for which an open login of an earlier release differs from the original."""

    def key(self, login: Login) -> str:
        return login.user

    def _read(self) -> None:
        original = self._secret.original
        prefix = self._secret.prefix
        self._accounts = self._db.accounts(lambda user: user == original or user.startswith(prefix))

    def _by_host(self, user: str) -> dict[str, Account]:
        return {account.host: account for account in self._accounts if account.user == user}

    def _originals(self) -> list[Account]:
        """Return the application's accounts of the original user."""
        found = self._by_host(self._secret.original)
        return [found[host] for host, standing in self._standings.items() if standing is not Standing.FOREIGN]

    def _is_open(self, host: str) -> bool:
        """Return whether logins may connect from this host."""
        original = self._by_host(self._secret.original)[host]
        standing = self._standings[host]
        is_closed = (original.is_locked or original.is_expired) and not self._settings.keep_original
        return standing is Standing.TEMPLATE or (standing is Standing.FOLLOWED and not is_closed)

    # -- reading -------------------------------------------------------------------------------------------------------

    def survey(self) -> Survey:
        prefix = self._secret.prefix
        original = self._secret.original
        limit = 80 if self._db.is_mariadb else 32
        if any(len(name) > limit for name in (prefix, *map(self.key, self._secret.logins))):
            hint = "shorten the pattern, or set ORIGINAL_USER and a shorter USER_PREFIX"
            raise NotAppliedError(Code.SECRET, f"a user name is longer than {limit} characters", hint)
        self._read()
        hosts = self._hosts()
        self._standings = {host: hosts.standing(host) for host in hosts.originals}
        self._left_alone = {host for host in {*hosts.originals, *hosts.markers} if self._has_other_login(hosts, host)}
        users = {each.user for each in self._accounts}
        active = {each.user for each in self._accounts if not each.is_locked} - {original, prefix}
        has_left = original not in map(self.key, self._secret.logins) and not self._settings.keep_original
        self._added = [each for each in self._originals() if has_left and each.host in hosts.with_later_password]
        if not all(self._is_retired(each) or each in self._added for each in self._originals()):
            active.add(original)
        return Survey(
            frozenset(active),
            frozenset(users - active - {prefix}),
            has_marker=prefix in users,
            lock=None if any(map(self._is_open, self._standings)) else errors.closed_original(),
            warnings=tuple(self._warnings()),
        )

    def _hosts(self) -> Hosts:
        original = self._secret.original
        originals = self._by_host(original)
        markers = self._by_host(self._secret.prefix)

        def having(logins: list[Login]) -> set[str]:
            return {
                host
                for host, account in originals.items()
                if any(account.has_password(login.password) or not account.is_readable for login in logins)
            }

        later = [login for login in self._secret.logins if login.user != original]
        return Hosts(
            originals=originals,
            markers=markers,
            with_original_password=having([login for login in mysql_connection.seen if login.user == original]),
            with_later_password=having(later) if markers else set(),
            with_open_login={each.host for each in self._accounts if each.user != original and not each.is_locked},
            is_kept=self._settings.keep_original,
        )

    def _has_other_login(self, hosts: Hosts, host: str) -> bool:
        """Return whether an open login of an earlier release differs from the original for this host."""
        logins = [each for each in self._successors(host) if not each.is_locked]
        original = hosts.originals.get(host)
        if original is None:
            return bool(logins) and hosts.recorded(host) is None
        if self._standings[host] is Standing.FOREIGN or (hosts.recorded(host) and not hosts.markers[host].is_expired):
            return False
        return any(
            not self._has_rules_of(original, login)
            or (not self._settings.grants and self._privileges(login) != self._privileges(original))
            for login in logins
        )

    def _is_retired(self, original: Account) -> bool:
        if self._standings[original.host] is Standing.TEMPLATE:
            return original.is_locked
        return accounts.spells(original, RETIRED)

    def _warnings(self) -> Iterator[str]:
        if self._left_alone:
            yield LEFT_ALONE
        current = self._by_host(self._secret.logins[0].user)
        for original in () if self._settings.grants else self._originals():
            marker = self._by_host(self._secret.prefix).get(original.host)
            if marker and original.host in current and current[original.host] is not original:
                shared = self._privileges(original) | self._privileges(marker)
                if privileges.lacking(self._privileges(current[original.host]), shared):
                    yield "the current login has a privilege that the next one will lack; grant it to the original user"

    def log_in(self, login: Login) -> None:
        self._db.log_in(login, list(self._by_host(login.user).values()))

    def is_complete(self, login: Login) -> bool:
        own = self._by_host(login.user)
        if login.user == self._secret.original:
            return all(
                each.has_password(login.password) and not self._is_retired(each)
                for each in self._originals()
                if each.is_readable
            )
        return own.keys() >= self._standings.keys() and all(
            not own[host].is_locked and own[host].has_password(login.password)
            for host in filter(self._is_open, self._standings)
        )

    # -- logins --------------------------------------------------------------------------------------------------------

    def prove_rights(self) -> None:
        for account in () if self._settings.keep_original else self._originals():
            action = f"alter the original user for the host {account.host}"
            self._db.run(f"ALTER USER {_name(account)} {_lock(account.is_locked)}", action)  # changes nothing
        for login in () if self._settings.keep_original else self._secret.logins:
            if login.user == self._secret.original:
                self._db.check_no_replica_uses(login)
        trial = Login(self._secret.prefix, secrets.token_urlsafe(24).encode())
        try:
            self.enable(trial)
            self.log_in(trial)
        except NotAppliedError:
            names = ", ".join(accounts.name(trial.user, host) for host in self._standings)
            with contextlib.suppress(NotAppliedError):
                self._db.run(f"DROP USER IF EXISTS {names}", "drop its trial user")
            raise
        for host in self._standings:
            self._record_standing(host)
        self._read()

    def enable(self, login: Login) -> None:
        """These statements have no transaction, so an account stays locked until it is complete.

        Those that stay locked come first, so that the user is never admitted from their hosts.
        """
        originals = self._by_host(self._secret.original)
        own = self._by_host(login.user)
        if not own:
            self._check_original_has_privileges()
        for host in sorted(self._standings, key=self._is_open):
            original = originals[host]
            name = accounts.name(login.user, host)
            identified = self._db.identified(_plugin(original), login.password)
            action = f"enable a user for {host}"
            if login.user != original.user:
                if host not in self._left_alone or host not in own or own[host].is_locked:
                    self._create(login.user, original, RETIRED)
                self._db.run(f"ALTER USER {name} {identified} {_lock(not self._is_open(host))}", action)
            elif self._standings[host] is not Standing.FOREIGN:
                self._alter_original(original, identified, _lock(False), action)
        self._read()

    def _check_original_has_privileges(self) -> None:
        """An administrator may have stripped the original that 0.7.0 had locked. `--now` ends a login all the same."""
        wanted = set(map(self.key, self._secret.logins))
        for original in () if self._settings.grants else self._originals():
            in_use = [each for each in self._successors(original.host) if each.user in wanted]
            if (
                original.host in self._left_alone
                and not self._privileges(original)
                and any(map(self._privileges, in_use))
            ):
                cause = "the original user has no privileges, so a new login would have none, and none was created"
                raise NotAppliedError(Code.ACCESS, cause, "grant those of the current login to the original user")

    def _create(self, user: str, original: Account, word: str) -> None:
        """Give a user an account like the original. A new one is locked, and its verifier spells the word."""
        name = accounts.name(user, original.host)
        self._db.run(
            f"CREATE USER IF NOT EXISTS {name} {self._spelling(original, word)} {_lock(True)}", "create a user"
        )
        if self._standings[original.host] is not Standing.FOREIGN:
            self._db.run(f"ALTER USER {name} {self._rules(original)}", "give a new user its limits")
            self._grant(name, self._grants(original), "give a new user its privileges")

    def retire(self, key: str) -> None:
        """Try each account. A login loses its password too, so that unlocking it does not bring that back."""
        failures = []
        for account in self._originals() if key == self._secret.original else self._by_host(key).values():
            retired = self._spelling(account, RETIRED)
            action = f"retire a user for the host {account.host}"
            try:
                if key == self._secret.original:
                    self._alter_original(account, retired, _lock(True), action)
                else:
                    self._db.run(f"ALTER USER {_name(account)} {retired} {_lock(True)}", action)
            except NotAppliedError as error:
                failures.append(error)
        if failures:
            raise failures[0]

    def _alter_original(self, account: Account, identified: str, lock_of_template: str, action: str) -> None:
        """Change its password, and keep its login through the socket, its lock and its expiry."""
        if account.others and not self._db.is_mariadb:
            self._db.run(f"ALTER USER {_name(account)} DISCARD OLD PASSWORD", action)
        socket = " OR unix_socket" if account.admits_by_socket else ""
        state = "PASSWORD EXPIRE" if account.is_expired else ""
        state = lock_of_template if self._standings[account.host] is Standing.TEMPLATE else state
        self._db.run(f"ALTER USER {_name(account)} {identified}{socket} {state}", action)

    def _spelling(self, account: Account, word: str) -> str:
        return self._db.identified_as(_plugin(account), accounts.word_as_verifier(_plugin(account), word))

    def tidy(self, unwanted: Set[str]) -> None:
        """Retired users stay."""

    # -- following the original ----------------------------------------------------------------------------------------

    def follow_original(self) -> Iterator[str]:
        """What closes an account comes first, because it needs no right that the applier may lack."""
        markers = self._by_host(self._secret.prefix)
        try:
            yield from self._follow_accounts(markers.keys() - self._standings.keys() - self._left_alone)
            for host in self._standings:
                self._update_marker(host, markers.get(host))
            for account in self._added:
                action = f"retire a user for the host {account.host}"
                self._alter_original(account, self._spelling(account, RETIRED), _lock(True), action)
                yield f"took over the original user for the host {account.host}"
        finally:
            self._read()
        for original in () if self._settings.grants else self._originals():
            yield from () if original.host in self._left_alone else self._follow_privileges(original)

    def _update_marker(self, host: str, marker: Account | None) -> None:
        """What the original has lost before its logins followed it is revoked only from the marker."""
        original = self._by_host(self._secret.original)[host]
        standing = self._standings[host]
        if marker and accounts.spells(marker, standing) and marker.is_expired == (host in self._left_alone):
            return
        if marker and standing is not Standing.FOREIGN and not self._settings.grants:
            self._revoke(marker, privileges.lacking(self._privileges(marker), self._privileges(original)))
        self._create(self._secret.prefix, original, standing)
        self._record_standing(host)

    def _record_standing(self, host: str) -> None:
        standing = self._spelling(self._by_host(self._secret.original)[host], self._standings[host])
        name = accounts.name(self._secret.prefix, host)
        expiry = "PASSWORD EXPIRE" if host in self._left_alone else ""
        self._db.run(f"ALTER USER {name} {standing} {_lock(True)} {expiry}", "record the takeover")

    def _successors(self, host: str) -> list[Account]:
        others = self._secret.original, self._secret.prefix
        return [account for account in self._accounts if account.host == host and account.user not in others]

    def _follow_accounts(self, dropped_hosts: Set[str]) -> Iterator[str]:
        wanted = set(map(self.key, self._secret.logins))
        for host, original in self._by_host(self._secret.original).items():
            for account in (each for each in self._successors(host) if not each.is_locked):
                if not self._is_open(host):
                    self._db.run(f"ALTER USER {_name(account)} {_lock(True)}", "lock a login")
                    yield f"locked a login for the host {host}, from which the original is not admitted"
                elif host not in self._left_alone and not self._has_rules_of(original, account):
                    self._db.run(f"ALTER USER {_name(account)} {self._rules(original)}", "give a login its limits")
                    yield "gave a login the limits of the original user"
        for host in sorted(dropped_hosts):
            users = [each.user for each in self._successors(host) if each.user in wanted or not each.is_locked]
            for user in (*users, self._secret.prefix):
                self._db.run(f"DROP USER {accounts.name(user, host)}", f"drop an account for the host {host}")
            yield f"dropped the accounts for the host {host}, which the original user has lost"

    def _has_rules_of(self, original: Account, login: Account) -> bool:
        return self._rules(login).startswith(self._rules(original))

    def _rules(self, account: Account) -> str:
        """A lifetime that is new to a login could expire it at once, so a template's is not copied."""
        is_followed = self._standings[account.host] is Standing.FOLLOWED and not self._settings.keep_original
        return f"{account.rules} {account.password_rules if is_followed else ''}"

    def _follow_privileges(self, original: Account) -> Iterator[str]:
        """Retired logins follow too, for what they have defined. The marker is last, so a kill loses nothing."""
        marker = self._by_host(self._secret.prefix)[original.host]
        grants = self._grants(original)
        wanted = privileges.of(grants)
        before = self._privileges(marker)
        if narrowing := privileges.narrowed(before, wanted):
            self._grant(_name(marker), narrowing, "revoke a privilege that the original has lost")
            before = self._privileges(marker)
        revoked = privileges.lacking(before, wanted)
        followers = [each for each in self._successors(original.host) if before != wanted or not each.is_locked]
        for account in (*followers, marker):
            had = has = self._privileges(account)
            if surplus := [each for each in revoked if each.is_within(had)]:
                self._revoke(account, surplus)
                has = self._privileges(account)
            if missing := [each for each in grants if privileges.lacking(privileges.of([each]), has)]:
                self._grant(_name(account), missing, "give a login a privilege of the original user")
                has = self._privileges(account)
            if has != had and not account.is_locked:
                yield "gave a login the privileges of the original user"

    # -- privileges ----------------------------------------------------------------------------------------------------

    def _grants(self, original: Account) -> list[Grant]:
        given = [Grant(f"GRANT {each} TO ") for each in self._settings.grants]
        return given or self._show_grants(original)

    def _privileges(self, account: Account) -> frozenset[Privilege]:
        return privileges.of(self._show_grants(account))

    def _show_grants(self, account: Account) -> list[Grant]:
        reading = "read a user's privileges", READ_USERS
        lines = (line for row in self._db.run(f"SHOW GRANTS FOR {_name(account)}", *reading) for line in row.values())
        grants = list(filter(None, map(mysql_text.parse_grant, lines)))
        query = _DEFAULT_ROLES.format(accounts.literal(account.user), accounts.literal(account.host))
        if not self._db.is_mariadb and (roles := self._db.run(query, *reading)):
            grants.append(Grant(f"SET DEFAULT ROLE {', '.join(accounts.name(**role) for role in roles)} TO "))
        return grants

    def _grant(self, name: str, grants: Iterable[Grant], action: str) -> None:
        """A user keeps its privileges on a table or column that was dropped. They can be granted once it is back."""
        for grant in grants:
            try:
                self._db.run(f"{grant.before}{name}{grant.after}", action, grant.needs)
            except NoSuchObjectError:
                if self._settings.grants:
                    raise
                for part in (each.grant for each in sorted(privileges.of([grant]))):
                    with contextlib.suppress(NoSuchObjectError):
                        self._db.run(f"{part.before}{name}{part.after}", action, part.needs)

    def _revoke(self, account: Account, surplus: list[Privilege]) -> None:
        """Revoking a privilege on a table also revokes it on the columns, so each is looked up again."""
        for privilege in surplus:
            if privilege.is_within(self._privileges(account)):
                withdrawal = privilege.withdrawal(is_mariadb=self._db.is_mariadb)
                self._db.run(withdrawal.before + _name(account), "revoke a privilege of a login", withdrawal.needs)


def _name(account: Account) -> str:
    return accounts.name(account.user, account.host)


def _lock(is_locked: bool) -> str:
    return "ACCOUNT LOCK" if is_locked else "ACCOUNT UNLOCK"


def _plugin(original: Account) -> str:
    """The application's driver may know only the old plugin."""
    return accounts.NATIVE if original.plugin == accounts.NATIVE else accounts.CACHING_SHA2
