"""Builds the batch that makes the local copy match the declarations of an apply (apply.py).

A secret that already matches gets no new version. A batch applies only to the state that it was built from, because it
names the log index of each secret's last change.
"""

import functools
import hmac
from collections.abc import Container, Iterable, Mapping

from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model import durations
from raftsafe.model.api.requests import Declared
from raftsafe.model.attributes import KEPT, WINDOW_KEPT
from raftsafe.model.errors import Rejected
from raftsafe.node.api import (
    always_canary,
    authorship,
    comebacks,
    context,
    repeats,
)
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.api.stored_fields import fields_to_compare
from raftsafe.node.api.values import comparer
from raftsafe.node.api.write_checks import RepeatGuard
from raftsafe.node.store import authors, commands
from raftsafe.node.store.commands import Origin
from raftsafe.node.store.records import Record
from raftsafe.node.store.rules import Action
from raftsafe.node.writes.editor import Edited, Editor, check_settings
from raftsafe.node.writes.generated import fields as generated


def supplied_values(secret: Declared) -> dict[str, bytes]:
    """Return the values that the caller supplied, without the generated ones."""
    return {field: value for field, value in secret.fields.items() if field not in secret.patterns}


def _recognizes_revert(secret: Declared) -> bool:
    """Return whether declaring the values from before a canary ends that, instead of trying them in a new one."""
    return secret.pause or secret.canary


def may_repeat(secret: Declared, record: Record | None) -> bool:
    """Return whether the values may be the stored ones, or those from before the running canary."""
    if _has_same_sizes(secret, record):
        return True
    if not _recognizes_revert(secret) or record is None or record.trying is None:
        return False
    return _has_same_sizes(secret, record.settled())


def _has_same_sizes(secret: Declared, record: Record | None) -> bool:
    """Return whether the secret exists with the declared field names and sizes. Generated fields can have any size."""
    if record is None or record.deleted:
        return False
    declared_sizes = {field: len(value) for field, value in secret.fields.items()}
    stored_sizes = dict(record.fields)
    # Generated fields and their copies for overlap take the stored size. If one is missing, -1 makes the maps differ.
    return (
        declared_sizes | {field: stored_sizes.get(field, -1) for field in (*secret.patterns, *secret.companions)}
        == stored_sizes
    )


def build_batch(
    api: AdminApi,
    declared: Iterable[Declared],
    origin: Origin,
    readable: Container[str] | None = None,
) -> commands.Batch | None:
    """Return the batch that makes the local copy match the declarations, or None if it already does.

    If `readable` is given, only the values of those secrets are compared, and others count as equal if their sizes
    match. Raises Rejected, for example if a secret is too large.
    """
    store = api.services.store
    declared_and_stored = [(secret, store.get(secret.name)) for secret in declared]
    changes = []
    for asked, record in declared_and_stored:
        secret = _with_comebacks(api, as_required(api, asked, origin), record, origin)
        added = _is_canary_added(api, asked, record, origin)
        compare = readable is None or secret.name in readable
        _check_import(api, secret, record, compare=compare)
        for part in _commands_for(api, secret, record, origin, compare=compare):
            change = _keeping_way_back(api, record, _credited(part, secret))
            changes.append(always_canary.part_with_reasons(change, record, secret, added=added))
    # The batch is a conflict unless each secret was last changed at this log index. 0 means that it does not exist.
    expect = tuple((secret.name, 0 if record is None else record.index) for secret, record in declared_and_stored)
    return commands.Batch(**origin, expect=expect, changes=tuple(changes)) if changes else None


def _check_import(api: AdminApi, secret: Declared, record: Record | None, *, compare: bool) -> None:
    if secret.imported and record is not None and not secret.allow_suspicious:
        decrypt = functools.partial(fields_to_compare, api.services, secret.name)
        comebacks.refuse_outdated_import(record, secret.fields, decrypt if compare else None)


def _credited(change: commands.Part, secret: Declared) -> commands.Part:
    """Record which versions are imports, because only those may be reverted by another one."""
    if secret.imported and isinstance(change, commands.Put):
        return replace(change, author=authors.of_import(change.actor))
    return change


