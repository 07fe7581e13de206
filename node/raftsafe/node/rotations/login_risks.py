"""Decides which logins a rotation will break, although it completes. Pure.

An applier ends the old login once every pod uses the new version. That locks out an application that takes its password
from another field, such as a connection URL. A percent-encoded password is found too.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final
from urllib.parse import unquote_to_bytes

from raftsafe.model.attributes import NEXT_SUFFIX, PREVIOUS_SUFFIX
from raftsafe.node.store.records import Record

_MIN_DISTINCTIVE_BYTES: Final = 8
"""A shorter password occurs in other text by chance, so it counts only in the place of a password."""
_USER_FIELD: Final = re.compile(r"(user|name|login|role)$", re.IGNORECASE)
"""A user's name is often that of the database or the host too."""
_PASSWORD_PLACES: Final = (
    re.compile(rb'://[^\s:/@]*:([^\s/"]+)@'),  # postgresql://user:PASSWORD@host
    re.compile(rb":([^\s:]+)@(?:tcp|unix)\("),  # user:PASSWORD@tcp(host)
    re.compile(rb"""(?i)(?:password|passwd|pwd)["']? *[=:] *["']?([^\s"';&,]+)"""),
)


def ends_logins(record: Record) -> bool:
    """Return whether a rotation of the secret ends a login."""
    return bool(record.attributes.applier and record.attributes.generate) and not record.deleted


def embedding_fields(
    record: Record, values: Mapping[str, bytes], older: Iterable[Mapping[str, bytes]] = ()
) -> tuple[str, ...]:
    """Return the fields that do not rotate, and contain a password that does, or that an `older` version had.

    Whoever can write one field could use the result to guess another, piece by piece.
    """
    passwords = {each[field] for each in (values, *older) for field in _password_fields(record) if each.get(field)}
    return tuple(field for field in _fixed_fields(record) if _contains_any(values[field], passwords))


def suspected_fields(record: Record, values: Mapping[str, bytes]) -> tuple[str, ...]:
    """Return the fields that do not rotate, and have a password as long as one that does, in any stored version.

    This compares no value with another, so it confirms no guess. The sizes of fields are metadata.
    """
    rotating = _password_fields(record)
    versions = (record.content(), *record.history)
    sizes = {size for version in versions for field, size in version.fields if field in rotating}
    return tuple(field for field in _fixed_fields(record) if sizes.intersection(map(len, _passwords_in(values[field]))))


def _password_fields(record: Record) -> set[str]:
    generated = list(record.attributes.patterns)
    passwords = [field for field in generated if not _USER_FIELD.search(field)] or generated
    return {field + suffix for field in passwords for suffix in ("", PREVIOUS_SUFFIX, NEXT_SUFFIX)}


def _fixed_fields(record: Record) -> list[str]:
    return sorted(dict(record.fields).keys() - record.attributes.patterns.keys() - record.attributes.companions)


def _contains_any(text: bytes, passwords: set[bytes]) -> bool:
    distinctive = [password for password in passwords if len(password) >= _MIN_DISTINCTIVE_BYTES]
    if any(password in reading for reading in _readings(text) for password in distinctive):
        return True
    return not passwords.isdisjoint(_passwords_in(text))


def _passwords_in(text: bytes) -> set[bytes]:
    """Return whatever is in the place of a password in a URL, a connection string or a configuration file."""
    return {reading for place in _PASSWORD_PLACES for found in set(place.findall(text)) for reading in _readings(found)}


def _readings(text: bytes) -> set[bytes]:
    """Return the text as it is, and decoded as a part of a URL and of its query."""
    return {text, unquote_to_bytes(text), unquote_to_bytes(text.replace(b"+", b" "))}
