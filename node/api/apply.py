"""Handles POST /v1/apply, which brings many secrets to a declared state atomically.

Repeating a request changes nothing: a secret that already matches gets no new version. A batch applies only to the
state that it was built from, because it names the log index of each secret's last change.

A *declaration* is the desired state of one secret. Its values are plaintext, *sealed* (encrypted with `safe seal`), or
*generated* by the store from a pattern. A *rehearsal* is the store's dry run of a command. *Findings* are problems with
the certificates and keys in the values.
"""

from __future__ import annotations

import asyncio
import functools
import hmac
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Any

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from node.api import audit, auth, blank_fields, content_checks, context, repeats
from node.api.admin_api import UNCHANGED_RESULT, AdminApi, Call, effects_on_secret, raise_if_rejected
from node.api.logins import password_fields
from node.api.values import GENERATE_COST, check_passwords, check_stored, check_write, comparer, decrypt_version
from node.certificates import checks, pem
from node.editor import Edited, Editor
from node.errors import Rejected, Retry
from node.generated import fields as generated
from node.model import durations, patterns, routes
from node.model.answers_changes import DNS_NAMES_LOST, Amount, Applied, AppliedSecret, NamespaceRoom
from node.model.attributes import KEPT, WINDOW_KEPT
from node.model.basic import MAX_INT
from node.model.levels import Level
from node.model.queries import ApplyQuery
from node.model.quota import RESOURCES
from node.model.requests import Apply, Declared
from node.store import commands
from node.store.commands import Origin
from node.store.quotas import NO_USAGE, limit_of
from node.store.records import Record
from node.store.rules import Action, Fate, Phase, state_of
from node.store.store import Rehearsal, Store
from sidecar.wire import names

Findings = Mapping[str, list[checks.Finding]]
"""The problems that the content checks found in the declared values, by secret name."""


async def apply(api: AdminApi, call: Call[Apply, ApplyQuery]) -> Applied:
    """Make all declared secrets match their declarations in one batch, or predict the result for a dry run."""
    declared, ctx = call.body.secrets, context.current()
    ctx.grants = {secret.name: {"set": secret.grants} for secret in declared if secret.grants is not None}
    ctx.secret_versions = tuple((secret.name, None) for secret in declared)
    api.limits.charge(
        # The route has already charged one unit, which pays for the first secret.
        len(declared) - 1 + sum(len(secret.sealed) + GENERATE_COST * len(secret.patterns) for secret in declared)
    )
    await _authorize_puts(api, declared)
    api.check_pause(any(secret.pause for secret in declared))
    await api.admit_to_namespace(declared[0].name.partition("/")[0], len(call.data))
    declared = await _resolve_values(api, declared)
    if call.query.dry_run:
        return await _dry_run(api, declared, api.origin(call, "dry run"))
    findings: dict[str, list[checks.Finding]] = {}

    async def build_command(origin: Origin) -> commands.Batch | None:
        """Build the batch from the local copy, and keep the findings of its content checks for the response."""
        findings.update(await _check_contents(api, declared, commands.time_ms(origin)))
        for secret in declared:
            findings[secret.name] += check_passwords(api, secret.name, _supplied_values(secret))
        return build_batch(api, declared, findings, origin)

    result = await api.retry_on_conflict(call, build_command)
    if result is None:
        raise Retry("the secrets keep being modified by other requests", hint="try again in a moment", after=1.0)
    if not findings:  # a retry, for which the store already had a result
        findings = await _check_contents(api, declared, api.services.clock.wall_ms())
        by_name = {secret.name: secret for secret in declared}
        for name, version, outcome in result.get("changed", ()):
            if outcome == "updated":
                findings[name] = await check_stored(api, name, version, by_name[name])
    return _build_response(api, declared, findings, result)


async def _check_contents(api: AdminApi, declared: Iterable[Declared], now_ms: int) -> dict[str, list[checks.Finding]]:
    """Compare each declaration with the local copy, and return the findings by secret name."""
    return {secret.name: await check_write(api, secret.name, secret.fields, secret, now_ms) for secret in declared}


