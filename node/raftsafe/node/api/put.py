"""Handles the put of one secret.

`store.answered(rid)` is the result of an earlier attempt of the same request, or None if the store has seen none.

A deleted secret counts as version 0 for `if_version`. A put or an apply brings it back with the next version number,
if it names its grants (side_effects.py). A put rejects an expiry time in the past. A patch and an apply do so only if
pods would lose the secret.
"""

import hashlib

from msgspec.structs import replace

from raftsafe.model import kept, patterns
from raftsafe.model.api import requests, routes
from raftsafe.model.api.answers_changes import Written
from raftsafe.model.api.requests import Nothing
from raftsafe.model.attributes import NONE, ONLY_APPLIER_KEPT, WINDOW_KEPT, Attributes
from raftsafe.model.errors import DECIDE_ANEW, Rejected
from raftsafe.model.levels import Level
from raftsafe.node.api import (
    always_canary,
    auth,
    context,
    values,
    write_checks,
)
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.api.window import SLOT_BYTES
from raftsafe.node.store import canary_requirement, commands
from raftsafe.node.store.commands import Origin
from raftsafe.node.store.records import Record
from raftsafe.node.store.rules import Action
from raftsafe.node.writes.editor import Edited
from raftsafe.node.writes.generated import fields as generated


async def put(api: AdminApi, call: Call[requests.Put, Nothing]) -> Written:
    """Create a secret, or replace all its fields with a new version. The value is encrypted before it is proposed.

    The first attempt is usually *tentative*: it does not wait for the local copy, and the store accepts it only if that
    copy had the current record. The second one waits and has no such condition, so concurrent puts all succeed.
    """
    origin = api.origin(call)
    await _require_update_unless_new(api, call.name, call.body.if_version, origin["rid"])
    if _may_be_tentative(api, call) and (answer := await _put_tentatively(api, call, origin)):
        return answer
    await api.wait_until_current()  # a copy that is behind may lack a setting that this put must keep
    return await _attempt(api, call, origin, is_tentative=False)


def _may_be_tentative(api: AdminApi, call: Call[requests.Put, Nothing]) -> bool:
    """Return whether a put may skip the wait for the local copy.

    A decision about a canary or an applier depends on more than the record's index, or on a second look at the record.
    A large value must neither enter the log twice, nor stay in memory for a second attempt.
    """
    store = api.services.store
    body = call.body
    record = store.get(call.name)
    if body.canary or body.no_canary or body.always_canary or canary_requirement.is_protected(record):
        return False
    return store.level >= Level.PLANS and len(call.data) < SLOT_BYTES and not (body.applier or _has_applier(record))


async def _put_tentatively(api: AdminApi, call: Call[requests.Put, Nothing], origin: Origin) -> Written | None:
    """Return None after any refusal, which may come from an outdated copy, and leave no trace in the audit line."""
    body = call.body
    try:
        return await _attempt(api, call, origin, is_tentative=True)
    except Rejected:
        call.body = body
        context.current().changes.pop(call.name, None)
        return None


async def _attempt(api: AdminApi, call: Call[requests.Put, Nothing], origin: Origin, *, is_tentative: bool) -> Written:
    """Add what the put keeps or requires according to the local copy, and commit it."""
    store = api.services.store
    record = store.get(call.name)
    call.body = always_canary.with_setting(record, call.body, store.level)
    adds_canary = always_canary.lacks_canary(record, call.body, commands.time_ms(origin))
    if adds_canary:
        call.body = replace(call.body, canary=True)
    if record is not None and not record.deleted:
        if call.body.keep_fields and store.answered(origin["rid"]) is None:
            kept.check_fields(
                call.name, dict(record.fields), record.attributes, {*call.body.fields, *call.body.patterns}
            )
        call.body = _with_kept_settings(record, call.body, commands.time_ms(origin))
    answer = await _put(api, call, origin, record, adds_canary=adds_canary, is_tentative=is_tentative)
    if adds_canary and answer.version > 1:  # the retry of a put that created the secret finds a record too
        return always_canary.with_warning(answer)
    return answer


