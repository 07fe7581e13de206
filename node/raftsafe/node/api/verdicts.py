"""Compares stored values for the routes that only read metadata, which therefore need no access to plaintext.

Each function returns only field names, version numbers or a truth value. Its caller decides who may learn the result.
"""

from collections.abc import Iterable

from raftsafe.model import patterns
from raftsafe.model.attributes import NEXT_SUFFIX, PREVIOUS_SUFFIX
from raftsafe.node.api import repeats, values
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store.records import Record


def ended_logins(api: AdminApi, record: Record, versions: Iterable[int]) -> set[int]:
    """Return those of these versions whose login the released versions do not accept."""
    return values.logins_of(api, record).ended(versions)


def keeps_released_login(api: AdminApi, record: Record) -> bool:
    """Return whether every version that the applier may have applied accepts the login that applications have."""
    return values.logins_of(api, record).keeps_released()


def repeated_versions(api: AdminApi, record: Record) -> set[int]:
    """Return the versions that a rollback skips, because they have the settled value."""
    return repeats.repeated_versions(record, values.comparer(api, record.name))


def differing_fields(api: AdminApi, record: Record, older: int, newer: int) -> set[str] | None:
    """Return the fields that two kept versions have with different values, or None if one cannot be decrypted."""
    versions = {each.version: each for each in (*record.history, record.content())}
    try:
        old = values.decrypt_version(api, record.name, versions[older])
        new = values.decrypt_version(api, record.name, versions[newer])
    except NotAuthentic:
        return None
    return {field for field in old.keys() & new.keys() if old[field] != new[field]}


def fields_still_delivered(api: AdminApi, record: Record) -> dict[int, tuple[str, ...]]:
    """Return, by version, the fields whose values pods still get."""
    return values.fields_still_delivered(api, record)


def misgenerated_fields(api: AdminApi, record: Record) -> tuple[str, ...] | None:
    """Return the wrongly generated fields of the versions that pods get, or None if a version cannot be decrypted.

    Pods get the newest version, and during a canary also the one before it. The `.previous` and `.next` copies of a
    generated field are checked too.
    """
    api.limits.charge(values.GENERATE_COST * len(record.attributes.patterns))
    before_canary = None if record.trying is None else record.find(record.trying.before)
    affected = set()
    for version in filter(None, (record.content(), before_canary)):
        try:
            stored = values.decrypt_version(api, record.name, version)
        except NotAuthentic:
            return None
        for field, pattern in record.attributes.patterns.items():
            for name in {field, field + PREVIOUS_SUFFIX, field + NEXT_SUFFIX} & stored.keys():
                if patterns.is_misgenerated(pattern, stored[name]):
                    affected.add(name)
    return tuple(sorted(affected))