async def _check_for_dry_run(api: AdminApi, declared: tuple[Declared, ...], now_ms: int) -> Findings:
    """Return the findings, without those that would confirm a guess to a caller who may not read the secret."""
    findings = await _check_contents(api, declared, now_ms)
    for secret in declared:
        if any(map(pem.may_have_blocks, secret.fields.values())) and not await _may_read(api, secret.name):
            findings[secret.name] = [each for each in findings[secret.name] if each.warning.code != DNS_NAMES_LOST]
        record, supplied = api.services.store.get(secret.name), _supplied_values(secret)
        if record and password_fields(record) & supplied.keys() and await _may_read(api, secret.name):
            findings[secret.name] += check_passwords(api, secret.name, supplied)
    return findings


async def _authorize_puts(api: AdminApi, declared: tuple[Declared, ...]) -> None:
    """Require the permissions of a put for every declared secret. Raises Rejected or Retry.

    Setting grants or an applier, the workload that gets each new version first, also needs the permission to grant.
    """
    by_namespace: dict[str, list[Declared]] = {}
    for secret in declared:
        by_namespace.setdefault(secret.name.partition("/")[0], []).append(secret)
    for namespace, secrets in by_namespace.items():
        for need in (routes.CREATE, routes.UPDATE):
            await _require_for_secrets(api, namespace, need, [secret.name for secret in secrets])
        granting = [secret.name for secret in secrets if secret.grants is not None or secret.applier is not UNSET]
        await _require_for_secrets(api, namespace, routes.UPDATE_GRANT, granting)


async def _require_for_secrets(api: AdminApi, namespace: str, need: routes.Need, secrets: list[str]) -> None:
    """Require a permission for the named secrets of one namespace: with one review if the caller has it in the whole
    namespace, and otherwise with one for each name. Raises Rejected or Retry.
    """
    if not secrets:
        return
    try:
        await auth.require(api.services, replace(need, scope="namespace"), namespace=namespace)
    except Rejected:
        for name in secrets:
            await auth.require(api.services, need, name)


async def _resolve_values(api: AdminApi, declared: tuple[Declared, ...]) -> tuple[Declared, ...]:
    """Return the declarations with sealed values decrypted, and a candidate value for each generated field.

    A candidate is used only if the secret lacks that field. Each decryption takes about 0.05 ms and a body can have
    16,000, so this yields to the event loop between secrets.
    """
    resolved = []
    for secret in declared:
        resolved.append(_unseal(api, secret) if secret.sealed else secret)
        if secret.generate:
            resolved[-1] = replace(resolved[-1], fields=resolved[-1].fields | _generate_values(secret))
        if secret.sealed or secret.generate:
            await asyncio.sleep(0)
    return tuple(resolved)


def _generate_values(secret: Declared) -> dict[str, bytes]:
    """Return a new value for each generated field. Raises Rejected with the secret's name."""
    try:
        return patterns.make_all(secret.patterns)
    except Rejected as error:
        raise Rejected(f"{secret.name}: {error.message}", hint=error.hint) from None


def _unseal(api: AdminApi, secret: Declared) -> Declared:
    """Return the declaration with its sealed values decrypted. Raises Rejected if that fails or they are too large."""
    fields = {}
    message = None
    for field, text in secret.sealed.items():
        try:
            fields[field] = api.services.sealing.open(secret.name, field, text)
        except ValueError as error:
            message = f"{secret.name}: sealed.{field} cannot be decrypted: {error}"
            break
    if message is not None:  # raised outside the except block, so that the decryption error is not chained
        raise Rejected(message, hint="encrypt it again with `safe seal`, using exactly this name and this store's key")
    if sum(map(len, fields.values())) > names.MAX_SECRET_BYTES:
        message = f"{secret.name}: its values exceed {names.MAX_SECRET_BYTES} bytes in total"
        raise Rejected(
            message, code="too_large", hint="split it into several secrets, or store larger data elsewhere, encrypted"
        )
    return replace(secret, fields=fields, sealed={})


