"""The applier's connection to MySQL or MariaDB. It turns the driver's errors, which can quote a value, into ours."""

import collections
import secrets
import ssl
from collections.abc import Callable, Iterable
from typing import Any, Final

import pymysql

from raftsafe.applier import errors, mysql_text
from raftsafe.applier import mysql_accounts as accounts
from raftsafe.applier.errors import Code, NotAppliedError, WrongPasswordError
from raftsafe.applier.mysql_accounts import Account
from raftsafe.applier.secret import Login, Secret
from raftsafe.applier.settings import Settings

READ_USERS: Final = "GRANT SELECT ON mysql.* TO ACCOUNT"
_LIMITS: Final = {"connect_timeout": 3, "read_timeout": 5, "write_timeout": 5}
# The numbers of errors.
_WRONG_PASSWORD: Final = (1045, 1698)
_DENIED: Final = (1044, 1045, 1142, 1143, 1227, 1370, 1410, 1698)
_READ_ONLY: Final = (1290, 1836)
_HOST_REFUSED: Final = (1129, 1130)
_LOCKED_OR_EXPIRED: Final = (1820, 1862, 3118, 3955, 4151)
_OVER_USERS_LIMIT: Final = (1203, 1226)
_NO_SUCH_OBJECT: Final = (1054, 1146, 1305)
_TLS_REQUIRED: Final = 3159
_TLS_MISSING: Final = 2026
_CONNECTION_LOST: Final = (2006, 2013)

seen: collections.deque[Login] = collections.deque(maxlen=32)
"""The logins that the secret has had lately. A verifier has a salt, so only its password can identify it again."""
proven: collections.deque[Login] = collections.deque(maxlen=2)
"""The last logins that have worked."""


class NoSuchObjectError(NotAppliedError):
    """A statement names a table, a column or a routine that does not exist."""


class _OverLimitError(NotAppliedError):
    """The server has accepted the password, and the user has used up a limit."""


def _remember(memory: collections.deque[Login], logins: Iterable[Login]) -> None:
    for login in logins:
        if login in memory:
            memory.remove(login)
        memory.append(login)


