"""Decides from a secret's history which of its earlier values an apply brings back. Pure.

A generated value comes back with its field. A value that a user has replaced does not come back from a SafeSecret,
because it may have leaked. The history is the only memory of both, so they hold at every storage level that records
authors, and for a SafeSecret that has been recreated.
"""

from collections.abc import Callable, Collection, Sequence, Set

from msgspec.structs import replace

from raftsafe.model import shell
from raftsafe.model.errors import DOCS, Rejected
from raftsafe.node.api.reverts import Fields, is_equal
from raftsafe.node.store import authors
from raftsafe.node.store.records import DELETED, SUPERSEDED, UNDONE, Record, Version

type Decrypt = Callable[[Version], Fields | None]
"""Returns None for a damaged version."""


def generated_values(record: Record, fields: Collection[str], decrypt: Decrypt, *, across_deletion: bool) -> Fields:
    """Return the last generated value that all pods had in each of these fields, if the secret lacks the field now."""
    settled = record.settled()
    if settled.deleted and not across_deletion:
        return {}
    missing = set(fields) if settled.deleted else set(fields) - dict(settled.fields).keys()
    found: dict[str, bytes] = {}
    for version in reversed((*record.history, record.content(record.recipe))):
        if version.mark == DELETED and not across_deletion:
            break
        if version.version > settled.version or version.mark in (SUPERSEDED, UNDONE) or version.recipe is None:
            continue
        if returning := missing.intersection(version.recipe.generate or ()):
            stored = decrypt(version) or {}
            found |= {field: stored[field] for field in returning & stored.keys()}
            missing -= returning
    return found


def refuse_replaced(record: Record, values: Fields, decrypt: Decrypt) -> None:
    """Raise Rejected if a user has replaced one of these values, and nobody has written it again since."""
    current = decrypt(record.content()) or {}
    changed = {field: value for field, value in values.items() if not is_equal(value, current.get(field))}
    if not changed:
        return
    versions = _with_true_authors([*record.history, record.content()])
    holders: dict[str, set[int]] = {field: set() for field in changed}
    for version in versions:
        stored = decrypt(version) or {}
        for field, value in changed.items():
            if is_equal(value, stored.get(field)):
                holders[field].add(version.version)
    for field in sorted(changed):
        if replaced := _replaced_by_user(versions, holders[field]):
            raise _refusal(record.name, field, *replaced)


def _with_true_authors(versions: Sequence[Version]) -> list[Version]:
    """Credit a version that only continues a canary, as after `safe rotate --now`, to whoever began that canary."""
    inherited: dict[int, str] = {}
    credited = []
    for version in versions:
        author = inherited.get(version.version, version.author)
        inherited[version.continued_in] = author
        credited.append(replace(version, author=author))
    return credited


def _replaced_by_user(versions: Sequence[Version], holders: Set[int]) -> tuple[Version, Version] | None:
    """Return the last of the `holders` of a value and the version that replaced it, if a user wrote that."""
    holder = None  # the version that has the value, until another one replaces it
    replaced = None
    for version in versions:
        if version.mark == UNDONE:
            continue
        is_by_user = authors.is_user(version.author)
        if version.version in holders:
            holder = version
            if is_by_user or version.author == authors.SAFESECRET:  # a copy by the store is nobody's decision
                replaced = None
        elif holder is not None and is_by_user:
            replaced = holder, version
            holder = None
        elif version.mark != SUPERSEDED:
            holder = None
        if version.access is not None:  # a restore wrote the next version, under its author in the backup
            holder = None
    return replaced


def _refusal(name: str, field: str, version: Version, replacement: Version) -> Rejected:
    return Rejected(
        f"sealed.{field} has a value that may have leaked, because a user replaced it in version "
        f"{replacement.version} of {name}",
        hint=f"seal the present value or a new one; if the old value is safe, `safe rollback {shell.names(name)} --to "
        f"{version.version}` brings it back: see {DOCS}/git.md#in-an-emergency",
    )