async def _dry_run(api: AdminApi, declared: tuple[Declared, ...], origin: Origin) -> Applied:
    """Return the response or raise the error of a real apply, and add the space that it needs and the space available.

    Reporting "unchanged" would confirm a guessed value, so values are compared only if the caller may read them.
    Otherwise, a secret with the same field names and sizes is reported as "unknown", and counted as unchanged.
    """
    await api.wait_until_current()
    store, findings = api.services.store, await _check_for_dry_run(api, declared, commands.time_ms(origin))
    # Only a secret with the same field names and sizes can be unchanged, so only those need a comparison.
    readable = {
        secret.name
        for secret in declared
        if _has_same_sizes(secret, store.get(secret.name)) and await _may_read(api, secret.name)
    }
    unknown = {
        secret.name
        for secret in declared
        if _has_same_sizes(secret, store.get(secret.name)) and _supplied_values(secret)
    } - readable
    # The command is None if no secret would change.
    rehearsal, command = store.rehearsal(), build_batch(api, declared, findings, origin, readable)
    room_before = rehearsal.room()
    answer = _build_response(
        api, declared, findings, UNCHANGED_RESULT if command is None else api.predict(rehearsal, command)
    )
    ctx, room_after = context.current(), rehearsal.room()
    # Nothing was written, so remove the predicted index and versions from the audit lines.
    ctx.index, ctx.secret_versions = None, tuple((secret.name, None) for secret in declared)
    secrets = tuple(
        replace(secret, result="unknown") if secret.name in unknown else secret for secret in answer.secrets
    )
    needs = Amount(**{resource: room_before[resource] - room_after[resource] for resource in room_after})
    namespaces_with_quota = tuple(_namespace_room(store, rehearsal))
    return Applied(
        index=0,
        secrets=secrets,
        dry_run=True,
        needs=needs,
        room=Amount(**room_before),
        namespaces=namespaces_with_quota,
    )


def _namespace_room(store: Store, rehearsal: Rehearsal) -> Iterator[NamespaceRoom]:
    """Yield what the rehearsed changes need and what is available, for each affected namespace that has a quota."""
    for namespace, after in rehearsal.usage.items():
        before = store.usage.get(namespace, NO_USAGE)
        max_secrets, max_bytes = (limit_of(store.quotas, namespace, resource) for resource in RESOURCES)
        if max_secrets is None and max_bytes is None:
            continue
        needs = Amount(secrets=after.secrets - before.secrets, bytes=after.bytes - before.bytes)
        room = Amount(secrets=_available(max_secrets, before.secrets), bytes=_available(max_bytes, before.bytes))
        yield NamespaceRoom(namespace=namespace, needs=needs, room=room, spare_bytes=rehearsal.spare[namespace])


def _available(limit: int | None, used: int) -> int:
    """Return how much of a limit is left, or MAX_INT if there is no limit."""
    return MAX_INT if limit is None else max(0, limit - used)


def _supplied_values(secret: Declared) -> dict[str, bytes]:
    """Return the values that the caller supplied, without the generated ones."""
    return {field: value for field, value in secret.fields.items() if field not in secret.patterns}


def _has_same_sizes(secret: Declared, record: Record | None) -> bool:
    """Return whether the secret exists with the declared field names and sizes. Generated fields can have any size."""
    if record is None or record.deleted:
        return False
    declared_sizes, stored_sizes = {field: len(value) for field, value in secret.fields.items()}, dict(record.fields)
    # Generated fields and their copies for overlap take the stored size. If one is missing, -1 makes the maps differ.
    return (
        declared_sizes | {field: stored_sizes.get(field, -1) for field in (*secret.patterns, *secret.companions)}
        == stored_sizes
    )


async def _may_read(api: AdminApi, name: str) -> bool:
    """Return whether the caller may read the secret's value. Raises Retry if that cannot be reviewed."""
    try:
        for need in (routes.GET, routes.GET_VALUE):
            await _require_for_secrets(api, name.partition("/")[0], need, [name])
    except Rejected:
        return False
    return True


def build_batch(
    api: AdminApi,
    declared: Iterable[Declared],
    findings: Findings,
    origin: Origin,
    readable: Container[str] | None = None,
) -> commands.Batch | None:
    """Return the batch that makes the local copy match the declarations, or None if it already does.

    If `readable` is given, only the values of those secrets are compared, and others count as equal if their sizes
    match. Raises Rejected, for example if a secret is too large.
    """
    store = api.services.store
    declared_and_stored = [(secret, store.get(secret.name)) for secret in declared]
    changes = [
        content_checks.mark_defects(_keeping_way_back(api, record, change), findings[secret.name], secret.fields)
        for secret, record in declared_and_stored
        for change in _commands_for(api, secret, record, origin, compare=readable is None or secret.name in readable)
    ]
    # The batch is a conflict unless each secret was last changed at this log index. 0 means that it does not exist.
    expect = tuple((secret.name, 0 if record is None else record.index) for secret, record in declared_and_stored)
    return commands.Batch(**origin, expect=expect, changes=tuple(changes)) if changes else None