def _with_comebacks(api: AdminApi, secret: Declared, record: Record | None, origin: Origin) -> Declared:
    """Give returning generated fields their last values. Raises Rejected for a SafeSecret with a replaced value."""
    is_safesecret = is_by_safe_control(api, origin)
    if record is None or not (is_safesecret or secret.generate):
        return secret
    decrypt = functools.partial(fields_to_compare, api.services, secret.name)
    if is_safesecret:
        comebacks.refuse_replaced(record, supplied_values(secret), decrypt)
    # Whoever deletes a secret and applies a file again asks for new values, unlike a tool that recreates a SafeSecret.
    returning = comebacks.generated_values(record, secret.patterns, decrypt, across_deletion=is_safesecret)
    return replace(secret, fields={**secret.fields, **returning})


def as_required(api: AdminApi, secret: Declared, origin: Origin) -> Declared:
    """Add the canary that the secret requires, except for safe-control, which must ask for it to follow its outcome."""
    record = api.services.store.get(secret.name)
    secret = always_canary.with_setting(record, secret, api.services.store.level)
    if not always_canary.lacks_canary(record, secret, commands.time_ms(origin)) or is_by_safe_control(api, origin):
        return secret
    return replace(secret, canary=True)


def is_by_safe_control(api: AdminApi, origin: Origin) -> bool:
    return authorship.is_safe_control(origin["actor"], api.services.settings.namespace)


def _is_canary_added(api: AdminApi, secret: Declared, record: Record | None, origin: Origin) -> bool:
    """Return whether no user is known to have asked for a canary. safe-control also asks for a required one."""
    if secret.canary and not secret.pause and is_by_safe_control(api, origin):
        secret = replace(secret, canary=False)
    return always_canary.lacks_canary(record, secret, commands.time_ms(origin))


def _keeping_way_back(api: AdminApi, record: Record | None, change: commands.Part) -> commands.Part:
    """A value whose canary was undone is written again by each repeated apply."""
    if isinstance(change, commands.Put) and change.canary:
        return repeats.keeping_way_back(record, change, comparer(api, change.name))
    return change


def _commands_for(
    api: AdminApi, secret: Declared, record: Record | None, origin: Origin, *, compare: bool
) -> list[commands.Part]:
    """Return the commands that make one secret match its declaration.

    Without `compare`, values of the same size count as equal.
    """
    editor = api.editor(origin, secret.name, secret.grants, secret.pause)
    edit = functools.partial(_edit_version, editor, secret, commands.time_ms(origin))
    # The fields already match, so no new version is needed.
    if (
        record is not None
        and _has_same_sizes(secret, record)
        and not repeats.lacks_pause(record, secret.pause)
        and (not compare or fields_equal(edit(record).fields, editor.decrypt(record)))
    ):
        if _shows_undo_to_end(api, secret, record, origin):
            # Only a write ends the report of an undo, for which a pipeline fails even after its value is reverted.
            context.current().changes[secret.name] = {"nothing_to_try": True}
            puts = editor.puts(record, Action.APPLY, edit)
            return [RepeatGuard(api, secret.name).keeping_way_back(put) for put in puts]
        change = secret.over(WINDOW_KEPT)
        check_settings(record, durations.spelled_like(change, record.attributes))
        if editor.needs_version(record, change):
            return [*editor.puts(record, Action.SET_ACCESS, editor.settings_edit(change))]
        return metadata_changes(secret, record, origin)
    if always_canary.lacks_canary(record, secret, commands.time_ms(origin)):
        # Only safe-control gets here. If it got a canary without knowing, it would report Ready at once, take the undo
        # for somebody's change, and write the wrong value again without end.
        hint = "add `canary: true` to the SafeSecret, or upgrade safe-control"
        raise Rejected(f"{secret.name} requires a canary for every new value", code="conflict", hint=hint)
    puts = editor.puts(record, Action.APPLY_CANARY if secret.canary else Action.APPLY, edit)
    if secret.generate:
        # The audit line lists only the supplied fields as set, because the caller never sees the generated values.
        context.current().changes[secret.name] = {"fields_set": sorted(supplied_values(secret))}
    if _recognizes_revert(secret) and compare:
        puts = _without_needless_canary(api, record, puts)
    # The generated values of a new secret are provisional: a restore may still replace them.
    return [_mark_provisional(put) if secret.generate and record is None else put for put in puts]


