"""Handles the patch of single fields or attributes of one secret.

A patch never returns a value. It loses no concurrent update, because it applies only to the version that it was built
from.
"""

import functools

from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model import patterns
from raftsafe.model.api.answers_changes import ContentWarning, Written
from raftsafe.model.api.requests import Nothing, Patch
from raftsafe.model.attributes import KEPT, WINDOW_KEPT, Attributes, merge
from raftsafe.model.errors import Rejected
from raftsafe.node.api import (
    always_canary,
    applier_settings,
    context,
    repeats,
    side_effects,
    version_changes,
)
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.api.stored_fields import fields_to_compare
from raftsafe.node.api.values import GENERATE_COST, decrypt_version, digest
from raftsafe.node.api.write_checks import (
    RepeatGuard,
    check_passwords,
    check_write,
    require_right_for_applier,
    with_warnings,
)
from raftsafe.node.store import commands, proposing
from raftsafe.node.store import findings as canary_findings
from raftsafe.node.store.commands import Origin
from raftsafe.node.store.records import Record
from raftsafe.node.store.rules import Action
from raftsafe.node.store.verdict import Untried
from raftsafe.node.writes.editor import Edit, Edited, Editor, Fields, check_settings
from raftsafe.node.writes.generated import fields as generated


def merge_fields(name: str, current: Fields, changes: dict[str, bytes | None]) -> dict[str, bytes]:
    """Return `current` with the fields in `changes` set, or removed if None.

    Raises Rejected if a field to remove does not exist, or if no field is left.
    """
    fields = dict(current)
    for field, value in changes.items():
        if value is not None:
            fields[field] = value
        elif fields.pop(field, None) is None:
            hint = f"its fields are: {', '.join(sorted(current))}"
            raise Rejected(f"{name} has no field {field}, so it cannot be removed", code="not_found", hint=hint)
    if not fields:
        raise Rejected(f"{name} would have no fields left", hint="delete the secret instead")
    return fields


async def patch(api: AdminApi, call: Call[Patch, Nothing]) -> Written:
    """Change or remove single fields or attributes of a secret, or promote or resume its canary."""
    if call.body.resume:
        context.current().changes[call.name] = {"fields_set": [], "resumed": True}  # audited even if rejected
        resume = commands.Resume(
            **api.origin(call), name=call.name, if_version=call.body.if_version, unchecked=call.body.unchecked
        )
        return await api.commit(resume)
    await require_right_for_applier(api, call.name, call.body)
    name = call.name
    body = call.body
    guard = RepeatGuard(api, call.name)
    warnings: list[ContentWarning] | None = None
    adds_canary = False

    async def build_command(origin: Origin) -> commands.Command | None:
        """Build the patch from the local copy, and keep its warnings for the response."""
        nonlocal warnings, adds_canary
        record = api.get_record(name)
        request = always_canary.with_setting(record, body, api.services.store.level)
        lacks_canary = always_canary.lacks_canary(record, request, commands.time_ms(origin))
        command, fields = _build_patch(api, name, replace(request, canary=True) if lacks_canary else request, origin)
        adds_canary = lacks_canary and bool(fields)
        change = _attribute_change(record, body)
        if fields and not body.allow_suspicious and body.if_version in (None, record.version):
            side_effects.check_path_stays(record, fields.keys(), commands.time_ms(origin))
        if body.fields:
            attributes = change.over(record.attributes)  # during a canary, those of the version on trial
            await check_write(api, name, body, fields, attributes, commands.time_ms(origin))
        elif not body.allow_suspicious:
            applier_settings.check(name, record, change)
            side_effects.check_expiry_is_ahead(record, change, commands.time_ms(origin))
        warnings = check_passwords(api, name, {field: value for field, value in body.fields.items() if value})
        if command is None:
            return None
        command = always_canary.with_reasons(command, record, request, added=adds_canary)
        return guard.adjust(command)

    answer = guard.report(await api.edit(call, build_command, body.if_version))
    if warnings is None:  # a retry, for which the store already had a result
        lacks_canary = always_canary.lacks_canary(api.services.store.get(name), body, api.services.clock.wall_ms())
        adds_canary = lacks_canary and bool(body.fields)
    answer = with_warnings(answer, warnings or ())
    return always_canary.with_warning(answer) if adds_canary else answer


