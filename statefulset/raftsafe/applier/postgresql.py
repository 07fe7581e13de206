"""PostgreSQL. Each login is a role that acts as the *owner*, which therefore owns old and new tables alike.

On 16.0 to 16.5, 17.0 and 17.1, a session acts as the generated user after DISCARD ALL, which PgBouncer sends.
`current_user`, "$user" and attributes such as CREATEDB are then those of that user.

Behind PgBouncer, a query with a login that `safe rotate --now` has retired can hang for `query_wait_timeout`. If the
original role owns the database but lacks CREATEDB, only the database's provider can give it another owner.
"""

import contextlib
import dataclasses
import secrets
from collections.abc import Iterator, Set
from typing import Final

import psycopg
from psycopg.sql import SQL, Identifier

from raftsafe.applier import errors, postgresql_errors
from raftsafe.applier import postgresql_objects as objects
from raftsafe.applier import postgresql_roles as roles
from raftsafe.applier.errors import Code, NotAppliedError
from raftsafe.applier.plan import LEFT_ALONE, Survey
from raftsafe.applier.postgresql_connection import Connection, as_applier, connect
from raftsafe.applier.postgresql_roles import Limits, Record, Role
from raftsafe.applier.secret import Login, Secret
from raftsafe.applier.settings import Settings

_MAX_NAME_BYTES: Final = 63
_ADMINISTRATOR: Final = 'see "The application is the administrator" in docs/reference/appliers.md'
_NEEDS_ITS_IDENTITY: Final = """
SELECT 1 FROM pg_roles r WHERE rolname = %s AND (rolsuper OR rolcreatedb OR rolcreaterole OR rolbypassrls
OR EXISTS (SELECT FROM pg_namespace WHERE nspname = rolname) OR EXISTS (SELECT FROM pg_policy)
OR EXISTS (SELECT FROM pg_default_acl WHERE defaclrole = r.oid))
"""
"""Finds a role that has more than a member inherits."""


@contextlib.contextmanager
def session(host: str, secret: Secret, settings: Settings) -> Iterator[_PostgreSQL]:
    with as_applier(host, secret, settings) as db:
        yield _PostgreSQL(db, host, secret, settings)