def _shows_undo_to_end(api: AdminApi, secret: Declared, record: Record, origin: Origin) -> bool:
    """Return whether the secret reports an undo that ends when the restored values are declared.

    A declaration without a canary cannot be told from a file that never changed. Programs compare values with such a
    declaration, and it must not hide the undo of somebody's put.
    """
    canary = record.canary
    if canary is None or not canary.undone:
        return False
    is_safe_control = is_by_safe_control(api, origin)
    # After the undo of its own values, a SafeSecret is applied again only when its spec has changed.
    if is_safe_control and canary.contents == "write" and authorship.is_from_safesecret(record, canary.version):
        return True
    if not _recognizes_revert(secret):
        return False
    if canary.pause:
        return True
    if canary.contents != "write":
        return False  # no file reverts a rotation, so its failure stays visible
    # safe-control also applies unchanged specs, which must not hide the undo of somebody's put.
    return not is_safe_control


def _without_needless_canary(api: AdminApi, record: Record | None, puts: list[commands.Put]) -> list[commands.Put]:
    """Let a file that is reverted during a canary end it, as a put does, and not try the old value again."""
    put, *others = puts
    if others:
        return puts
    plain = repeats.without_needless_canary(record, put, comparer(api, put.name))
    if plain is None:
        return puts
    context.current().changes.setdefault(put.name, {})["nothing_to_try"] = True
    return [plain]


def _mark_provisional(put: commands.Put) -> commands.Put:
    """Mark the generated values of a new secret as provisional.

    The secret may have been created again because its store was lost. In that case, pods keep the values from the lost
    store, and a restore may replace the provisional values with those.
    """
    assert put.rotation is not None
    return replace(put, rotation=replace(put.rotation, provisional=True))


def _edit_version(editor: Editor, secret: Declared, now_ms: int, version: Record | None) -> Edited:
    """Return the contents of the version that follows `version`, which is None for a new secret.

    It has the declared fields. A generated field keeps the value that `version` has, and otherwise gets its candidate
    value.
    """
    # Omitted rotation settings are cleared. An omitted validity window or applier is kept.
    change = secret.over(WINDOW_KEPT)
    if not secret.generate:
        return Edited(secret.fields, change, None)
    candidates = {field: secret.fields[field] for field in secret.patterns}
    content = generated.after_write(
        supplied_values(secret), secret, candidates, now_ms, version, editor.decrypt(version)
    )
    return Edited(content.fields, change, content.rotation)


def fields_equal(fields: Mapping[str, bytes], other: Mapping[str, bytes]) -> bool:
    """Return whether two sets of fields are equal. The time taken does not reveal where they differ."""
    equal = [hmac.compare_digest(fields[field], other.get(field, b"")) for field in fields]
    return fields.keys() == other.keys() and all(equal)


def metadata_changes(declared: Declared, record: Record, origin: Origin) -> list[commands.Part]:
    """Return the commands that update the grants and attributes of a secret whose fields already match."""
    changes: list[commands.Part] = []
    current = set(record.grants)
    wanted = set(record.grants if declared.grants is None else declared.grants)
    unwanted = current - wanted
    if declared.grants is not None and record.open_grants:
        # The grants are "open": nobody has set them yet, so pods may keep the secret's file from a lost store. Any
        # revocation closes them, which removes that file from the workloads that have no grant.
        unwanted = unwanted or {"*/*"} - wanted
    if unwanted:  # revoke first, so that swapping grants works at the limit
        changes.append(commands.Revoke(**origin, name=record.name, grants=tuple(unwanted)))
    if wanted - current:
        changes.append(commands.Grant(**origin, name=record.name, grants=tuple(wanted - current)))
    # Omitted attributes are kept, except that a secret with generated fields loses omitted rotation settings.
    change = declared.over(KEPT if record.rotation is None else WINDOW_KEPT)
    change = durations.spelled_like(change, record.attributes)
    if change.over(record.attributes) != record.attributes:
        # A window in a patch also applies to the older versions that pods keep, so an unchanged one is left out.
        bounds = ("not_before_ms", "expires_ms")
        unchanged = {name: UNSET for name in bounds if getattr(change, name) == getattr(record.attributes, name)}
        changes.append(commands.PatchMeta(**origin, name=record.name, attributes=replace(change, **unchanged)))
    return changes