def _build_patch(api: AdminApi, name: str, body: Patch, origin: Origin) -> tuple[commands.Command | None, Fields]:
    """Return the command that patches the secret as it is in the local copy, and the newest fields that it writes.

    There is no command if the patch repeats what is on trial. `body.canary` applies if the patch changes any field,
    also through rotation settings.
    """
    record = api.get_record(name)
    # A promotion ends the running canary as if it had passed, and writes no field.
    if body.promote:
        audit_fields = context.current().changes[name] = {
            "fields_set": [],
            "promoted": True,
        }  # audited even if rejected
        proposing.check_promotion(record, body.if_version, commands.time_ms(origin))
        assert record.trying is not None
        verdict = canary_findings.on_promotion(record.trying, by=origin["actor"])
        audit_fields["untried"] = isinstance(verdict, Untried)
        return proposing.settlement(record, verdict, origin, api.services.store.level), {}
    if _repeats_trial(api, record, body):
        context.current().changes[name] = {"fields_set": []}
        return None, decrypt_version(api, name, record)
    change = _attribute_change(record, body)
    _check_expiry_follows_schedule(record, change)
    # A value is generated for every pattern in advance. The edit uses it only for a field that has no value yet.
    generated_patterns = (
        merge(record.attributes, change).patterns if record.rotation is not None or body.generate else {}
    )
    api.limits.charge(GENERATE_COST * len(generated_patterns))
    editor = api.editor(origin, name, pause=body.pause)
    edit = functools.partial(
        _edit_version, editor, body, patterns.make_all(generated_patterns), commands.time_ms(origin)
    )
    if not body.fields and not _changes_field_names(record, body, edit):
        check_settings(record, change)
        if editor.needs_version(record, change):
            return editor.command(record, Action.SET_ACCESS, editor.settings_edit(change), body.if_version), {}
        # Only attributes change, which needs no new version.
        return commands.PatchMeta(**origin, name=name, if_version=body.if_version, attributes=change), {}
    fields_by_version: dict[int, Fields] = {}

    def recorded_edit(version: Record | None) -> Edited:
        """Edit a version, and remember the resulting fields by its number."""
        edited = edit(version)
        fields_by_version[0 if version is None else version.version] = edited.fields
        return edited

    # During a canary, the editor can apply the edit to two versions.
    action = Action.PATCH_CANARY if body.canary else Action.PATCH
    patch_command = editor.command(record, action, recorded_edit, body.if_version)
    if isinstance(patch_command, commands.Put) and patch_command.if_version == record.version:  # no canary is running
        patch_command = version_changes.mark_untouched(patch_command, record, body.fields)
    context.current().changes[name] = {
        "fields_set": sorted(field for field, value in body.fields.items() if value is not None),
        "fields_removed": sorted(field for field, value in body.fields.items() if value is None),
    }
    return patch_command, fields_by_version[max(fields_by_version)]


def _repeats_trial(api: AdminApi, record: Record, body: Patch) -> bool:
    """Return whether a patch asks only for what the running canary already tries."""
    if not body.canary or record.trying is None or repeats.lacks_pause(record, body.pause):
        return False
    if body.if_version not in (None, record.version) or not (body.fields or _names_layout_on_trial(record, body)):
        return False
    stored = fields_to_compare(api.services, record.name, record)
    if not stored or body.over(record.attributes) != record.attributes:
        return False
    removed = dict(record.settled().fields).keys() - stored.keys()
    return all(
        field in removed if value is None else field in stored and digest(stored[field]) == digest(value)
        for field, value in body.fields.items()
    )


