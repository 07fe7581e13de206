"""Makes PostgreSQL accept exactly the logins in a secret. raftsafe calls it through `verify`.

Each login role acts as the role OWNER, which therefore owns all tables. Run one replica per database server.
ORIGINAL_USER names an existing login to take over (take-over.sql). It is disabled once it has left the secret.
PGHOST must name the primary server, not a connection pooler, and its messages (lc_messages) must be in English.
"""

import contextlib
import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import psycopg
from psycopg.sql import SQL, Identifier

SECRETS = Path("/run/secrets/raftsafe")
SECRET = os.environ.get("SECRET", "db")
FIELDS = os.environ.get("USER_FIELD", "user"), os.environ.get("PASSWORD_FIELD", "password")
ORIGINAL_USER = os.environ.get("ORIGINAL_USER")
OWNER = os.environ.get("OWNER") or os.environ["ORIGINAL_USER"]
PREFIX = os.environ.get("USER_PREFIX") or f"{OWNER}_login_"  # only these roles and ORIGINAL_USER are ever changed
MAX_NAME_BYTES = 63
# Those for this database come last, and so take precedence.
ROLE_SETTINGS = """
SELECT unnest(setconfig) FROM pg_db_role_setting
JOIN pg_roles ON pg_roles.oid = setrole LEFT JOIN pg_database ON pg_database.oid = setdatabase
WHERE rolname = %s AND (setdatabase = 0 OR datname = current_database()) ORDER BY setdatabase
"""


class RefusedError(Exception):
    """The secret cannot be applied. The message contains no value."""


def read_logins() -> dict[str, str]:
    """Return the password of each user. A secret without overlap lacks some files, and is not applied."""
    directory = (SECRETS / SECRET).resolve()  # once, so that all files are from one version
    logins: dict[str, str] = {}
    for suffix in ("", ".previous", ".next"):
        user, password = ((directory / f"{field}{suffix}").read_bytes().decode() for field in FIELDS)
        if user != ORIGINAL_USER and not user.startswith(PREFIX):
            raise RefusedError(f"a user name must start with {PREFIX}; to take over a login, set ORIGINAL_USER")
        if len(user.encode()) > MAX_NAME_BYTES or not user.isprintable():
            raise RefusedError(f"a user name must be one line of at most {MAX_NAME_BYTES} bytes")
        if not password or not password.isprintable():
            raise RefusedError("a password must be one line of text")
        if logins.setdefault(user, password) != password:
            raise RefusedError("a new password needs a new user name")
    return logins


def connect(user: str, password: str) -> psycopg.Connection:
    """Connect to the database that PGHOST and PGDATABASE name. A server that stops responding causes an error."""
    limits = {"connect_timeout": 3, "keepalives_idle": 5, "keepalives_interval": 1, "tcp_user_timeout": 10_000}
    return psycopg.connect(user=user, password=password, autocommit=True, **limits)


def has_password(user: str, password: str) -> bool:
    """Find out by logging in, because only a superuser can read the hash."""
    try:
        with connect(user, password) as db:
            return db.pgconn.used_password
    except psycopg.OperationalError as error:
        if "password authentication failed" in str(error):  # libpq has no error codes for logins
            return False
        raise


def create(db: psycopg.Connection, role: Identifier) -> None:
    """Create a member of OWNER. It inherits privileges only if it needs them to connect."""
    (is_public,) = db.execute("SELECT has_database_privilege('public', current_database(), 'CONNECT')").fetchone()
    inherit = SQL("NOINHERIT" if is_public else "INHERIT")
    db.execute(SQL("CREATE ROLE {} {} IN ROLE {}").format(role, inherit, Identifier(OWNER)))


