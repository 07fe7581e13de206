"""Decrypts stored values for the admin API: to patch single fields, to read a value, and to compare versions.

A patch never returns a value. It loses no concurrent update, because it applies only to the version that it was built
from. docs/internals/auditing.md lists every place that holds plaintext; add any new one to that list.
"""

import contextlib
import functools
import hashlib
from collections.abc import Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model import patterns
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Value
from raftsafe.model.api.answers_changes import AppliedSecret, ContentWarning, Written
from raftsafe.model.api.queries import ValueQuery
from raftsafe.model.api.requests import Nothing, Patch, Put
from raftsafe.model.attributes import KEPT, NONE, WINDOW_KEPT, Attributes, merge
from raftsafe.model.errors import Rejected
from raftsafe.node.api import (
    always_canary,
    applier_settings,
    auth,
    context,
    recovery_key,
    refusals,
    repeats,
    side_effects,
    version_changes,
)
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.api.logins import Logins, password_fields
from raftsafe.node.certificates import comparison
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store import commands, proposing, quotas
from raftsafe.node.store import findings as canary_findings
from raftsafe.node.store.commands import Origin
from raftsafe.node.store.records import SUPERSEDED, UNDONE, Record, Version
from raftsafe.node.store.rules import Action
from raftsafe.node.store.verdict import Untried
from raftsafe.node.writes.editor import Edit, Edited, Editor, Fields, check_settings
from raftsafe.node.writes.generated import fields as generated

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
            digests[content.write_id] = {field: _digest(value) for field, value in fields.items()}
        return digests[content.write_id]

    def is_same(one: repeats.Content, other: repeats.Content) -> bool:
        try:
            return dict(one.fields) == dict(other.fields) and digests_of(one) == digests_of(other)
        except NotAuthentic:
            return False

    return is_same


class RepeatGuard:
    """Adjusts the commands of one put or patch for a value that it repeats (repeats.py)."""

    def __init__(self, api: AdminApi, name: str) -> None:
        self._store = api.services.store
        self._name = name
        self._is_same = comparer(api, name)
        self._has_dropped_canary = False

    def needs_edit(self, put: commands.Put) -> bool:
        """Return whether `adjust` depends on the secret staying as it is, so that the put must go through `edit`."""
        arguments = self._store.get(self._name), put, self._is_same
        return repeats.is_on_trial(*arguments) or repeats.without_needless_canary(*arguments) is not None

    def adjust(self, command: commands.Command) -> commands.Command | None:
        """Return the command to propose, or None for none. The local copy must be current if it asks for a canary."""
        self._has_dropped_canary = False
        put, *others = commands.parts_of(command)
        if others or not isinstance(put, commands.Put):
            return command
        record = self._store.get(self._name)
        if repeats.is_on_trial(record, put, self._is_same):
            context.current().changes[self._name] = {"fields_set": []}
            return None
        put = self.keeping_way_back(put)
        if plain := repeats.without_needless_canary(record, put, self._is_same):
            put = plain
            self._has_dropped_canary = True
        return replace(command, changes=(put,)) if isinstance(command, commands.Batch) else put

    def keeping_way_back(self, put: commands.Put) -> commands.Put:
        namespace = quotas.namespace_of(self._name)
        limit = quotas.limit_of(self._store.quotas, namespace, "bytes")
        used = self._store.usage.get(namespace, quotas.NO_USAGE).bytes
        free_bytes = None if limit is None else max(0, limit - used)
        return repeats.keeping_way_back(self._store.get(self._name), put, self._is_same, free_bytes)

    def report(self, answer: Written) -> Written:
        """Add to the response whether the last command has dropped its canary."""
        return replace(answer, nothing_to_try=True) if self._has_dropped_canary else answer


def logins_of(api: AdminApi, record: Record) -> Logins:
    return Logins(record, functools.partial(decrypt_version, api, record.name))


def check_passwords(api: AdminApi, name: str, supplied: Fields) -> list[ContentWarning]:
    """Return a warning if the values that a caller has `supplied` bring back a replaced password."""
    record = api.services.store.get(name)
    return logins_of(api, record).check_write(supplied) if record is not None and password_fields(record) else []


def with_warnings[Answer: (Written, AppliedSecret)](answer: Answer, warnings: Sequence[ContentWarning]) -> Answer:
    """Add the warnings to a response, and their codes to its audit line."""
    if not warnings:
        return answer
    context.current().changes.setdefault(answer.name, {})["warnings"] = [warning.code for warning in warnings]
    return replace(answer, warnings=tuple(warnings))


