"""The environment variables of `safe-applier`. An empty variable counts as unset.

ORIGINAL_USER defaults to the part of the secret's user name before `_login_`. USER_PREFIX defaults to OWNER or the
original user, followed by `_login_`. With OWNER but no ORIGINAL_USER, no existing login is taken over. PGUSER,
PGSSLMODE and PGSSLROOTCERT work too. With TLS_MODE=insecure, PostgreSQL and MySQL connections use TLS if the server
offers it, and verify nothing. That is the default only for a server in the applier's own pod.
"""

import ipaddress
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftsafe.applier.errors import Code, NotAppliedError
from raftsafe.applier.kinds import BY_HOST_VARIABLE, Kind, UserName

_TLS_MODES: Final = ("verify-full", "verify-ca", "require", "insecure")


@dataclass(frozen=True, kw_only=True)
class Settings:
    """An empty text or tuple means that the value is derived, or not needed."""

    host_variable: str
    """The one of PGHOST, MYSQL_HOST and REDIS_HOSTS that is set, which selects the kind of server."""
    hosts: tuple[str, ...]
    mysql_port: int
    listen_port: int
    secret: Path
    own_secret: Path
    own_user: str
    user_field: str
    password_field: str
    original_user: str
    user_prefix: str
    owner: str
    keep_original: bool
    grants: tuple[str, ...]
    skip_settings: tuple[str, ...]
    redis_user: str
    tls_mode: str
    tls_ca_file: str

    @property
    def kind(self) -> Kind:
        return BY_HOST_VARIABLE[self.host_variable]


def from_environment(environment: Mapping[str, str]) -> Settings:
    """Raises NotAppliedError."""
    env = {name: value for name, value in environment.items() if value}
    chosen = [name for name in BY_HOST_VARIABLE if env.get(name, "").strip(", ")]
    if len(chosen) != 1:
        raise _invalid("the database is not clear", f"set exactly one of {', '.join(BY_HOST_VARIABLE)}")
    (variable,) = chosen
    kind = BY_HOST_VARIABLE[variable]
    is_postgresql = kind is Kind.POSTGRESQL
    user_stays = kind.value.user_name is UserName.STAYS
    if is_postgresql and "PGDATABASE" not in env:
        raise _invalid("PGDATABASE is not set", "set it to the application's database")
    owner = env.get("OWNER", "") if is_postgresql else ""
    if "USER_PREFIX" in env and not (owner or "ORIGINAL_USER" in env or user_stays):
        raise _invalid("USER_PREFIX is set without ORIGINAL_USER", "set that to the application's existing login")
    folder = Path(env.get("SECRETS_DIR", "/run/secrets/raftsafe"))
    return Settings(
        host_variable=variable,
        # libpq reads a list in PGHOST by itself.
        hosts=(env[variable],) if kind.value.replicates_users else _split(env[variable], ","),
        mysql_port=_port(env, "MYSQL_TCP_PORT", 3306),
        listen_port=_port(env, "LISTEN_PORT", 8080),
        secret=folder / env.get("SECRET", "db"),
        own_secret=folder / env.get("APPLIER_SECRET", "applier"),
        own_user=env.get("APPLIER_USER", env.get("PGUSER", "applier") if is_postgresql else "applier"),
        user_field=env.get("USER_FIELD", ""),
        password_field=env.get("PASSWORD_FIELD", ""),
        original_user=env.get("ORIGINAL_USER", ""),
        user_prefix=env.get("USER_PREFIX", ""),
        owner=owner,
        keep_original=_keep_original(env, user_stays=user_stays),
        grants=_split(env.get("GRANTS", ""), ";"),
        skip_settings=_split(env.get("SKIP_SETTINGS", "").lower(), ","),
        redis_user=env.get("REDIS_USER", ""),
        tls_mode=_tls_mode(env, variable),
        tls_ca_file=env.get("TLS_CA_FILE", ""),
    )


def _invalid(cause: str, hint: str) -> NotAppliedError:
    return NotAppliedError(Code.SETTINGS, cause, hint)


def _split(text: str, separator: str) -> tuple[str, ...]:
    return tuple(item.strip() for item in text.split(separator) if item.strip())


def _port(env: Mapping[str, str], name: str, default: int) -> int:
    text = env.get(name, str(default))
    if not (text.isdecimal() and 0 < int(text) < 65536):
        raise _invalid(f"{name} is not a port", "set it to a number from 1 to 65535")
    return int(text)


def _keep_original(env: Mapping[str, str], *, user_stays: bool) -> bool:
    text = env.get("KEEP_ORIGINAL", "false").lower()
    if text not in ("true", "false"):
        raise _invalid("KEEP_ORIGINAL is not valid", 'set it to "true" or "false"')
    if text == "true" and user_stays:
        raise _invalid("KEEP_ORIGINAL does not apply to Redis", "give the application a user of its own")
    return text == "true"


def _tls_mode(env: Mapping[str, str], host_variable: str) -> str:
    """Return "" for the default of the driver."""
    file = env.get("TLS_CA_FILE")
    mode = env.get("TLS_MODE", "verify-full" if file else "")
    if mode and mode not in _TLS_MODES:
        raise _invalid("TLS_MODE is not valid", f"set it to one of {', '.join(_TLS_MODES)}")
    if file and not (os.path.isfile(file) and os.access(file, os.R_OK)):
        raise _invalid("TLS_CA_FILE names no readable file", "mount the server's CA certificate there")
    if mode == "verify-ca" and not file:
        raise _invalid("TLS_MODE=verify-ca would trust any public certificate", "set TLS_CA_FILE too")
    libpq_decides = host_variable == "PGHOST" and ("PGSSLMODE" in env or env.get("PGSSLROOTCERT") == "system")
    if not (mode or libpq_decides or all(map(_is_local, _split(env[host_variable], ",")))):
        hint = "set TLS_CA_FILE to its CA certificate; if you trust the network instead, set TLS_MODE=insecure"
        raise _invalid("the database would get passwords without proving who it is", hint)
    return "" if mode == "insecure" else mode


def _is_local(host: str) -> bool:
    """Return whether a host, with or without a port, is a loopback address or the path of a socket."""
    name = host if host == "::1" else re.sub(r":\d+$", "", host).strip("[]")
    try:
        return name == "localhost" or name.startswith("/") or ipaddress.ip_address(name).is_loopback
    except ValueError:
        return False