def _keeping_way_back(api: AdminApi, record: Record | None, change: commands.Part) -> commands.Part:
    """Only a value whose canary was undone is written again by a repeated apply."""
    if isinstance(change, commands.Put) and change.canary:
        return repeats.keeping_way_back(record, change, comparer(api, change.name))
    return change


def _commands_for(
    api: AdminApi, secret: Declared, record: Record | None, origin: Origin, *, compare: bool
) -> list[commands.Part]:
    """Return the commands that make one secret match its declaration.

    Without `compare`, values of the same size count as equal.
    """
    blank_fields.check(record, secret, functools.partial(decrypt_version, api, secret.name) if compare else None)
    editor = api.editor(origin, secret.name, secret.grants, secret.pause)
    edit = functools.partial(_edit_version, editor, secret, commands.time_ms(origin))
    # The fields already match, so no new version is needed.
    if (
        record is not None
        and _has_same_sizes(secret, record)
        and not repeats.lacks_pause(record, secret.pause)
        and (not compare or fields_equal(edit(record).fields, editor.decrypt(record)))
    ):
        if editor.needs_version(record, change := secret.over(WINDOW_KEPT)):
            return [*editor.puts(record, Action.SET_ACCESS, editor.settings_edit(change))]
        return metadata_changes(secret, record, origin, api.services.store.level)
    puts = editor.puts(record, Action.APPLY_CANARY if secret.canary else Action.APPLY, edit)
    if not secret.generate:
        return [*puts]
    # The audit line lists only the supplied fields as set, because the caller never sees the generated values.
    context.current().changes[secret.name] = {"fields_set": sorted(_supplied_values(secret))}
    # The generated values of a new secret are provisional: a restore may still replace them.
    return [_mark_provisional(put) if record is None else put for put in puts]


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
        _supplied_values(secret), secret, candidates, now_ms, version, editor.decrypt(version)
    )
    return Edited(content.fields, change, content.rotation)


def fields_equal(fields: Mapping[str, bytes], other: Mapping[str, bytes]) -> bool:
    """Return whether two sets of fields are equal. The time taken does not reveal where they differ."""
    equal = [hmac.compare_digest(fields[field], other.get(field, b"")) for field in fields]
    return fields.keys() == other.keys() and all(equal)


def metadata_changes(declared: Declared, record: Record, origin: Origin, level: int) -> list[commands.Part]:
    """Return the commands that update the grants and attributes of a secret whose fields already match."""
    changes: list[commands.Part] = []
    current, wanted = set(record.grants), set(record.grants if declared.grants is None else declared.grants)
    unwanted = current - wanted
    if declared.grants is not None and record.open_grants and level >= Level.APPLICATIONS:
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


def _build_response(api: AdminApi, declared: Iterable[Declared], findings: Findings, result: dict[str, Any]) -> Applied:
    """Build the response from the batch's result, and record an audit line for each changed secret.

    Raises the store's rejection.
    """
    ctx = context.current()
    raise_if_rejected(result)
    changed = {name: (version, outcome) for name, version, outcome in result["changed"]}
    ctx.index, ctx.secret_versions = result["index"], tuple((name, version) for name, (version, _) in changed.items())
    results, lacks_marks = [], api.services.store.level < Level.MARKS
    for secret in declared:
        record = api.services.store.get(secret.name)
        # The result lists only the secrets that have changed.
        unchanged = (record.version if record is not None else 0, "unchanged")
        version, outcome = changed.get(secret.name, unchanged)
        # "untried" means that a version skipped its canary. A store below level 5 does not report that. It accepts no
        # canary on a deleted secret, so only a newly created secret can be untried.
        effects = effects_on_secret(result, secret.name)
        effects["untried"] = "untried" in effects or (secret.canary and outcome == "created" and lacks_marks)
        if outcome in ("unchanged", "changed") and record is not None and state_of(record).phase is Phase.CANARY:
            # The declared values are those on trial.
            effects["in_progress"] = {**effects.get("in_progress", {}), "canary": Fate.JOINED.value}
        audit.record_effects(ctx, secret.name, effects)
        applied = msgspec.convert(
            {"name": secret.name, "version": version, "result": outcome, **effects}, AppliedSecret
        )
        results.append(content_checks.with_warnings(applied, findings[secret.name]))
    return Applied(index=result["index"], secrets=tuple(results))