def _with_kept_settings(record: Record, body: requests.Put, now_ms: int) -> requests.Put:
    """Return the put with the rotation settings and the validity window that it omits."""
    if record.attributes is NONE and not record.differs_by_pod:  # the common case
        return body
    is_first = record.settled().deleted  # it is on trial after a deletion, which has ended the older settings
    base = record if body.canary or is_first else record.settled()
    change = kept.rotation_settings(base.attributes, body, body.fields)
    if record.differs_by_pod and not body.keep_window:
        # The put discards a version that is on trial, and its window with it. One that waits for the applier was
        # acknowledged for all pods, so its window is kept. If it is outside that window, the put takes the window of
        # the version that pods still have, if they have any.
        valid = (version for version in (record.settled(), record.released()) if version.is_valid(now_ms))
        not_before_ms, expires_ms = next(valid, record).attributes.window
        change = change.over(Attributes(not_before_ms=not_before_ms, expires_ms=expires_ms))
    return replace(body, keep_window=True, **change.given())


async def _put(
    api: AdminApi,
    call: Call[requests.Put, Nothing],
    origin: Origin,
    record: Record | None,
    *,
    adds_canary: bool,
    is_tentative: bool,
) -> Written:
    """Continue `_attempt`, once the request says whether it has a canary, as decided from `record`."""
    name = call.name
    body = call.body
    if body.grants is not None:
        await auth.require(api.services, routes.UPDATE_GRANT, name)
        context.current().grants[name] = {"set": body.grants}
    await write_checks.require_right_for_applier(api, name, body)
    _reject_if_expired(api, body, origin)
    attributes = _attributes_to_write(body)
    if api.services.store.answered(origin["rid"]) is None:  # a retry gets its first result
        await write_checks.check_write(api, name, body, body.fields, attributes, commands.time_ms(origin))
    warnings = write_checks.check_passwords(api, name, body.fields)
    if (body.overlap and body.applier) or ((body.overlap or body.canary) and _has_applier(record)):
        answer = await _put_with_overlap(api, call, adds_canary=adds_canary)
        return write_checks.with_warnings(answer, warnings)
    command = api.sealed_put(
        origin,
        name,
        _fields_with_generated(api, name, body) if body.generate else body.fields,
        grants=body.grants,
        if_version=body.if_version,
        attributes=attributes,
        canary=body.canary,
    )
    if body.canary or body.no_canary:
        command = always_canary.part_with_reasons(replace(command, pause=body.pause), record, body, added=adds_canary)
    elif canary_requirement.is_protected(record):  # its value has expired
        command = canary_requirement.built_from(record, command)
    requests.check_grants(body.grants)
    if is_tentative:
        command = replace(command, based_on=0 if record is None else record.index)
        answer = await api.commit_tentative(write_checks.RepeatGuard(api, name).keeping_way_back(command))
    else:
        del body  # see `_commit_put`
        answer = await _commit_put(api, call, command)
    return write_checks.with_warnings(answer, warnings)


async def _commit_put(api: AdminApi, call: Call[requests.Put, Nothing], command: commands.Put) -> Written:
    """Commit a put that does not depend on what is stored, unless its canary repeats a stored value."""
    guard = write_checks.RepeatGuard(api, command.name)
    if guard.needs_edit(command):
        answer = await api.edit(call, lambda origin: guard.adjust(replace(command, **origin)), command.if_version)
        return guard.report(answer)
    # Drop the plaintext, so that it does not stay in memory while the cluster commits.
    call.forget_body()
    command = guard.keeping_way_back(command)
    try:
        return await api.commit(command)
    except Rejected as error:
        tried = await _with_missed_canary(api, command) if error.code == "conflict" else None
        if tried is None:
            raise
    return always_canary.with_warning(await api.commit(tried))


async def _with_missed_canary(api: AdminApi, put: commands.Put) -> commands.Put | None:
    """Return a refused put with a canary, if the secret has just come to require one, as when a pod has connected.

    The canary of a secret with an applier is built from the plaintext, so its writer must send the request again.
    """
    rid = hashlib.blake2b(put.rid, digest_size=commands.RID_SIZE).digest()  # the first ID keeps its refusal
    if api.services.store.answered(rid) is not None:  # a retry of the whole request
        return replace(put, rid=rid)
    if put.canary or put.no_canary or put.if_version == 0 or put.attributes.always_canary is False:
        return None
    await api.wait_until_current()
    record = api.services.store.get(put.name)
    if record is None or not canary_requirement.is_missed(record, put) or record.attributes.applier:
        return None
    return replace(put, rid=rid, canary=True, is_implied=not record.attributes.always_canary)