def configure(db: psycopg.Connection, role: Identifier) -> None:
    """Make a role act as OWNER, with the settings of the original login, such as its search_path."""
    settings = dict(setting.split("=", 1) for (setting,) in db.execute(ROLE_SETTINGS, [ORIGINAL_USER]))
    db.execute(SQL("ALTER ROLE {} SET role = {}").format(role, Identifier(settings.pop("role", OWNER))))
    for name, value in settings.items():
        # As a literal in ALTER ROLE, a list would become one item. This may change search_path until the commit.
        db.execute("SELECT pg_catalog.set_config(%s, %s, true)", [name, value])
        db.execute(SQL("ALTER ROLE {} SET {} FROM CURRENT").format(role, Identifier(name)))


def enable(db: psycopg.Connection, user: str, password: str, *, exists: bool) -> None:
    role = Identifier(user)
    # Only a hash is sent, so the password cannot reach the server's log.
    hashed = db.pgconn.encrypt_password(password.encode(), user.encode(), b"scram-sha-256").decode()
    with db.transaction():
        if not exists:
            create(db, role)
        db.execute(SQL("ALTER ROLE {} LOGIN PASSWORD {}").format(role, hashed))
        if user != ORIGINAL_USER:
            configure(db, role)
    connect(user, password).close()


def retire(db: psycopg.Connection, user: str, *, can_log_in: bool) -> None:
    """Disable a role, and drop it unless it is in use. A later call tries again."""
    if can_log_in:
        db.execute(SQL("ALTER ROLE {} NOLOGIN PASSWORD NULL").format(Identifier(user)))
    # The connections of a dropped role keep working, and can no longer be found by its name.
    if not db.execute("SELECT 1 FROM pg_stat_activity WHERE usename = %s", [user]).fetchone():
        with contextlib.suppress(psycopg.errors.DependentObjectsStillExist, psycopg.errors.InsufficientPrivilege):
            db.execute(SQL("DROP ROLE {}").format(Identifier(user)))


def retire_original(db: psycopg.Connection) -> None:
    """Remove its password, but keep the role and what it owns. A superuser keeps its logins that need no password."""
    (is_superuser,) = db.execute("SELECT rolsuper FROM pg_roles WHERE rolname = %s", [ORIGINAL_USER]).fetchone()
    options = SQL("PASSWORD NULL" if is_superuser else "NOLOGIN PASSWORD NULL")
    db.execute(SQL("ALTER ROLE {} {}").format(Identifier(ORIGINAL_USER), options))


def apply() -> None:
    logins = read_logins()
    with connect(os.environ["PGUSER"], (SECRETS / "applier").read_text()) as db:
        # The application owns this database. Its functions and operators must not run with the applier's privileges.
        db.execute("SET search_path = pg_catalog, pg_temp")
        db.execute("SET statement_timeout = '5s'")
        roles = "SELECT rolname, rolcanlogin FROM pg_roles WHERE starts_with(rolname, %s) OR rolname = %s"
        can_log_in = dict(db.execute(roles, [PREFIX, ORIGINAL_USER]).fetchall())
        if ORIGINAL_USER and ORIGINAL_USER not in can_log_in:
            raise RefusedError("ORIGINAL_USER names no role")
        for user, password in logins.items():
            # Setting a password again changes its salt, after which PgBouncer cannot log in for its open clients.
            if not (can_log_in.get(user) and has_password(user, password)):
                enable(db, user, password, exists=user in can_log_in)
        failures = []
        for user in sorted(can_log_in.keys() - logins.keys()):
            try:
                if user != ORIGINAL_USER:
                    retire(db, user, can_log_in=can_log_in[user])
                elif can_log_in[user]:
                    retire_original(db)
            except psycopg.Error as error:
                failures.append(type(error).__name__)
        if failures:
            raise RefusedError(f"cannot retire every role that has left the secret: {', '.join(failures)}")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            apply()
        except (RefusedError, OSError, UnicodeError, psycopg.Error) as error:
            # Other messages can quote a value.
            sys.stderr.write(f"not applied: {error if isinstance(error, RefusedError) else type(error).__name__}\n")
            self.send_response(503)
        else:
            self.send_response(204)
        self.end_headers()


if __name__ == "__main__":
    HTTPServer(("127.0.0.1", 8080), Handler).serve_forever()
