"""Rejects a write in which a blank field would replace a value.

The node makes this check (model/blank.py), because a user who may write a secret often may not read it.
"""

import hmac
from collections.abc import Callable

from raftsafe.model import blank
from raftsafe.model.api.requests import Declared, Patch, Put
from raftsafe.node.store.records import Record, Version

Decrypt = Callable[[Version], dict[str, bytes]]


def check(record: Record | None, request: Declared | Put | Patch, decrypt: Decrypt | None) -> None:
    """Raise Rejected if a blank field would replace a different value that is not empty.

    Without `decrypt`, values of the same size count as equal.

    A dry run passes no `decrypt` if the caller may not read the values.
    """
    if not request.blank_fields or record is None or record.deleted:
        return
    for version in _delivered_versions(record):
        for field in request.blank_fields:
            if _would_lose_value(version, field, request.fields[field] or b"", decrypt):
                raise blank.refusal(record.name, field)


def _delivered_versions(record: Record) -> list[Version]:
    """List the versions that pods get: the newest, and during a canary also the one before it."""
    canary = record.trying
    return [record.content(), *(old for old in record.history if canary is not None and old.version == canary.before)]


def _would_lose_value(version: Version, field: str, replacement: bytes, decrypt: Decrypt | None) -> bool:
    """Return whether `replacement` would overwrite a different, non-empty value of the field."""
    size = dict(version.fields).get(field, 0)
    if size == 0:
        return False
    if size != len(replacement):
        return True
    return decrypt is not None and not hmac.compare_digest(decrypt(version)[field], replacement)
