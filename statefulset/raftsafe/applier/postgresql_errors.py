"""Explains psycopg's errors. The server's messages can quote a value, so none is passed on as it is."""

import re
from collections.abc import Callable
from typing import Final

import psycopg

from raftsafe.applier import errors
from raftsafe.applier.errors import Code, NotAppliedError, WrongPasswordError

_NETWORK: Final[dict[str, Callable[[], NotAppliedError]]] = {
    "does not support SSL": errors.tls_missing,
    "certificate verify failed": errors.untrusted_certificate,
    "root certificate file": errors.untrusted_certificate,
    "does not match host name": errors.certificate_of_another_host,
    "resolve host": errors.unknown_host,
    "translate host name": errors.unknown_host,
    "Connection refused": errors.closed_port,
    "timeout expired": errors.no_answer,
    "timed out": errors.no_answer,
    "closed the connection": errors.lost_connection,
}


class RoleIsFullError(NotAppliedError):
    """The server has accepted the password, and the role has as many connections as it may have."""


def of_login(error: psycopg.Error, who: str) -> NotAppliedError:
    """libpq has no codes for a failed login, so this reads the message, in English."""
    message = str(error)
    if "password authentication failed" in message:
        return WrongPasswordError(who)
    if "too many connections for role" in message:
        return RoleIsFullError(Code.ACCESS, f"{who} has reached its connection limit", "raise it")
    if re.search(r'database ".*" does not exist', message):
        return NotAppliedError(Code.DATABASE, "the database in PGDATABASE does not exist", "correct its name")
    if "permission denied for database" in message:
        hint = "GRANT CONNECT ON DATABASE to the applier, and to the original role or OWNER even if it is a superuser"
        return NotAppliedError(Code.RIGHTS, f"{who} may not connect to the database", hint)
    if "pg_hba.conf" in message:
        how = "with" if "SSL encryption" in message else "without"
        hint = "add a scram-sha-256 rule for `+` and the original role; if the rules require TLS, set TLS_CA_FILE"
        return NotAppliedError(Code.ACCESS, f"pg_hba.conf does not admit {who} from this pod {how} TLS", hint)
    for words, explain in _NETWORK.items():
        if words in message:
            return explain()
    # A failed login never quotes a password. It quotes names, and each language has its own quotation marks.
    reason = re.split(r"""["'«»„“”「\n]""", message.partition("\n")[0].rpartition(" failed: ")[2])[0].strip()
    return NotAppliedError(Code.SERVER, f"{who} cannot log in ({reason})", "see the server's log")


def of_statement(error: psycopg.Error, action: str, needs: str) -> NotAppliedError:
    """`needs` is the hint for a missing privilege."""
    if isinstance(error, psycopg.errors.InsufficientPrivilege):
        return NotAppliedError(Code.RIGHTS, f"the applier may not {action}", needs)
    if isinstance(error, psycopg.errors.ReadOnlySqlTransaction):
        return errors.read_only()
    if isinstance(error, psycopg.OperationalError) and not error.sqlstate:
        return errors.lost_connection()
    cause = f"cannot {action} ({type(error).__name__}, SQLSTATE {error.sqlstate})"
    return NotAppliedError(Code.SERVER, cause, "see the server's log")
