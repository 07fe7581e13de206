"""Compares the privileges of two accounts of MySQL or MariaDB, as SHOW GRANTS lists them. Pure."""

import re
from collections.abc import Iterable, Set
from dataclasses import dataclass
from typing import Final

from raftsafe.applier.mysql_text import Grant, mask_quoted

ALL: Final = "ALL PRIVILEGES"
_GRANT_OPTION: Final = "GRANT OPTION"
_DEFAULT_ROLE: Final = "SET DEFAULT ROLE"


@dataclass(frozen=True, order=True)
class Privilege:
    """One privilege on one object or column, a role, a choice of default roles, or one of MySQL's partial revokes."""

    verb: str
    what: str
    on: str = ""
    option: str = ""

    @property
    def grant(self) -> Grant:
        return self._statement(self.verb, self.option)

    def withdrawal(self, *, is_mariadb: bool) -> Grant:
        if self.verb == _DEFAULT_ROLE:
            return Grant(f"{_DEFAULT_ROLE} NONE {'FOR' if is_mariadb else 'TO'} ")
        return self._statement("REVOKE" if self.verb == "GRANT" else "GRANT")

    def _statement(self, verb: str, option: str = "") -> Grant:
        on = f" ON {self.on}" if self.on else ""
        return Grant(f"{verb} {self.what}{on} {'FROM' if verb == 'REVOKE' else 'TO'} ", option)

    def is_within(self, privileges: Set[Privilege]) -> bool:
        is_part_of_all = self.verb == "GRANT" and self.what != _GRANT_OPTION and "(" not in self.what
        return self in privileges or (is_part_of_all and Privilege("GRANT", ALL, self.on) in privileges)


def of(grants: Iterable[Grant]) -> frozenset[Privilege]:
    return frozenset(privilege for grant in grants for privilege in _of_line(grant))


def _of_line(grant: Grant) -> list[Privilege]:
    text = grant.before.rstrip().rpartition(" ")[0]
    if text.startswith(_DEFAULT_ROLE):
        return [Privilege(_DEFAULT_ROLE, text.removeprefix(_DEFAULT_ROLE).strip())]
    verb, _, text = text.partition(" ")
    at = mask_quoted(text).find(" ON ")
    if at < 0:
        return [Privilege(verb, role, option=grant.after) for role in _items(text)]
    names = [each for item in _items(text[:at]) for each in _by_column(item) if each != "USAGE"]
    return [Privilege(verb, each, text[at + len(" ON ") :]) for each in [*names, *[_GRANT_OPTION] * bool(grant.after)]]


def _items(text: str) -> list[str]:
    """Split at the commas that are outside names and parentheses."""
    return [text[slice(*item.span())].strip() for item in re.finditer(r"(?:[^,(]|\([^)]*\))+", mask_quoted(text))]


def _by_column(item: str) -> list[str]:
    word, has_columns, columns = item.partition(" (")
    return [f"{word} ({column})" for column in _items(columns.removesuffix(")"))] if has_columns else [item]


def lacking(wanted: Set[Privilege], present: Set[Privilege]) -> list[Privilege]:
    return sorted(privilege for privilege in wanted if not privilege.is_within(present))


def narrowed(before: Set[Privilege], after: Set[Privilege]) -> list[Grant]:
    """Return the statements that turn an ALL which has lost some privileges into the list of those that it has lost.

    Revoking just these from a login does not interrupt its other privileges, and what ALL means depends on the release.
    """
    statements = []
    for whole in (each for each in lacking(before, after) if each.what == ALL):
        kept = sorted(each.what for each in after if each.on == whole.on and each.is_within({whole}))
        statements += [Grant(f"REVOKE {', '.join(kept)} ON {whole.on} FROM ")] if kept else []
    return statements
