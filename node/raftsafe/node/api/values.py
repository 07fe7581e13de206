"""Decrypts stored values for the admin API: to read a value, and to compare versions.

docs/internals/auditing.md lists every place that holds plaintext; add any new one to that list.
"""

import contextlib
import functools
import hashlib
from typing import Final

from msgspec import UNSET

from raftsafe.model.api.answers import Value
from raftsafe.model.api.queries import ValueQuery
from raftsafe.model.api.requests import Nothing
from raftsafe.model.attributes import NONE
from raftsafe.model.errors import Rejected
from raftsafe.node.api import (
    context,
    repeats,
)
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.api.logins import Logins
from raftsafe.node.api.stored_fields import fields_to_compare
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store.records import SUPERSEDED, UNDONE, Record, Version

GENERATE_COST: Final = 10
"""The rate limit units (raftsafe.node.api.limits) for generating the value of one field."""


def decrypt_version(api: AdminApi, name: str, content: Version | Record) -> dict[str, bytes]:
    return api.services.decryptor.open_value(name, content.generation, content.write_id, content.sealed)


def comparer(api: AdminApi, name: str) -> repeats.IsSame:
    """Return a function that tells whether two versions have the same fields. One that cannot be decrypted differs."""
    digests: dict[bytes, dict[str, bytes]] = {}

    def digests_of(content: repeats.Content) -> dict[str, bytes]:
        if content.write_id not in digests:
            fields = api.services.decryptor.open_value(name, content.generation, content.write_id, content.sealed)
            digests[content.write_id] = {field: digest(value) for field, value in fields.items()}
        return digests[content.write_id]

    def is_same(one: repeats.Content, other: repeats.Content) -> bool:
        try:
            return dict(one.fields) == dict(other.fields) and digests_of(one) == digests_of(other)
        except NotAuthentic:
            return False

    return is_same


def logins_of(api: AdminApi, record: Record) -> Logins:
    return Logins(record, functools.partial(decrypt_version, api, record.name))


def fields_still_delivered(api: AdminApi, record: Record) -> dict[int, tuple[str, ...]]:
    """Return, by version, the fields whose values pods still get, under any field name and in any delivered version.

    A version that cannot be decrypted is omitted.
    """
    delivered_versions = [record.content(), *(old for old in record.history if old.version in record.needed_versions)]
    fields_by_version = {}
    with contextlib.suppress(NotAuthentic):
        delivered_digests = {
            digest(value)
            for content in delivered_versions
            for value in decrypt_version(api, record.name, content).values()
        }
        for content in (record.content(), *record.history):
            with contextlib.suppress(NotAuthentic):
                fields = decrypt_version(api, record.name, content).items()
                fields_by_version[content.version] = tuple(
                    field for field, value in fields if digest(value) in delivered_digests
                )
    return fields_by_version


def revived_fields(api: AdminApi, record: Record, version: int, before: Record | None = None) -> tuple[str, ...]:
    """Return the passwords of `version`, the result of a rollback, whose values pods did not accept before.

    The values are compared with those of the last earlier version that all pods had, so versions whose canary was
    superseded or undone are skipped. A version's `recipe` is its rotation settings, or None if they were not saved.

    `before` is the secret before the rollback. A value also counts if a version that waited for the applier dropped it.
    """
    restored = record.content(record.recipe) if version == record.version else record.find(version)
    if restored is None:
        return ()
    if restored.recipe is None or not restored.recipe.generate:  # such as a password that was imported
        fields = fields_to_compare(api.services, record.name, restored)
        return tuple(sorted(logins_of(api, before).brought_back(fields))) if before and fields else ()
    earlier_versions = [old for old in record.history if old.version < version and old.mark not in (SUPERSEDED, UNDONE)]
    accepted_digests = {
        digest(value) for old in earlier_versions[-1:] for value in decrypt_version(api, record.name, old).values()
    }
    if before is not None and before.awaits_applier:
        accepted_digests &= set(map(digest, decrypt_version(api, record.name, before.settled().content()).values()))
    settings = restored.recipe.over(NONE)
    values = decrypt_version(api, record.name, restored)
    generated_fields = values.keys() & {*settings.patterns, *settings.companions}
    return tuple(sorted(field for field in generated_fields if digest(values[field]) not in accepted_digests))


def digest(value: bytes) -> bytes:
    """Hash a value, so that the time taken by a comparison does not reveal where two values differ."""
    return hashlib.sha256(value).digest()


async def get_value(api: AdminApi, call: Call[Nothing, ValueQuery]) -> Value:
    """Return the plaintext of one version, or of one of its fields.

    The validity window restricts only workloads, so it does not apply here.
    """
    name = call.name
    version = call.query.version
    await api.prepare_read(call.query)
    record = api.get_record(name)
    content = record.content() if version in (None, record.version) else record.find(version or 0)
    if content is None:
        kept = ", ".join(str(old.version) for old in (*record.history, record.content()))
        raise Rejected(f"{name} has no version {version}", code="not_found", hint=f"available versions: {kept}")
    context.current().version = content.version
    context.current().details["written_ms"] = content.created_ms
    wanted = call.query.field
    if wanted is not None and wanted not in dict(content.fields):
        hint = f"its fields are: {', '.join(field for field, _ in content.fields)}"
        raise Rejected(f"{name} has no field with that name", code="not_found", hint=hint)
    fields = decrypt_version(api, name, content)
    shown = {key: data for key, data in fields.items() if wanted in (None, key)}
    context.current().details["fields"] = sorted(shown)
    waits = record.awaits_applier and content.version > record.released().version and not content.mark
    return Value(name=name, version=content.version, fields=shown, waits_for_applier=waits or UNSET)