def _names_layout_on_trial(record: Record, body: Patch) -> bool:
    """Return whether the patch has rotation settings that decide on fields, and the version on trial has others."""
    has_layout = body.generate is not UNSET or body.overlap is not UNSET
    return has_layout and dict(record.fields).keys() != dict(record.settled().fields).keys()


def _check_expiry_follows_schedule(record: Record, change: Attributes) -> None:
    """Raise Rejected if an expiry is earlier than the not-before time that a version which waits has already."""
    changed = change.over(record.attributes)
    if (
        record.awaits_applier
        and change.not_before_ms is UNSET
        and changed.end_ms
        and changed.has_expired(changed.start_ms)
    ):
        raise Rejected(
            f"version {record.version} of {record.name} is scheduled for a time after that expiry",
            hint=f"choose a later expiry, or first discard that version with `safe rollback {record.name}`",
        )


def _changes_field_names(record: Record, body: Patch, edit: Edit) -> bool:
    """Return whether new rotation settings add or remove fields, which requires a new version."""
    if record.rotation is None and not body.generate:
        return False
    return edit(record).fields.keys() != dict(record.fields).keys()


def _edit_version(editor: Editor, body: Patch, candidates: Fields, now_ms: int, version: Record | None) -> Edited:
    """Apply the patch to one version.

    `candidates` has values for the generated fields that it lacks. Raises Rejected.
    """
    assert version is not None
    change = _attribute_change(version, body)
    stored = editor.decrypt(version)
    if version.rotation is None and not body.generate:
        return Edited(merge_fields(version.name, stored, body.fields), change, None)
    attributes = merge(version.attributes, change)
    given = _written_fields(version, stored, body, attributes)
    content = generated.after_write(given, attributes, candidates, now_ms, version, stored)
    return Edited(content.fields, change, content.rotation)


def _attribute_change(record: Record, body: Patch) -> Attributes:
    """Return the patch's change of attributes.

    A removed field is no longer generated, and removing the last generated field also clears the rotation settings.
    """
    # `body.over(KEPT)` extracts the attributes from the request. In `body.fields`, None removes a field.
    change = body.over(KEPT)
    current_patterns = record.attributes.patterns
    if not current_patterns and not body.generate:
        return change
    remaining_patterns = {
        field: pattern for field, pattern in current_patterns.items() if body.fields.get(field, b"") is not None
    }
    if change.generate is UNSET and remaining_patterns != current_patterns:
        change = replace(change, generate=remaining_patterns or None)
    # WINDOW_KEPT clears the rotation settings that the patch does not name.
    return change.over(WINDOW_KEPT) if change.generate is None else change


def _written_fields(record: Record, stored: Fields, body: Patch, attributes: Attributes) -> dict[str, bytes]:
    """Return the fields after the patch, without those that the store manages under `attributes`.

    The store manages generated fields and their copies for overlap. Raises Rejected if the patch conflicts with them.
    """
    if reserved := sorted(body.fields.keys() & record.attributes.companions):
        raise Rejected(f"the field {reserved[0]} is managed by the store, for overlap", hint="`safe rotate` changes it")
    if conflicting := sorted(field for field in attributes.patterns if body.fields.get(field, b"") is None):
        raise Rejected(f"the field {conflicting[0]} is both generated and removed", hint="remove it from generate")
    # Generated fields get a placeholder, so that merge_fields counts them as existing. They are removed below.
    current = dict.fromkeys(attributes.patterns, b"") | generated.without_companions(stored, record.attributes)
    fields = merge_fields(
        record.name, current | {field: stored[field] for field in body.fields.keys() & stored}, body.fields
    )
    # The store also takes over companions that only repeat their field's value. A field that the patch sets is kept.
    managed = (attributes.patterns.keys() | generated.unused_companions(stored, attributes)) - body.fields.keys()
    return {field: value for field, value in fields.items() if field not in managed}
