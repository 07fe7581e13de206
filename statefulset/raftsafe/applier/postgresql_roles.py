"""What the applier reads of PostgreSQL's roles, and what a login must have because the original has it. Pure.

The original role keeps LOGIN, without which its scheduled jobs and its sessions on the server's socket would fail.
Only a superuser can see whether a role has a password. So the retired original also gets the expiry `RETIRED`, which
anybody can see, and which makes a password useless that a script sets again. Its own expiry moves to the `Record`.

A lock on the original also does not reach the logins with KEEP_ORIGINAL.
"""

import dataclasses
import json
import re
from dataclasses import dataclass
from typing import Final

RETIRED: Final = "1970-01-01 00:00:01+00"
NEVER: Final = "infinity"
NO_LIMIT: Final = -1
QUERY: Final = """
SELECT rolname, oid::bigint, rolname = current_user, rolcanlogin, rolsuper, rolreplication, rolconnlimit,
    coalesce(rolvaliduntil, 'infinity')::text, coalesce(shobj_description(oid, 'pg_authid'), ''),
    pg_has_role(oid, 'MEMBER WITH ADMIN OPTION'),
    coalesce(pg_has_role(oid, (SELECT oid FROM pg_roles WHERE rolname = %(owner)s), 'MEMBER'), false),
    coalesce(pg_has_role(oid, (SELECT oid FROM pg_roles WHERE rolname = %(owner)s), 'USAGE'), false)
FROM pg_roles WHERE starts_with(rolname, %(prefix)s) OR rolname IN (%(original)s, %(owner)s, current_user)
"""
_QUOTED_LISTS: Final = ("search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries")
"""The settings of a role whose items the server quotes. As one literal, such a list would become one item."""


@dataclass(frozen=True, repr=False)
class Role:
    """A row of QUERY."""

    name: str
    oid: int
    is_applier: bool
    can_log_in: bool
    is_superuser: bool
    replicates: bool
    connection_limit: int
    valid_until: str
    comment: str
    is_alterable: bool
    """The applier has the ADMIN option on it."""
    is_member: bool
    """Of the owner."""
    inherits: bool
    """From the owner."""


@dataclass(frozen=True, kw_only=True)
class Record:
    """The marker's comment. It is changed together with the original role, so a snapshot restores both."""

    follows_lock: bool
    """NOLOGIN is meant for the logins too. If the original had it before, as it has after 0.7.0 retired it, that holds
    from the first login that is created while it has LOGIN. Until then, a tool may only be restoring what it knew."""
    is_retired: bool = False
    valid_until: str = NEVER
    """The expiry that an administrator has last given the retired original."""
    leaves_logins: bool = False
    """A login of an earlier release differs from the original. Until none does, logins get only its lock."""

    def as_comment(self) -> str:
        return json.dumps({"raftsafe": dataclasses.asdict(self)})

    @staticmethod
    def from_comment(comment: str) -> Record | None:
        try:
            values = json.loads(comment)["raftsafe"]
            names = [field.name for field in dataclasses.fields(Record) if field.name in values]
            return Record(**{name: values[name] for name in names})
        except ValueError, TypeError, KeyError:
            return None


@dataclass(frozen=True)
class Limits:
    """What a login gets from the original role."""

    can_log_in: bool = True
    connection_limit: int = NO_LIMIT
    valid_until: str = NEVER

    @property
    def is_locked(self) -> bool:
        return not (self.can_log_in and self.connection_limit)

    @staticmethod
    def of(role: Role) -> Limits:
        return Limits(role.can_log_in, role.connection_limit, role.valid_until)


def limits_of_logins(original: Role, record: Record) -> Limits:
    is_limited = not original.is_superuser and (record.follows_lock or original.connection_limit != 0)
    valid_until = record.valid_until if original.valid_until == RETIRED else original.valid_until
    return Limits(
        can_log_in=original.can_log_in or not record.follows_lock,
        connection_limit=original.connection_limit if is_limited else NO_LIMIT,
        valid_until=valid_until if record.follows_lock or record.is_retired else NEVER,
    )


def ignores_role_at_login(version: int) -> bool:
    """Return whether this server_version_num ignores a role's setting `role`, which 16.6 and 17.2 have corrected."""
    return version in (160005, 170001)


def forgets_role(version: int) -> bool:
    """Return whether it does that, or loses the setting at DISCARD ALL."""
    return 160000 <= version <= 160005 or 170000 <= version <= 170001


def setting_items(name: str, value: str) -> tuple[str, ...]:
    """Return the literals that give a setting the value that the server has stored."""
    if name.lower() not in _QUOTED_LISTS:
        return (value,)
    items = re.findall(r'"((?:[^"]|"")*)"|([^,\s]+)', value) or [("", "")]
    # `SET FROM CURRENT` can store a name without quotes, and the server then reads it in lower case.
    fold = str.lower if name.lower() == "search_path" else str
    return tuple(fold(plain) or quoted.replace('""', '"') for quoted, plain in items)