class Connection:
    def __init__(self, host: str, secret: Secret, settings: Settings) -> None:
        self._host = host
        self._secret = secret
        self._settings = settings
        self._db = _connect(host, secret.own, settings, "the applier")
        self.is_mariadb = "MariaDB" in self._db.get_server_info()
        _remember(seen, secret.logins)

    def close(self) -> None:
        self._db.close()

    def set_up(self) -> None:
        """Choose how text is quoted, also in SHOW GRANTS. A statement must not outwait the applier, and act later."""
        self.run("SET SESSION sql_mode = '', sql_quote_show_create = 1, lock_wait_timeout = 3", "set up its session")

    def run(self, statement: str, action: str, needs: str = "GRANT CREATE USER ON *.* TO ACCOUNT") -> list[Any]:
        """Return the rows, as dictionaries. `needs` is the statement that gives the applier, as ACCOUNT, the right."""
        try:
            with self._db.cursor(pymysql.cursors.DictCursor) as cursor:
                cursor.execute(statement)
                return list(cursor.fetchall())
        except (pymysql.Error, OSError) as error:
            raise self._failure(error, action, needs) from None

    def _failure(self, error: Exception, action: str, needs: str) -> NotAppliedError:
        if "strict-password-validation" in str(error):
            hint = "set strict_password_validation=OFF, because the applier sends only hashes"
            return NotAppliedError(Code.SERVER, "the server refuses a password's hash", hint)
        if _number(error) in _READ_ONLY:
            return errors.read_only()
        if _number(error) in _NO_SUCH_OBJECT:
            return NoSuchObjectError(Code.SERVER, f"cannot {action} (error {_number(error)})", "create the object")
        if _number(error) not in _DENIED:
            return _other_failure(error, f"cannot {action}")
        if "SYSTEM_USER" in str(error):
            needs = "GRANT SYSTEM_USER ON *.* TO ACCOUNT"
        user = self._secret.own.user
        hint = needs.replace(" TO ACCOUNT", f" TO {user if user.isidentifier() else accounts.literal(user)}")
        return NotAppliedError(Code.RIGHTS, f"the applier may not {action}", hint)

    def accounts(self, is_managed: Callable[[str], bool]) -> list[Account]:
        """Read the accounts of the managed users. Raises NotAppliedError unless the original user has one."""
        query, read = (
            (accounts.MARIADB_QUERY, accounts.from_mariadb)
            if self.is_mariadb
            else (accounts.MYSQL_QUERY, accounts.from_mysql)
        )
        found = [read(row) for row in self.run(query, "read the users", READ_USERS) if is_managed(row["User"])]
        if not any(account.user == self._secret.original for account in found):
            hint = "check ORIGINAL_USER, or else the user name in the secret and its pattern"
            raise NotAppliedError(Code.TAKEOVER, "the original user does not exist", hint)
        return found

    def identified(self, plugin: str, password: bytes) -> str:
        """Return the clause that sets a password. It has only a verifier, so that the password cannot reach a log."""
        salt = secrets.token_hex(mysql_text.SALT_CHARACTERS // 2)
        return self.identified_as(plugin, accounts.verifier(plugin, password, salt))

    def identified_as(self, plugin: str, verifier: str) -> str:
        return f"IDENTIFIED {'VIA' if self.is_mariadb else 'WITH'} {plugin} AS '{verifier}'"

    def log_in(self, login: Login, own: list[Account]) -> None:
        """Log in as the application does. `own` are the accounts of that user."""
        if login in proven and any(account.has_hourly_limit for account in own):  # the application needs all of that
            return
        who = "the original user" if login.user == self._secret.original else "a generated user"
        try:
            _connect(self._host, login, self._settings, who).close()
        except _OverLimitError:
            pass
        except WrongPasswordError:
            if not any(account.has_password(login.password) for account in own):
                raise
            hint = "check which of its accounts matches the applier's address, and that it needs no client certificate"
            raise NotAppliedError(Code.ACCESS, f"{who} has the password, but is refused from this pod", hint) from None
        _remember(proven, [login])

    def check_no_replica_uses(self, login: Login) -> None:
        """Raise NotAppliedError if a replica has this user's login. Every user may see its own connections."""
        query = """SELECT 1 FROM information_schema.processlist
            WHERE command LIKE 'Binlog Dump%' AND user = SUBSTRING_INDEX(USER(), '@', 1)"""
        try:
            with _connect(self._host, login, self._settings, "the original user") as db, db.cursor() as cursor:
                has_replica = cursor.execute(query)
        except (pymysql.Error, OSError) as error:
            raise _other_failure(error, "cannot list the original user's connections") from None
        if has_replica:
            raise errors.replica_uses_login()


def _tls_context(settings: Settings) -> ssl.SSLContext | None:
    """Without one, the driver uses TLS if the server offers it, and does not check the certificate."""
    if not settings.tls_mode:
        return None
    try:
        context = ssl.create_default_context(cafile=settings.tls_ca_file or None)
    except OSError:
        raise NotAppliedError(Code.TLS, "TLS_CA_FILE holds no certificate", "mount the CA there, as PEM") from None
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the certificates that MySQL generates fail this
    context.check_hostname = settings.tls_mode == "verify-full"
    if settings.tls_mode == "require":
        context.verify_mode = ssl.CERT_NONE
    return context


def _connect(host: str, login: Login, settings: Settings, who: str) -> Any:
    options = {"port": settings.mysql_port, "ssl": _tls_context(settings), "autocommit": True, **_LIMITS}
    try:
        return pymysql.connect(host=host, user=login.user, password=login.password, **options)
    except (pymysql.Error, OSError) as error:
        raise _login_failure(error, who) from None


def _number(error: Exception) -> int:
    return error.args[0] if error.args and isinstance(error.args[0], int) else 0


def _login_failure(error: Exception, who: str) -> NotAppliedError:
    number = _number(error)
    if number in _WRONG_PASSWORD:
        return WrongPasswordError(who)
    if number in _HOST_REFUSED:
        return NotAppliedError(Code.ACCESS, "the server does not admit this pod's address", "check the users' hosts")
    if number in _LOCKED_OR_EXPIRED:
        return NotAppliedError(Code.ACCESS, f"{who} is locked, or its password has expired", "use ALTER USER on it")
    if number in _OVER_USERS_LIMIT:
        return _OverLimitError(Code.ACCESS, f"{who} has used up a resource limit", "raise it, or wait")
    if number == _TLS_REQUIRED:
        return errors.tls_required()
    if number == _TLS_MISSING:
        return errors.tls_missing()
    return _other_failure(error, f"{who} cannot log in")


def _other_failure(error: Exception, cause: str) -> NotAppliedError:
    if failure := errors.network_failure(error):
        return failure
    if _number(error) in _CONNECTION_LOST:
        return errors.lost_connection()
    return NotAppliedError(Code.SERVER, f"{cause} (error {_number(error)})", "look that up in the server's manual")
