"""Keeps a login's settings and objects those of the role that it acts as."""

from collections.abc import Mapping
from typing import Final

from psycopg.sql import SQL, Identifier, Literal

from raftsafe.applier.postgresql_connection import Connection
from raftsafe.applier.postgresql_roles import setting_items

RoleSettings = Mapping[tuple[str, str], tuple[str, ...]]
"""The literals of each setting, by its database or "", and its name."""

_ROLE_SETTINGS: Final = """
SELECT coalesce(datname, ''), unnest(setconfig) FROM pg_db_role_setting
JOIN pg_roles ON pg_roles.oid = setrole LEFT JOIN pg_database ON pg_database.oid = setdatabase WHERE rolname = %s
"""
_DATABASES_WITH_OBJECTS: Final = """
SELECT DISTINCT coalesce(datname, current_database()) FROM pg_shdepend
JOIN pg_roles ON pg_roles.oid = refobjid LEFT JOIN pg_database ON pg_database.oid = dbid
WHERE refclassid = 'pg_authid'::regclass AND deptype = 'o' AND rolname = %s
AND classid NOT IN ('pg_default_acl'::regclass, 'pg_user_mapping'::regclass) ORDER BY 1
"""
"""REASSIGN OWNED skips those two kinds."""


def settings_of(db: Connection, role: str) -> RoleSettings:
    stored = ((database, *text.split("=", 1)) for database, text in db.driver.execute(_ROLE_SETTINGS, [role]))
    return {(database, name): setting_items(name, value) for database, name, value in stored}


def give_settings(db: Connection, role: str, wanted: RoleSettings) -> bool:
    """Return whether a setting had to be changed. None is ever set in the applier's session."""
    present = settings_of(db, role)
    changed = [key for key in {**wanted, **present} if wanted.get(key) != present.get(key)]
    for database, name in changed:
        scope = SQL("IN DATABASE {}").format(Identifier(database)) if database else SQL("")
        parts = Identifier(role), scope, Identifier(*name.split("."))
        needs = f"GRANT SET ON PARAMETER {name} TO {db.applier}, or do without it: SKIP_SETTINGS={name}"
        with db.attempt(f"copy the original role's setting {name}", needs):
            if (database, name) in wanted:
                db.run("ALTER ROLE {} {} SET {} = {}", *parts, SQL(", ").join(map(Literal, wanted[database, name])))
            else:
                db.run("ALTER ROLE {} {} RESET {}", *parts)
    return bool(changed)


def databases_with_objects_of(db: Connection, role: str) -> list[str]:
    return [name for (name,) in db.driver.execute(_DATABASES_WITH_OBJECTS, [role])]


def hand_over(db: Connection, login: str, owner: str) -> None:
    """Give the owner what a login has created without acting as it. The next login could not use that.

    The login itself has the privileges for this, and the applier may act as it until the transaction ends. A table that
    is in use is left for the next check, because queries would queue behind the wait for its lock.
    """
    role = Identifier(login)
    with db.attempt("give the owner what a login has created"), db.driver.transaction():
        db.run("SET LOCAL lock_timeout = '200ms'")
        needs_grant = not db.finds("SELECT 1 WHERE pg_has_role(%s, 'SET')", login)
        if needs_grant:
            db.run("GRANT {} TO CURRENT_USER WITH SET TRUE, INHERIT FALSE", role)
        db.run("SET LOCAL ROLE {0}; REASSIGN OWNED BY {0} TO {1}; SET LOCAL ROLE NONE", role, Identifier(owner))
        if needs_grant:
            db.run("REVOKE {} FROM CURRENT_USER", role)