class _PostgreSQL:
    """See reconcile.Server."""

    def __init__(self, db: Connection, host: str, secret: Secret, settings: Settings) -> None:
        self._db = db
        self._host = host
        self._secret = secret
        self._settings = settings
        self._owner = settings.owner or secret.original
        self._manages_original = bool(secret.original) and not settings.keep_original
        self._roles: dict[str, Role] = {}
        """Those with the prefix, the original, the owner and the applier's own."""

    def key(self, login: Login) -> str:
        return login.user

    # -- reading -------------------------------------------------------------------------------------------------------

    def _read(self) -> None:
        names = {"prefix": self._secret.prefix, "original": self._secret.original, "owner": self._owner}
        with self._db.attempt("read the roles", "let it read pg_roles"):
            self._roles = {row[0]: Role(*row) for row in self._db.driver.execute(roles.QUERY, names)}
        if not {self._secret.original, self._owner} - {""} <= self._roles.keys():
            hint = "check ORIGINAL_USER and OWNER, or else the user name in the secret and its pattern"
            raise NotAppliedError(Code.TAKEOVER, "the original user or the owner is not a role", hint)

    @property
    def _applier(self) -> Role:
        return next(role for role in self._roles.values() if role.is_applier)

    @property
    def _original(self) -> Role:
        return self._roles[self._secret.original]

    @property
    def _successors(self) -> list[Role]:
        others = self._secret.original, self._secret.prefix, self._owner, self._applier.name
        return [role for role in self._roles.values() if role.name not in others]

    @property
    def _open_logins(self) -> list[Role]:
        return [role for role in self._successors if role.is_alterable and role.is_member and role.can_log_in]

    @property
    def _stored_record(self) -> Record | None:
        marker = self._roles.get(self._secret.prefix)
        return Record.from_comment(marker.comment) if marker else None

    @property
    def _record(self) -> Record:
        return self._stored_record or Record(follows_lock=self._manages_original and self._original.can_log_in)

    @property
    def _limits(self) -> Limits:
        return roles.limits_of_logins(self._original, self._record) if self._manages_original else Limits()

    def _has_passed(self, valid_until: str) -> bool:
        with self._db.attempt("read the time"):
            return self._db.finds("SELECT 1 WHERE %s::timestamptz < now()", valid_until)

    def _is_closed(self) -> bool:
        return self._limits.is_locked or self._has_passed(self._limits.valid_until)

    @property
    def _ignores_lock(self) -> bool:
        return self._manages_original and self._record.is_retired and not self._record.follows_lock

    def survey(self) -> Survey:
        prefix = self._secret.prefix
        original = self._secret.original
        if any(len(name.encode()) > _MAX_NAME_BYTES for name in (prefix, *map(self.key, self._secret.logins))):
            hint = "shorten the pattern, or set ORIGINAL_USER and a shorter USER_PREFIX"
            raise NotAppliedError(Code.SECRET, f"a user name is longer than {_MAX_NAME_BYTES} bytes", hint)
        self._read()
        managed = [*self._successors, *(self._roles[name] for name in (original, prefix) if name in self._roles)]
        active = frozenset(role.name for role in managed if self._is_active(role))
        return Survey(
            active=active,
            disabled=frozenset({role.name for role in managed} - active - {prefix}),
            has_marker=prefix in self._roles,
            serials={role.name: role.oid for role in managed},
            lock=errors.closed_original() if self._is_closed() and self._stored_record else None,
            warnings=tuple(self._warnings()),
        )

    def _is_active(self, role: Role) -> bool:
        if role.name != self._secret.original:
            return role.can_log_in
        return not self._record.is_retired and (role.can_log_in or self._record.follows_lock)

    def _warnings(self) -> Iterator[str]:
        if roles.forgets_role(self._db.driver.info.server_version):
            yield "before PostgreSQL 16.6 and 17.2, a login does not always act as the original role; update the server"
        if self._manages_original and self._original.replicates and not self._may_give_replication:
            yield f"logins lack the original role's REPLICATION; ALTER ROLE {self._db.applier} REPLICATION"
        if self._ignores_lock and Limits.of(self._original).is_locked:
            yield (
                "the original role is locked, and its logins are not, because it had a lock before; to lock the "
                "application out, stop the applier and lock the current login"
            )
        if self._record.leaves_logins:
            yield LEFT_ALONE

    @property
    def _may_give_replication(self) -> bool:
        return self._applier.replicates or self._applier.is_superuser

    def log_in(self, login: Login) -> None:
        who = "the original user" if login.user == self._secret.original else "a generated user"
        with (
            contextlib.suppress(postgresql_errors.RoleIsFullError),
            connect(self._host, login, self._settings, who) as db,
        ):
            if not db.pgconn.used_password:
                hint = "use scram-sha-256 in pg_hba.conf for this pod's address"
                raise NotAppliedError(Code.ACCESS, f"the server admits {who} without checking the password", hint)

    def is_complete(self, login: Login) -> bool:
        role = self._roles.get(login.user)
        if role is not None and role.name != self._secret.original and not self._limits.can_log_in:
            return True  # it is enabled when the original is unlocked
        return role is not None and self._is_active(role)

    # -- the takeover --------------------------------------------------------------------------------------------------

    def prove_rights(self) -> None:
        self._check_rights()
        with self._db.attempt("read what depends on the original role"):
            self._check_dependents()
        # Only a real login shows that pg_hba.conf admits a new role.
        trial = Login(self._secret.prefix, secrets.token_urlsafe(24).encode())
        with self._db.attempt("record the takeover"), self._db.driver.transaction():
            self.enable(trial)
            self._store(self._record)
        try:
            self.log_in(trial)
        except NotAppliedError:
            with self._db.attempt("drop its trial role"):
                self._db.run("DROP ROLE {}", Identifier(trial.user))
            raise
        self.retire(trial.user)

    def _check_rights(self) -> None:
        if self._applier.is_superuser:
            return
        with self._db.attempt("read its own rights", "let it read pg_roles"):
            may_create = self._db.finds("SELECT 1 FROM pg_roles WHERE rolname = current_user AND rolcreaterole")
        if not may_create:
            hint = f"ALTER ROLE {self._db.applier} CREATEROLE"
            raise NotAppliedError(Code.RIGHTS, "the applier may not create roles", hint)
        needed = {self._owner: "the role that owns the tables"}
        if self._manages_original:
            needed[self._secret.original] = "the original role"
        for name, what in needed.items():
            if self._roles[name].is_superuser:
                hint = f"ALTER ROLE {self._db.applier} SUPERUSER, or {_ADMINISTRATOR}"
                raise NotAppliedError(Code.RIGHTS, f"{what} is a superuser, and the applier is not", hint)
            if not self._roles[name].is_alterable:
                hint = f"GRANT it TO {self._db.applier} WITH ADMIN OPTION; if the server refuses that, {_ADMINISTRATOR}"
                raise NotAppliedError(Code.RIGHTS, f"the applier has no ADMIN option on {what}", hint)

    def _check_dependents(self) -> None:
        replicas = "SELECT 1 FROM pg_stat_replication WHERE usename = %s"
        if self._manages_original and self._db.finds(replicas, self._secret.original):
            raise errors.replica_uses_login()
        version = self._db.driver.info.server_version
        if roles.ignores_role_at_login(version) and self._db.finds(_NEEDS_ITS_IDENTITY, self._owner):
            cause = (
                "PostgreSQL 16.5 and 17.1 cannot make a login act as the original role, whose attributes, schema, "
                "default privileges or row policies need that, so nothing was changed"
            )
            raise NotAppliedError(Code.SERVER, cause, "update the server to a later minor release")

    def _store(self, record: Record) -> None:
        self._db.run("COMMENT ON ROLE {} IS {}", Identifier(self._secret.prefix), record.as_comment())
        self._read()

    # -- logins --------------------------------------------------------------------------------------------------------

    def enable(self, login: Login) -> None:
        db = self._db
        role = Identifier(login.user)
        needs = f"it needs CREATEROLE, and the ADMIN option on the owner and on each login: {_ADMINISTRATOR}"
        with db.attempt("create or enable a login", needs), db.driver.transaction():
            # Only a verifier is sent, so the password cannot reach the server's log.
            verifier = db.driver.pgconn.encrypt_password(login.password, login.user.encode(), b"scram-sha-256").decode()
            if login.user not in self._roles:
                db.run("CREATE ROLE {} INHERIT IN ROLE {}", role, Identifier(self._owner))
                if self._ignores_lock and not Limits.of(self._original).is_locked:
                    self._store(dataclasses.replace(self._record, follows_lock=True))
            db.run("ALTER ROLE {} PASSWORD {}", role, verifier)
            if self._record.leaves_logins and any(each.name == login.user for each in self._open_logins):
                return
            self._set_limits(login.user)
            if login.user != self._secret.original:
                self._read()
                self._follow(self._roles[login.user])
            elif self._stored_record:
                self._store(dataclasses.replace(self._record, is_retired=False))
        self._read()

    def _set_limits(self, name: str) -> None:
        limits = self._limits
        role = Identifier(name)
        login = SQL("LOGIN" if limits.can_log_in else "NOLOGIN")
        self._db.run("ALTER ROLE {} {} VALID UNTIL {}", role, login, limits.valid_until)
        if name != self._secret.original:
            self._db.run("ALTER ROLE {} CONNECTION LIMIT {}", role, limits.connection_limit)

    def retire(self, key: str) -> None:
        with self._db.attempt("retire a role that has left the secret"), self._db.driver.transaction():
            if key == self._secret.original:
                self._retire_original(self._limits.valid_until)
            else:
                self._db.run("ALTER ROLE {} NOLOGIN PASSWORD NULL", Identifier(key))
        self._read()

    def _retire_original(self, valid_until: str) -> None:
        self._db.run("ALTER ROLE {} PASSWORD NULL VALID UNTIL {}", Identifier(self._secret.original), roles.RETIRED)
        self._store(dataclasses.replace(self._record, is_retired=True, valid_until=valid_until))

    def tidy(self, unwanted: Set[str]) -> None:
        """Drop the retired roles that nothing uses. Asking first keeps a failing DROP out of every check."""
        # The connections of a dropped role keep working, and can no longer be found by its name.
        is_unused = """
        SELECT 1 FROM pg_roles r WHERE rolname = %s AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE usesysid = r.oid)
        AND NOT EXISTS (SELECT FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass AND refobjid = r.oid)
        """
        refusals = psycopg.errors.DependentObjectsStillExist, psycopg.errors.InsufficientPrivilege
        for role in self._successors:
            with self._db.attempt("drop a retired role"), contextlib.suppress(*refusals):
                if (
                    role.name in unwanted
                    and role.is_alterable
                    and role.is_member
                    and self._db.finds(is_unused, role.name)
                ):
                    self._db.run("DROP ROLE {}", Identifier(role.name))

    # -- following the original ----------------------------------------------------------------------------------------

    def follow_original(self) -> Iterator[str]:
        """A setting may need a right that the applier lacks, so settings are last."""
        ours = [role.name for role in self._successors if role.is_alterable and role.is_member]
        with self._db.attempt("bring a login up to date"):
            if self._secret.original:
                yield from self._follow_record()
            follows_limits = self._manages_original and (not self._record.leaves_logins or self._is_closed())
            for role in map(self._roles.__getitem__, ours):
                if self._inherit(role):
                    yield "let a login inherit the privileges of its owner"
                if follows_limits and role.can_log_in and Limits.of(role) != self._limits:
                    self._set_limits(role.name)
                    yield "gave a login the lock, the expiry and the connection limit of the original role"
                yield from self._hand_over(role.name)
            self._read()
            for role in () if self._record.leaves_logins else self._open_logins:
                if self._follow(role):
                    yield "gave a login the settings of the original role"

    def _follow_record(self) -> Iterator[str]:
        if is_upgrade := self._stored_record is None:
            yield from self._upgrade()
        elif self._manages_original and self._record.is_retired and self._original.valid_until != roles.RETIRED:
            self.retire(self._secret.original)
            yield "moved the new expiry of the original role to its logins"
        if self._record.leaves_logins and not any(map(self._differs, self._open_logins)):
            self._store(dataclasses.replace(self._record, leaves_logins=False))
        elif is_upgrade:
            yield f"warning: {LEFT_ALONE}"

    def _upgrade(self) -> Iterator[str]:
        """Record an earlier release's takeover. It has retired the original with NOLOGIN, which stopped its jobs.

        It never locked a superuser. And the retired original's expiry had no effect on the logins, so it gets none now.
        """
        original = self._original
        record = dataclasses.replace(self._record, leaves_logins=True)
        is_wanted = original.name in map(self.key, self._secret.logins)
        has_left = self._manages_original and original.is_alterable and not is_wanted
        revives = has_left and not original.can_log_in and not original.is_superuser
        with self._db.driver.transaction():
            if self._secret.prefix not in self._roles:
                self._db.run("CREATE ROLE {}", Identifier(self._secret.prefix))
            self._store(record)
            if revives:
                self._db.run("ALTER ROLE {} LOGIN", Identifier(original.name))
            if has_left:
                self._retire_original(roles.NEVER)
        if revives:
            yield "gave LOGIN back to the original role, without a password, so that its jobs run"
        if has_left and original.valid_until not in (roles.NEVER, roles.RETIRED):
            yield f"warning: the logins do not get the retired original's expiry, which was {original.valid_until}"

    def _inherit(self, role: Role) -> bool:
        """0.7.0 created logins with NOINHERIT. Return whether this is one."""
        if not role.inherits:
            self._db.run("ALTER ROLE {} INHERIT", Identifier(role.name))
            self._db.run("GRANT {} TO {} WITH INHERIT TRUE", Identifier(self._owner), Identifier(role.name))
        return not role.inherits

    def _follow(self, role: Role) -> bool:
        """Make a role act as the owner, with the original's settings and REPLICATION. Return whether it did not."""
        if differs := self._differs_in_replication(role):
            option = "NOREPLICATION" if role.replicates else "REPLICATION"
            self._db.run(f"ALTER ROLE {{}} {option}", Identifier(role.name))
        return objects.give_settings(self._db, role.name, self._settings_for(role)) or differs

    def _differs(self, role: Role) -> bool:
        """Return whether following the original would change a login."""
        has_other_limits = self._manages_original and Limits.of(role) != self._limits
        has_other_settings = objects.settings_of(self._db, role.name) != self._settings_for(role)
        return has_other_limits or has_other_settings or self._differs_in_replication(role)

    def _differs_in_replication(self, role: Role) -> bool:
        replicates = self._manages_original and (self._original.replicates or self._original.is_superuser)
        return self._manages_original and self._may_give_replication and role.replicates != replicates

    def _settings_for(self, role: Role) -> objects.RoleSettings:
        copied = objects.settings_of(self._db, self._secret.original)
        wanted = {("", "role"): (self._owner,)} | {
            key: value for key, value in copied.items() if key[1].lower() not in self._settings.skip_settings
        }
        # Without an original, there is nothing to follow. And a skipped setting may be given to a login by hand.
        own = objects.settings_of(self._db, role.name)
        kept = {
            key: value
            for key, value in own.items()
            if not self._secret.original or key[1].lower() in self._settings.skip_settings
        }
        return kept | wanted

    def _hand_over(self, login: str) -> Iterator[str]:
        """A failure holds up no rotation, because it can last, as in a database that is closed to the applier."""
        for database in objects.databases_with_objects_of(self._db, login):
            try:
                with self._db.in_database(database) as db:
                    objects.hand_over(db, login, self._owner)
            except NotAppliedError as error:
                yield f"warning: a login owns objects that the next one cannot use: {error}"
            else:
                yield "gave the owner what a login had created"
