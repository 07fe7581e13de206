"""Handles the routes that go back to an earlier version of one secret: a rollback, and the undo of a canary."""

import functools
from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from raftsafe.model.api import requests, routes, way_back
from raftsafe.model.api.answers import UNDONE_BY
from raftsafe.model.api.answers_changes import Written
from raftsafe.model.api.requests import Nothing
from raftsafe.model.attributes import Attributes
from raftsafe.node.api import (
    auth,
    context,
    recovery_key,
    repeats,
    rollbacks,
    secret_reads,
    values,
)
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.api.stored_fields import fields_to_compare
from raftsafe.node.store import commands, effects
from raftsafe.node.store.commands import Origin
from raftsafe.node.store.records import Record, Version
from raftsafe.node.store.rotation import Rotation
from raftsafe.node.store.rotation_transitions import attributes_after_rollback
from raftsafe.node.store.rules import Action
from raftsafe.node.writes.editor import Edited


async def rollback(api: AdminApi, call: Call[requests.Rollback, Nothing]) -> Written:
    """Write an earlier version's fields as a new version: by default, those of the previous one.

    The response names any retired generated values that become valid again.
    """
    name = call.name
    recovery_key.check_rollback(name)
    origin = api.origin(call)
    if call.body.with_grants:
        await auth.require(api.services, routes.UPDATE_GRANT, name)
    await api.wait_until_current()
    body = _resolve_rollback(api, name, call.body, origin)
    if body.with_grants and (old := api.get_record(name).find(body.to)) is not None and old.access is not None:
        ctx = context.current()
        ctx.grants[name] = {"set": old.access.grants}
        ctx.changes[name] = old.access.attributes.shown()
    before = api.services.store.get(name)
    if before is not None and (target := _target_with_overlap(before, body)):
        # The applier must go on accepting the values in use, so this node builds the new version instead of the store.
        answer = await api.edit(call, functools.partial(_build_rollback_with_overlap, api, name, body), body.if_version)
        restored = replace(before, attributes=target.attributes, rotation=Rotation(commands.time_ms(origin)))
        answer = replace(answer, **effects.restored_settings(before.settled(), restored))
    elif _would_only_cost_history(api, before, command := _build_rollback(api, name, body, origin)):
        answer = await api.edit(call, lambda _: None, body.if_version)
    else:
        answer = await api.commit(command)
    await api.wait_until_applied(answer.index)
    record = api.services.store.get(name)
    return _with_brought_back(answer, values.revived_fields(api, record, answer.version, before) if record else ())


class _Rollback(NamedTuple):
    """A request for a rollback, once its version is known."""

    to: int
    if_version: int | None
    with_grants: bool


def _resolve_rollback(api: AdminApi, name: str, body: requests.Rollback, origin: Origin) -> _Rollback:
    """Choose the version if the request names none, and guard against a write that comes first. Raises Rejected."""
    if body.to is not None:
        return _Rollback(body.to, body.if_version, body.with_grants)
    record = api.get_record(name, include_deleted=True)
    chosen = way_back.default_version(secret_reads.history_of(api, record), with_grants=body.with_grants)
    is_retry = api.services.store.answered(origin["rid"]) is not None
    if not (body.with_grants or is_retry) and body.if_version in (None, record.version):
        rollbacks.check_goes_back(record, chosen.version, functools.partial(fields_to_compare, api.services, name))
    return _Rollback(chosen.version, body.if_version or record.version, body.with_grants)


def _with_brought_back(answer: Written, fields: Iterable[str]) -> Written:
    """Add the passwords that a command has brought back to its response and its audit line."""
    if not (brought_back := tuple(sorted(fields))):
        return answer
    context.current().changes.setdefault(answer.name, {})["brought_back"] = brought_back
    return replace(answer, brought_back=brought_back)


def _build_rollback(api: AdminApi, name: str, body: _Rollback, origin: Origin) -> commands.Rollback:
    """Build a rollback that keeps its target in the history.

    If the target has the settled value and a different one is left, the last different value is kept instead.
    """
    record = api.services.store.get(name)
    is_same = values.comparer(api, name)
    keeps = body.to
    if record is not None and (target := record.find(body.to)) and is_same(target, record.settled()):
        keeps = repeats.way_back(record, is_same) or body.to
    return commands.Rollback(
        **origin, name=name, to=body.to, if_version=body.if_version, with_grants=body.with_grants, keeps=keeps
    )


def _would_only_cost_history(api: AdminApi, record: Record | None, command: commands.Rollback) -> bool:
    """Return whether a rollback changes nothing for pods, while its version would push others out of a full quota.

    The store removes the oldest first, and so the last different value, which the user may need next.
    """
    is_repeat = command.keeps not in (0, command.to) and not command.with_grants
    if not is_repeat or record is None or record.differs_by_pod or record.rotation is not None:
        return False
    return bool(api.predict(api.services.store.rehearsal(), command).get("pruned"))


class _Target(NamedTuple):
    """What a rollback brings back."""

    version: Version
    attributes: Attributes
    grants: tuple[str, ...] | None = None


def _target_with_overlap(record: Record, body: _Rollback) -> _Target | None:
    """Return what a rollback brings back, if it is possible and leaves the secret with an applier and overlap."""
    old = record.find(body.to)
    if old is None or record.deleted:
        return None
    if not body.with_grants:
        target = _Target(old, attributes_after_rollback(record, old))
    elif old.access is not None:
        target = _Target(old, old.access.attributes.or_always_canary(record.attributes), old.access.grants)
    else:
        return None
    return target if target.attributes.applier and target.attributes.overlap else None


def _build_rollback_with_overlap(api: AdminApi, name: str, body: _Rollback, origin: Origin) -> commands.Command:
    """Build a rollback after which the applier still accepts the values that applications use."""
    record = api.get_record(name, include_deleted=True)
    if (target := _target_with_overlap(record, body)) is None:
        return _build_rollback(api, name, body, origin)
    old, attributes, restored_grants = target
    context.current().changes.setdefault(name, {})["to"] = body.to
    edited = Edited(values.decrypt_version(api, name, old), attributes, Rotation(commands.time_ms(origin)))
    editor = api.editor(origin, name, restored_grants)
    return editor.command(record, Action.ROLLBACK, lambda _: edited, body.if_version)


async def undo(api: AdminApi, call: Call[requests.Undo, Nothing]) -> Written:
    """End a canary, and go back to the version before it."""
    origin = api.origin(call)
    why = call.body.why or f"{UNDONE_BY}{origin['actor']}"
    name = call.name
    await api.wait_until_current()
    before = api.services.store.get(name)
    if_version = call.body.if_version

    def build_undo(attempt: Origin) -> commands.Undo:
        command = api.editor(attempt, name).undo(api.get_record(name), why)
        return replace(command, if_version=if_version or command.if_version)

    if before is not None and before.attributes.applier:
        answer = await api.edit(call, build_undo, if_version)
    else:
        answer = await api.commit(commands.Undo(**origin, name=name, why=why, if_version=if_version))
    return _with_brought_back(answer, values.logins_of(api, before).brought_back_by_undo() if before else ())
