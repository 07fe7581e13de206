"""Why a secret was not applied. docs/internals/wiring.md lists the codes.

A line contains no password, hash or user name from the secret. A line that starts with `warning:` does not fail the
check. A failed check is answered with 409 for a conflict, 425 while MySQL has no room for a password, and 503
otherwise. An invalid variable ends the program with code 2.
"""

import errno
import socket
import ssl
from enum import StrEnum


class Code(StrEnum):
    SETTINGS = "settings"
    SECRET = "secret"  # noqa: S105
    ADDRESS = "address"
    TLS = "tls"
    PASSWORD = "password"  # noqa: S105
    DATABASE = "database"
    ACCESS = "access"
    RIGHTS = "rights"
    TAKEOVER = "takeover"
    CONFLICT = "conflict"
    WAITING = "waiting"
    SERVER = "server"


class NotAppliedError(Exception):
    """Its texts go to the log, so they never hold a value, a hash or a user name from the secret."""

    def __init__(self, code: Code, cause: str, hint: str) -> None:
        super().__init__(f"{code}: {cause}; {hint}")
        self.code = code
        self.cause = cause
        self.hint = hint


class WrongPasswordError(NotAppliedError):
    """The server has refused a user's password."""

    def __init__(self, who: str) -> None:
        hint = "check that the user exists, and that it has the password in its secret"
        super().__init__(Code.PASSWORD, f"the server refuses the password of {who}", hint)


class NoRoomError(NotAppliedError):
    """The version has a third password, which waits. The logins in use work."""

    def __init__(self) -> None:
        hint = "the store goes on by itself when the older one's overlap has ended"
        super().__init__(Code.WAITING, "the user has room for two passwords, and pods may still use both", hint)


def unknown_host() -> NotAppliedError:
    return NotAppliedError(Code.ADDRESS, "the server's host name does not resolve", "check it, and its namespace")


def closed_port() -> NotAppliedError:
    return NotAppliedError(Code.ADDRESS, "nothing listens on the server's port", "check the port, and that it runs")


def no_answer() -> NotAppliedError:
    hint = "check its address and load, NetworkPolicies and firewalls"
    return NotAppliedError(Code.ADDRESS, "the server does not answer in time", hint)


def lost_connection() -> NotAppliedError:
    hint = "check that it runs; if it requires TLS, set TLS_CA_FILE or TLS_MODE"
    return NotAppliedError(Code.ADDRESS, "the server has closed the connection", hint)


def tls_required() -> NotAppliedError:
    return NotAppliedError(Code.TLS, "the server requires TLS", "set TLS_CA_FILE or TLS_MODE")


def tls_missing() -> NotAppliedError:
    hint = "turn it on; if you trust the network instead, set TLS_MODE=insecure"
    return NotAppliedError(Code.TLS, "TLS is demanded, and the server offers none", hint)


def untrusted_certificate() -> NotAppliedError:
    hint = "set TLS_CA_FILE to the CA that has signed it, and check that it has not expired"
    return NotAppliedError(Code.TLS, "the server's certificate is not trusted", hint)


def certificate_of_another_host() -> NotAppliedError:
    hint = "connect to a name in the certificate, or set TLS_MODE=verify-ca"
    return NotAppliedError(Code.TLS, "the server's certificate is for another host name", hint)


def read_only() -> NotAppliedError:
    return NotAppliedError(Code.SERVER, "the server is read-only", "connect the applier to the primary server")


def closed_original() -> NotAppliedError:
    hint = "to let the application in again, lift that on the original user"
    return NotAppliedError(Code.ACCESS, "the original user is locked or has expired, so no login works", hint)


def replica_uses_login() -> NotAppliedError:
    return NotAppliedError(
        Code.TAKEOVER,
        "a replica or its monitor uses the application's login, which a rotation would end, so nothing was changed",
        "give it a login of its own; if it is a pod that gets the secret, stop it until the applier is ready",
    )


def network_failure(error: BaseException | None) -> NotAppliedError | None:
    """Explain a driver's exception by the error of the socket that has caused it, if there is one."""
    while error is not None and not isinstance(error, OSError):
        error = error.__cause__ or error.__context__
    if error is None:
        return None
    if isinstance(error, ssl.SSLCertVerificationError):
        return certificate_of_another_host() if "mismatch" in error.verify_message else untrusted_certificate()
    if isinstance(error, ssl.SSLError):
        hint = "check that the port serves TLS, and asks for no client certificate"
        return NotAppliedError(Code.TLS, f"TLS has failed ({error.reason})", hint)
    if isinstance(error, socket.gaierror):
        return unknown_host()
    if isinstance(error, ConnectionRefusedError):
        return closed_port()
    if isinstance(error, TimeoutError) or error.errno in (errno.EHOSTUNREACH, errno.ENETUNREACH):
        return no_answer()
    return lost_connection()