def fields_still_delivered(api: AdminApi, record: Record) -> dict[int, tuple[str, ...]]:
    """Return, by version, the fields whose values pods still get, under any field name and in any delivered version.

    A version that cannot be decrypted is omitted.
    """
    delivered_versions = [record.content(), *(old for old in record.history if old.version in record.needed_versions)]
    fields_by_version = {}
    with contextlib.suppress(NotAuthentic):
        delivered_digests = {
            _digest(value)
            for content in delivered_versions
            for value in decrypt_version(api, record.name, content).values()
        }
        for content in (record.content(), *record.history):
            with contextlib.suppress(NotAuthentic):
                fields = decrypt_version(api, record.name, content).items()
                fields_by_version[content.version] = tuple(
                    field for field, value in fields if _digest(value) in delivered_digests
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
        fields = fields_to_compare(api, record.name, restored)
        return tuple(sorted(logins_of(api, before).brought_back(fields))) if before and fields else ()
    earlier_versions = [old for old in record.history if old.version < version and old.mark not in (SUPERSEDED, UNDONE)]
    accepted_digests = {
        _digest(value) for old in earlier_versions[-1:] for value in decrypt_version(api, record.name, old).values()
    }
    if before is not None and before.awaits_applier:
        accepted_digests &= set(map(_digest, decrypt_version(api, record.name, before.settled().content()).values()))
    settings = restored.recipe.over(NONE)
    values = decrypt_version(api, record.name, restored)
    generated_fields = values.keys() & {*settings.patterns, *settings.companions}
    return tuple(sorted(field for field in generated_fields if _digest(values[field]) not in accepted_digests))


def _digest(value: bytes) -> bytes:
    """Hash a value, so that the time taken by a comparison does not reveal where two values differ."""
    return hashlib.sha256(value).digest()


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


async def require_right_for_applier(api: AdminApi, name: str, change: Attributes) -> None:
    """Require the permission to grant if `change` sets or removes the applier. Raises Rejected or Retry.

    The applier gets each new version first, so choosing it is a decision about who gets the secret.
    """
    if change.applier is not UNSET:
        await auth.require(api.services, routes.UPDATE_GRANT, name)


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


async def check_write(
    api: AdminApi,
    name: str,
    request: refusals.Request,
    fields: Fields,
    change: Attributes,
    now_ms: int,
    *,
    may_compare: bool = True,
) -> None:
    """Raise Rejected if a request is certain to do harm with these `fields` and this `change` to the attributes."""
    record = api.services.store.get(name)
    stored = refusals.Stored({}, {})
    not_before_ms = change.start_ms
    if record is not None and not record.deleted:
        if_version = getattr(request, "if_version", None)
        if if_version is not None and if_version < record.version:
            return  # the store answers with the conflict that the caller has asked to hear of
        settled = record.settled()
        newest_fields = fields_to_compare(api, name, record) or {}
        settled_fields = newest_fields
        if record.trying is not None:
            settled_fields = {} if settled.deleted else fields_to_compare(api, name, settled) or {}
        stored = refusals.Stored(settled_fields, newest_fields, may_compare)
        not_before_ms = change.over(settled.attributes).start_ms
    if not request.allow_suspicious:
        if change.applier or (record is not None and record.attributes.applier):
            # A put and an apply clear the rotation settings that their `change` omits.
            applier_settings.check(name, record, change.over(WINDOW_KEPT))
        recovery_key.check_write(name, fields)
        side_effects.check_expiry_is_ahead(record, change, now_ms)
        # An apply keeps the values of generated fields.
        if record is not None and record.attributes.overlap and isinstance(request, Put | Patch):
            side_effects.check_overlap_holds(record, change, _replaced_fields(request, fields, stored))
    await refusals.check(name, request, fields, stored, comparison.Times(now_ms, max(now_ms, not_before_ms or 0)))


def _replaced_fields(request: Put | Patch, fields: Fields, stored: refusals.Stored) -> set[str]:
    """Return the fields that get a value which pods do not have. Only a put generates an existing field anew."""
    replaced = {field for field in request.fields if not stored.has_already(fields, [field])}
    if isinstance(request, Put):
        replaced |= request.patterns.keys() - request.fields.keys()
    return replaced


def fields_to_compare(api: AdminApi, name: str, content: Version | Record) -> Fields | None:
    """Return the fields of a version, or None if it cannot be decrypted. A write must be able to replace it anyway."""
    try:
        return decrypt_version(api, name, content)
    except NotAuthentic:
        return None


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
    stored = fields_to_compare(api, record.name, record)
    if stored is None or body.over(record.attributes) != record.attributes:
        return False
    removed = dict(record.settled().fields).keys() - stored.keys()
    return all(
        field in removed if value is None else field in stored and _digest(stored[field]) == _digest(value)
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