def _attributes_to_write(body: requests.Put) -> Attributes:
    """Return the attributes that a put writes, once it has those that it keeps (`_with_kept_settings`).

    Any others are cleared, except the applier, `always_canary`, and with `keep_window` the validity window.
    """
    if body.keep_window:
        return body.over(WINDOW_KEPT)
    return body.over(ONLY_APPLIER_KEPT) if body.given() else NONE


def _has_applier(record: Record | None) -> bool:
    return record is not None and bool(record.attributes.applier)


async def _put_with_overlap(api: AdminApi, call: Call[requests.Put, Nothing], *, adds_canary: bool) -> Written:
    """Put a secret that has or gets an applier, without invalidating the values that applications still use.

    A plain put would drop those values. This one goes through the editor (node/writes/editor.py), which decrypts the
    stored version and keeps them in the `.previous` and `.next` fields, so that the applier goes on accepting them.
    """
    name = call.name
    body = call.body
    requests.check_grants(body.grants)
    new_contents = Edited(
        fields=_fields_with_generated(api, name, body) if body.generate else body.fields,
        change=_attributes_to_write(body),
        rotation=None,
    )

    def replace_contents(_stored: Record | None) -> Edited:
        """Return the put's contents whatever is stored, because a put replaces all fields."""
        return new_contents

    def build_command(origin: Origin) -> commands.Command | None:
        """Build the put from the secret as it is stored now. `api.edit` calls this again after a conflict."""
        record = api.services.store.get(name)
        # The secret may have come to require a canary since this request began.
        added = adds_canary or always_canary.lacks_canary(record, body, commands.time_ms(origin))
        action = Action.PUT_CANARY if body.canary or added else Action.PUT
        editor = api.editor(origin, name, body.grants, body.pause)
        command = editor.command(record, action, replace_contents, body.if_version)
        return guard.adjust(always_canary.with_reasons(command, record, body, added=added))

    guard = write_checks.RepeatGuard(api, name)
    return guard.report(await api.edit(call, build_command, body.if_version))


def _fields_with_generated(api: AdminApi, name: str, body: requests.Put) -> dict[str, bytes]:
    """Return the put's fields together with new values for its generated fields, and charge for generating them."""
    # The audit line lists only the supplied fields as set, because the caller never sees the generated values.
    context.current().changes[name] = {"fields_set": sorted(body.fields)}
    api.limits.charge(values.GENERATE_COST * len(body.patterns))
    # No earlier version is passed, so every generated field gets its new value.
    return generated.after_write(body.fields, body, patterns.make_all(body.patterns), 0, None, {}).fields


async def _require_update_unless_new(api: AdminApi, name: str, if_version: int | None, rid: bytes) -> None:
    """Require the update permission for a put, unless the put can only create the secret (`if_version` 0).

    A deleted secret counts as existing, because a put would restore it to the workloads that it was granted to. Raises
    Rejected (forbidden or conflict), or Retry.
    """
    try:
        await auth.require(api.services, routes.UPDATE, name)
    except Rejected as error:
        forbidden = error
    else:
        return
    if if_version == 0:
        await api.wait_until_current()
        store = api.services.store
        record = store.get(name)
        if record is None or (not record.deleted and store.answered(rid) is not None):
            # The secret is new, or an earlier attempt of this request has created it.
            return
        if not record.deleted:
            # Reject it here, not in the store: by then the secret may be deleted, and this put would restore it.
            message = f"{name} exists already with version {record.version}"
            raise Rejected(message, code="conflict", hint=DECIDE_ANEW)
    forbidden.hint += "; with if_version 0, the create permission alone is enough for a new secret"
    raise forbidden


def _reject_if_expired(api: AdminApi, attributes: Attributes, origin: Origin) -> None:
    """Raise Rejected if the expiry time has passed, so that no pod would get the value.

    A retry of a request that was applied is exempt, and gets the original response.
    """
    if attributes.has_expired(commands.time_ms(origin)) and api.services.store.answered(origin["rid"]) is None:
        raise Rejected(
            "its expiry time (expires_ms) is in the past, so no pod would receive it",
            hint="specify a future time; to remove a secret from pods, delete or revoke it",
        )
