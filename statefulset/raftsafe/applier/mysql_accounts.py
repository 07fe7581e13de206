"""An account of MySQL or MariaDB, which is a user name with a host, and the verifiers of its passwords. Pure."""

import functools
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from raftsafe.applier import mysql_text

NATIVE: Final = "mysql_native_password"
CACHING_SHA2: Final = "caching_sha2_password"
SHA256: Final = "sha256_password"
MYSQL_QUERY: Final = "SELECT *, UNIX_TIMESTAMP(password_last_changed) AS changed_at FROM mysql.user"
MARIADB_QUERY: Final = "SELECT User, Host, Priv FROM mysql.global_priv WHERE host != ''"
ATTRIBUTE: Final = "raftsafe"
_SHA_CRYPT: Final = re.compile(r"\$(?:5|A\$(?P<thousands>[0-9A-F]{3}))\$(?P<salt>.{20})\$?(?P<digest>.{43})", re.DOTALL)
_LIMITS: Final = {
    "max_questions": "MAX_QUERIES_PER_HOUR",
    "max_updates": "MAX_UPDATES_PER_HOUR",
    "max_connections": "MAX_CONNECTIONS_PER_HOUR",
    "max_user_connections": "MAX_USER_CONNECTIONS",
}
_CERTIFICATE_RULES: Final = {"ssl_cipher": "CIPHER", "x509_issuer": "ISSUER", "x509_subject": "SUBJECT"}
_TLS_TYPES: Final = {"ANY": "SSL", 1: "SSL", "X509": "X509", 2: "X509"}
"""By the value in MySQL and in MariaDB."""


@dataclass(frozen=True, kw_only=True, repr=False)
class Account:
    user: str
    host: str
    plugin: str
    primary: str
    """The verifier of its password, or "" if that is empty."""
    others: tuple[str, ...]
    """The verifier of MySQL's secondary password, or those of MariaDB's alternatives."""
    admits_by_socket: bool
    changed_at: int
    """When a password was last set, in Unix seconds."""
    is_locked: bool
    is_expired: bool
    """An administrator has expired its password."""
    has_attribute: bool
    has_hourly_limit: bool
    rules: str
    """The clauses of ALTER USER for its need of TLS and its resource limits."""
    password_rules: str
    """Those for its password's lifetime, and for failed logins."""

    def has_password(self, password: bytes) -> bool:
        return any(is_verifier_of(verifier, password) for verifier in (self.primary, *self.others))

    @property
    def is_readable(self) -> bool:
        """Whether `has_password` understands its verifier."""
        return self.plugin not in (CACHING_SHA2, SHA256) or not self.primary or bool(_SHA_CRYPT.fullmatch(self.primary))


def from_mysql(row: Mapping[str, Any]) -> Account:
    """Read a row of MYSQL_QUERY."""
    attributes = json.loads(row.get("User_attributes") or "{}")
    secondary = attributes.get("additional_password")
    lifetime = row["password_lifetime"]
    password_rules = _lifetime(-1 if lifetime is None else lifetime)
    if locking := attributes.get("Password_locking"):
        days = locking["password_lock_time_days"]
        password_rules += f" FAILED_LOGIN_ATTEMPTS {locking['failed_login_attempts']:d}"
        password_rules += f" PASSWORD_LOCK_TIME {'UNBOUNDED' if days < 0 else int(days)}"
    return Account(
        user=row["User"],
        host=row["Host"],
        plugin=row["plugin"],
        primary=_text(row["authentication_string"]),
        others=(secondary,) if secondary else (),
        admits_by_socket=False,
        changed_at=int(row["changed_at"] or 0),
        is_locked=row["account_locked"] == "Y",
        is_expired=row["password_expired"] == "Y",  # noqa: S105
        has_attribute=ATTRIBUTE in attributes.get("metadata", {}),
        has_hourly_limit=bool(row["max_connections"] or row["max_questions"]),
        rules=_rules(row),
        password_rules=password_rules,
    )


def from_mariadb(row: Mapping[str, Any]) -> Account:
    """Read a row of MARIADB_QUERY."""
    values = json.loads(row["Priv"])
    methods = [each for each in values.get("auth_or", ()) if each]
    return Account(
        user=row["User"],
        host=row["Host"],
        plugin=NATIVE,
        primary=values.get("authentication_string", ""),
        others=tuple(filter(None, (each.get("authentication_string") for each in methods))),
        admits_by_socket=any(each.get("plugin") == "unix_socket" for each in (values, *methods)),
        changed_at=values.get("password_last_changed", 0),
        is_locked=values.get("account_locked", False),
        is_expired=values.get("password_last_changed") == 0,
        has_attribute=False,
        has_hourly_limit=bool(values.get("max_connections") or values.get("max_questions")),
        rules=f"{_rules(values)} MAX_STATEMENT_TIME {values.get('max_statement_time', 0):f}",
        password_rules=_lifetime(values.get("password_lifetime", -1)),
    )


def _text(value: str | bytes | None) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else value or ""


def _rules(values: Mapping[str, Any]) -> str:
    tls = _TLS_TYPES.get(values.get("ssl_type", ""), "NONE")
    if values.get("ssl_type") in ("SPECIFIED", 3):
        given = {word: _text(values[name]) for name, word in _CERTIFICATE_RULES.items() if values.get(name)}
        tls = " AND ".join(f"{word} {literal(text)}" for word, text in given.items()) or "X509"
    limits = " ".join(f"{word} {values.get(name, 0):d}" for name, word in _LIMITS.items())
    return f"REQUIRE {tls} WITH {limits}"


def _lifetime(days: int) -> str:
    return f"PASSWORD EXPIRE {'DEFAULT' if days < 0 else f'INTERVAL {days:d} DAY' if days else 'NEVER'}"


def literal(text: str) -> str:
    """Quote text for a session with an empty sql_mode."""
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def name(user: str, host: str) -> str:
    return f"{literal(user)}@{literal(host)}"


@functools.lru_cache(maxsize=1024)
def is_verifier_of(verifier: str, password: bytes) -> bool:
    """Compare without logging in, which only one host's account would answer, and which can count towards a lock."""
    if parts := _SHA_CRYPT.fullmatch(verifier):
        rounds = 1000 * int(parts["thousands"] or "5", 16)
        return parts["digest"] == mysql_text.sha256_crypt(password, parts["salt"].encode(), rounds)
    return verifier.upper() == mysql_text.native_verifier(password)


def has_appliers_salt(verifier: str) -> bool:
    """An applier's salt has only hexadecimal digits, and the server's has any characters. NATIVE has no salt."""
    parts = _SHA_CRYPT.fullmatch(verifier)
    return bool(parts and re.fullmatch("[0-9a-f]+", parts["salt"]))


def verifier(plugin: str, password: bytes, salt: str) -> str:
    if plugin == NATIVE:
        return mysql_text.native_verifier(password)
    if plugin == SHA256:
        return f"$5${salt}${mysql_text.sha256_crypt(password, salt.encode())}"
    return mysql_text.sha2_verifier(password, salt)


def word_as_verifier(plugin: str, word: str) -> str:
    """Return a verifier that spells a word. To find its password, one would have to invert the hash function."""
    text = f"raftsafe.{word}".ljust(mysql_text.SALT_CHARACTERS, ".")
    return f"*{text.encode().hex().upper()}" if plugin == NATIVE else f"$A$005${text}{'.' * 43}"


def spells(account: Account, word: str) -> bool:
    return account.primary == word_as_verifier(account.plugin, word) and not account.others
