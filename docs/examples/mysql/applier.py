"""Makes MySQL or MariaDB accept exactly the logins in a secret. raftsafe calls it through `verify`.

Each rotation makes a user with the privileges in GRANTS, for the same hosts as ORIGINAL_USER, the existing login.
A retired user is locked, and never dropped, because the views, triggers and routines that it has defined run as it.
MYSQL_HOST must name the primary server. Run one replica.
"""

import hashlib
import os
import secrets
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import NamedTuple

import pymysql
from pymysql.constants import ER
from pymysql.cursors import Cursor

SECRETS = Path("/run/secrets/raftsafe")
SECRET = os.environ.get("SECRET", "db")
FIELDS = os.environ.get("USER_FIELD", "user"), os.environ.get("PASSWORD_FIELD", "password")
SERVER = {"host": os.environ["MYSQL_HOST"], "port": int(os.environ.get("MYSQL_TCP_PORT", "3306"))}
GRANTS = os.environ["GRANTS"].split(";")
ORIGINAL_USER = os.environ["ORIGINAL_USER"]
PREFIX = os.environ.get("USER_PREFIX") or f"{ORIGINAL_USER}_login_"  # only these and ORIGINAL_USER are ever changed
MYSQL_ACCOUNTS = "SELECT user, host, ssl_type != '', account_locked = 'Y' FROM mysql.user"
MARIADB_ACCOUNTS = """
SELECT user, host, JSON_VALUE(priv, '$.ssl_type') > 0, JSON_CONTAINS(priv, 'true', '$.account_locked')
FROM mysql.global_priv
"""


class Account(NamedTuple):
    user: str
    host: str
    needs_tls: bool
    is_locked: bool


class RefusedError(Exception):
    """The secret cannot be applied. The message contains no value."""


def read_logins() -> dict[str, str]:
    """Return the password of each user. A secret without overlap lacks some files, and is not applied."""
    directory = (SECRETS / SECRET).resolve()  # once, so that all files are from one version
    logins: dict[str, str] = {}
    for suffix in ("", ".previous", ".next"):
        user, password = ((directory / f"{field}{suffix}").read_bytes().decode() for field in FIELDS)
        if user != ORIGINAL_USER and not user.startswith(PREFIX):
            raise RefusedError(f"a user name must be ORIGINAL_USER, or start with {PREFIX}")
        if not password or not password.isprintable():
            raise RefusedError("a password must be one line of text")
        if logins.setdefault(user, password) != password:
            raise RefusedError("a new password needs a new user name")
    return logins


def connect(user: str, password: str) -> pymysql.Connection:
    """Log in. A server that stops responding causes an error. For TLS, add ssl_ca and ssl_verify_identity."""
    limits = {"connect_timeout": 3, "read_timeout": 5, "write_timeout": 5}
    return pymysql.connect(user=user, password=password.encode(), autocommit=True, **SERVER, **limits)


def has_password(user: str, password: str) -> bool:
    try:
        connect(user, password).close()
    except pymysql.OperationalError as error:
        if error.args[0] == ER.ACCESS_DENIED_ERROR:
            return False
        raise
    return True


def is_mariadb(db: Cursor) -> bool:
    return "MariaDB" in db.connection.get_server_info()


def read_accounts(db: Cursor) -> list[Account]:
    db.execute(MARIADB_ACCOUNTS if is_mariadb(db) else MYSQL_ACCOUNTS)
    return [each for each in map(Account._make, db) if each.user == ORIGINAL_USER or each.user.startswith(PREFIX)]


def quoted(db: Cursor, account: Account) -> str:
    return db.mogrify("%s@%s", [account.user, account.host])


def identified_by(db: Cursor, password: str) -> str:
    """MySQL keeps passwords out of its logs. MariaDB does not, so it gets only the hash."""
    if not is_mariadb(db):
        return db.mogrify("IDENTIFIED BY %s", [password])
    hashed = hashlib.sha1(hashlib.sha1(password.encode()).digest()).hexdigest()  # noqa: S324
    return f"IDENTIFIED BY PASSWORD '*{hashed.upper()}'"


def enable(db: Cursor, account: Account, password: str) -> None:
    """These statements have no transaction, so the account stays locked until it is complete."""
    name, identified = quoted(db, account), identified_by(db, password)
    if account.user != ORIGINAL_USER:
        tls = "SSL" if account.needs_tls else "NONE"
        db.execute(f"CREATE USER IF NOT EXISTS {name} {identified} REQUIRE {tls} ACCOUNT LOCK")
        for privileges in GRANTS:
            db.execute(f"GRANT {privileges} TO {name}")
    db.execute(f"ALTER USER {name} {identified} ACCOUNT UNLOCK")


def retire(db: Cursor, account: Account) -> None:
    """Also replace the password, so that unlocking the account does not bring it back."""
    unknown = f"{secrets.token_urlsafe(21)}aA1-"  # has every kind of character that a password policy can demand
    db.execute(f"ALTER USER {quoted(db, account)} {identified_by(db, unknown)} ACCOUNT LOCK")


def describe(error: Exception) -> str:
    """Return the type, and the server's error number. The message can quote a value."""
    return " ".join([type(error).__name__, *(str(each) for each in error.args[:1] if isinstance(each, int))])


def apply() -> None:
    logins = read_logins()
    with connect("applier", (SECRETS / "applier").read_text()) as connection, connection.cursor() as db:
        accounts = read_accounts(db)
        originals = [each for each in accounts if each.user == ORIGINAL_USER]
        if not originals:
            raise RefusedError("ORIGINAL_USER names no user")
        unlocked = {(each.user, each.host) for each in accounts if not each.is_locked}
        for user, password in logins.items():
            if not (all((user, each.host) in unlocked for each in originals) and has_password(user, password)):
                for original in originals:
                    enable(db, original._replace(user=user), password)
                connect(user, password).close()
        failures = []
        for account in accounts:
            try:
                if account.user not in logins and not account.is_locked:
                    retire(db, account)
            except pymysql.Error as error:
                failures.append(f"{describe(error)} for the host {account.host}")
        if failures:
            raise RefusedError(f"cannot retire every user that has left the secret: {', '.join(failures)}")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            apply()
        except (RefusedError, OSError, UnicodeError, pymysql.Error) as error:
            sys.stderr.write(f"not applied: {error if isinstance(error, RefusedError) else describe(error)}\n")
            self.send_response(503)
        else:
            self.send_response(204)
        self.end_headers()


if __name__ == "__main__":
    HTTPServer(("127.0.0.1", 8080), Handler).serve_forever()
