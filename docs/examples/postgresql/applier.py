"""Makes PostgreSQL accept exactly the logins in a secret. raftsafe calls it through `verify`.

Each login role acts as the role OWNER, which therefore owns all tables. Run one replica per database server.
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
OWNER = os.environ["OWNER"]
PREFIX = f"{OWNER}_login_"  # no role without this prefix is ever changed
MAX_NAME_BYTES = 63


class RefusedError(Exception):
    """The secret cannot be applied. The message contains no value."""


def read_logins() -> dict[str, str]:
    """Return the password of each user. A secret without overlap lacks some files, and is not applied."""
    directory = (SECRETS / "db").resolve()  # once, so that all files are from one version
    logins: dict[str, str] = {}
    for suffix in ("", ".previous", ".next"):
        user, password = ((directory / f"{field}{suffix}").read_bytes().decode() for field in ("user", "password"))
        if not user.startswith(PREFIX) or len(user.encode()) > MAX_NAME_BYTES or not user.isprintable():
            raise RefusedError(f"a user name must start with {PREFIX} and have at most {MAX_NAME_BYTES} bytes")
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


def enable(db: psycopg.Connection, user: str, password: str, *, exists: bool) -> None:
    role, owner = Identifier(user), Identifier(OWNER)
    # Only a hash is sent, so the password cannot reach the server's log.
    hashed = db.pgconn.encrypt_password(password.encode(), user.encode(), b"scram-sha-256").decode()
    with db.transaction():
        if not exists:
            db.execute(SQL("CREATE ROLE {} NOINHERIT IN ROLE {}").format(role, owner))
        db.execute(SQL("ALTER ROLE {} LOGIN PASSWORD {}").format(role, hashed))
        db.execute(SQL("ALTER ROLE {} SET role = {}").format(role, owner))
    connect(user, password).close()


def retire(db: psycopg.Connection, user: str, *, can_log_in: bool) -> None:
    """Disable a role, and drop it unless it is in use. A later call tries again."""
    if can_log_in:
        db.execute(SQL("ALTER ROLE {} NOLOGIN PASSWORD NULL").format(Identifier(user)))
    # The connections of a dropped role keep working, and can no longer be found by its name.
    if not db.execute("SELECT 1 FROM pg_stat_activity WHERE usename = %s", [user]).fetchone():
        with contextlib.suppress(psycopg.errors.DependentObjectsStillExist, psycopg.errors.InsufficientPrivilege):
            db.execute(SQL("DROP ROLE {}").format(Identifier(user)))


def apply() -> None:
    logins = read_logins()
    with connect(os.environ["PGUSER"], (SECRETS / "applier").read_text()) as db:
        db.execute("SET statement_timeout = '5s'")
        roles = db.execute("SELECT rolname, rolcanlogin FROM pg_roles WHERE starts_with(rolname, %s)", [PREFIX])
        can_log_in = dict(roles.fetchall())
        for user, password in logins.items():
            # Setting a password again changes its salt, after which PgBouncer cannot log in for its open clients.
            if not (can_log_in.get(user) and has_password(user, password)):
                enable(db, user, password, exists=user in can_log_in)
        failures = []
        for user in sorted(can_log_in.keys() - logins.keys()):
            try:
                retire(db, user, can_log_in=can_log_in[user])
            except psycopg.Error as error:
                failures.append(type(error).__name__)
        if failures:
            raise RefusedError(f"cannot retire every other role that starts with {PREFIX}: {', '.join(failures)}")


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
