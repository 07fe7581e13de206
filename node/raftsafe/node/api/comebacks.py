"""Decides from a secret's history which of its earlier values an apply brings back. Pure.

A generated value comes back with its field. A value that a user has replaced does not come back from a SafeSecret or
with the import of a Kubernetes Secret, because it may have leaked. The history is the only memory of both, so they hold
for a SafeSecret that has been recreated. `must_preserve` names the writes that it must not forget.
"""

from collections.abc import Callable, Collection, Mapping, Sequence, Set
from typing import NamedTuple

from msgspec.structs import replace

from raftsafe.model import shell, suspicious
from raftsafe.model.errors import DOCS, Rejected
from raftsafe.node.api.reverts import Fields, is_equal
from raftsafe.node.store import authors, commands, preserved
from raftsafe.node.store.records import DELETED, SUPERSEDED, UNDONE, Record, Version

type Decrypt = Callable[[Version], Fields]
"""Returns no fields for a damaged version."""


def must_preserve(
    record: Record, put: commands.Put, decrypt: Callable[[Version | commands.Put], Fields], *, has_safesecret: bool
) -> bool:
    """Return whether the history must keep the versions around this put beyond its limit (node/store/preserved.py)."""
    is_by_safesecret = put.author == authors.SAFESECRET
    if put.restore:
        return False
    if (is_by_safesecret or record.preserved) and _removes_generated_field(record, put):
        return True
    if is_by_safesecret:
        return False
    if has_safesecret:  # only an emergency can replace its values
        return put.no_canary
    return _replaces_declared_value(record, put, decrypt)


def _removes_generated_field(record: Record, put: commands.Put) -> bool:
    return not record.settled().attributes.patterns.keys() <= dict(put.fields).keys()


def _replaces_declared_value(
    record: Record, put: commands.Put, decrypt: Callable[[Version | commands.Put], Fields]
) -> bool:
    """Return whether the secret has a sealed value from its last SafeSecret until this put."""
    declared = [old for old in record.history if old.author == authors.SAFESECRET and old.mark != UNDONE]
    if record.author == authors.SAFESECRET:
        declared.append(record.content())
    if not declared:
        return False
    managed = {*record.attributes.patterns, *record.attributes.companions}
    sealed = {field: value for field, value in decrypt(declared[-1]).items() if field not in managed}
    before = decrypt(record.content())
    after = decrypt(put)
    return any(
        is_equal(value, before.get(field)) and not is_equal(value, after.get(field)) for field, value in sealed.items()
    )


def generated_values(record: Record, fields: Collection[str], decrypt: Decrypt, *, across_deletion: bool) -> Fields:
    """Return the last generated value that all pods had in each of these fields, if the secret lacks the field now."""
    settled = record.settled()
    if settled.deleted and not across_deletion:
        return {}
    missing = set(fields) if settled.deleted else set(fields) - dict(settled.fields).keys()
    found: dict[str, bytes] = {}
    history = record.history if across_deletion else preserved.recent_history(record)
    for version in reversed((*history, record.content(record.recipe))):
        if version.mark == DELETED and not across_deletion:
            break
        if version.version > settled.version or version.mark in (SUPERSEDED, UNDONE) or version.recipe is None:
            continue
        if returning := missing.intersection(version.recipe.generate or ()):
            stored = decrypt(version)
            found |= {field: stored[field] for field in returning & stored.keys()}
            missing -= returning
    return found


class _Replaced(NamedTuple):
    field: str
    holder: int
    """The last version that had the declared value."""
    replacement: int


def refuse_replaced(record: Record, values: Fields, decrypt: Decrypt) -> None:
    """Raise Rejected if a user has replaced one of a SafeSecret's values, and nobody has written it again since."""
    if replaced := _find_replaced(record, values, decrypt, authors.is_user):
        raise Rejected(
            f"sealed.{replaced.field} has a value that may have leaked, because a user replaced it in version "
            f"{replaced.replacement} of {record.name}",
            hint="seal the present value or a new one; if the old value is safe, `safe rollback "
            f"{shell.names(record.name)} --to {replaced.holder}` brings it back: see {DOCS}/git.md#in-an-emergency",
        )


def refuse_outdated_import(record: Record, values: Fields, decrypt: Decrypt | None) -> None:
    """Raise Rejected if the import of a Kubernetes Secret would revert a change that no import has made.

    So a pipeline that only applies manifests can go back and forth. Without `decrypt`, no value is compared.
    """
    if cause := _why_outdated(record, values, decrypt):
        remedy = "leave this Secret out, as with `kubectl get secret OTHER -o yaml`, or update it first"
        raise suspicious.refusal(record.name, cause, remedy)


def _why_outdated(record: Record, values: Fields, decrypt: Decrypt | None) -> str:
    if record.attributes.patterns and not record.deleted:
        return "the store generates its values, and importing the Kubernetes Secret would end that"
    if decrypt is None:
        return ""
    declared = dict.fromkeys(dict(record.fields)) | dict(values)  # None stands for a field that the import removes
    if replaced := _find_replaced(record, declared, decrypt, lambda author: not authors.is_import(author)):
        return f"the Kubernetes Secret would undo the change of {replaced.field} in version {replaced.replacement}"
    if _may_have_forgotten_import(record) and _differing(record, declared, decrypt):
        return "it differs from the Kubernetes Secret, and no import is among its recent changes"
    return ""


def _may_have_forgotten_import(record: Record) -> bool:
    versions = (*record.history, record.content())
    is_complete = (
        versions[0].created_ms == record.created_ms and len(versions) == record.version - versions[0].version + 1
    )
    return not is_complete and not any(authors.is_import(version.author) for version in versions)


def _differing(record: Record, values: Mapping[str, bytes | None], decrypt: Decrypt) -> dict[str, bytes | None]:
    current = decrypt(record.content())
    return {field: value for field, value in values.items() if not is_equal(value, current.get(field))}


def _find_replaced(
    record: Record, values: Mapping[str, bytes | None], decrypt: Decrypt, outranks: Callable[[str], bool]
) -> _Replaced | None:
    """Return the first of these values that was replaced by an author who `outranks` their declaration."""
    versions = _with_true_authors([*record.history, record.content()])
    # The oldest version has replaced no other.
    if not any(outranks(version.author) for version in versions[1:]):
        return None
    changed = _differing(record, values, decrypt)
    if not changed:
        return None
    holders: dict[str, set[int]] = {field: set() for field in changed}
    for version in versions:
        stored = decrypt(version)
        for field, value in changed.items():
            if is_equal(value, stored.get(field)):
                holders[field].add(version.version)
    before_gaps = preserved.before_gaps(record)
    for field in sorted(changed):
        if replaced := _last_replacement(versions, holders[field], outranks, before_gaps):
            return _Replaced(field, *replaced)
    return None


def _with_true_authors(versions: Sequence[Version]) -> list[Version]:
    """Credit a version that only continues a canary, as after `safe rotate --now`, to whoever began that canary."""
    inherited: dict[int, str] = {}
    credited = []
    for version in versions:
        author = inherited.get(version.version, version.author)
        inherited[version.continued_in] = author
        credited.append(version if author == version.author else replace(version, author=author))
    return credited


def _last_replacement(
    versions: Sequence[Version], holders: Set[int], outranks: Callable[[str], bool], before_gaps: Set[int]
) -> tuple[int, int] | None:
    """Return the last of the `holders` of a value and the version that replaced it, if its author `outranks`."""
    holder = None  # the version that has the value, until another one replaces it
    replaced = None
    for version in versions:
        if holder is not None and any(holder.version <= gap < version.version for gap in before_gaps):
            holder = None  # the version that replaced it is unknown
        if version.mark == UNDONE:
            continue
        if version.version in holders:
            holder = version
            # A copy by the store is nobody's decision.
            if authors.is_user(version.author) or version.author == authors.SAFESECRET:
                replaced = None
        elif holder is not None and outranks(version.author):
            replaced = holder.version, version.version
            holder = None
        elif version.mark != SUPERSEDED:
            holder = None
        if version.access is not None:  # a restore wrote the next version, under its author in the backup
            holder = None
    return replaced
