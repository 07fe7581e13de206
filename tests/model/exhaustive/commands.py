"""The commands that are combined: what each sends, and what its user expects afterwards."""

from collections.abc import Callable
from typing import NamedTuple

from msgspec import to_builtins
from msgspec.structs import replace

from raftsafe.cli.commands.versions import _default_rollback_version
from raftsafe.client.errors import ClientError
from raftsafe.model.api import requests, routes
from raftsafe.model.errors import Rejected, Retry
from raftsafe.model.levels import Level
from raftsafe.node.rotations import applier
from raftsafe.node.store import commands
from raftsafe.node.store.rules import Action, Phase, state_of
from raftsafe.node.store.verdict import Verdict
from raftsafe.node.writes.committer import AuditEvent
from raftsafe.node.writes.generated.steps import next_step

from ...unit.node.api.defective import proposed_as_defective
from .intent import ALWAYS, Expected, Intent
from .world import APPLIER, DAY_MS, GRANT, HOUR_MS, NAME, World

PATTERNS = {"key": "bytes:16"}
SCHEDULE = {"generate": PATTERNS, "rotate_every": "30d"}
OVERLAP = {**SCHEDULE, "overlap": "1h"}
TRIED = {"rotate_canary": True}
REQUIRED = {"always_canary": True}
TRUNCATED = b"-----BEGIN CERTIFICATE-----\n"
FAR_MS = 3650 * DAY_MS


class NotApplicable(Exception):
    """The store would not take this step, or `safe` would not send this command."""


class Done(NamedTuple):
    intent: Intent
    action: Action | None
    """Its row in the table. None if it changed nothing."""
    answer: dict
    names_old_values: bool = False
    """The user has asked for an older version by its number or from a backup."""
    may_end_change: bool = False
    """It can leave nothing to try or to overlap, which cancels the change in progress."""
    no_canary: bool = False
    """The user has asked that all pods get its values at once."""
    is_decision: bool = False
    """The leader has changed the plan of a canary."""
    verdict: Verdict | None = None
    """The verdict with which the leader has ended a canary."""


COMMANDS: dict[str, Callable] = {}


def command(name: str, **options):
    def register(function):
        COMMANDS[name] = lambda world, intent: function(world, intent, **options)
        return function

    return register


async def send(world: World, route, body=None, **more) -> dict:
    return to_builtins(await world.request(route, _insisting(world, body), **more))


def _insisting(world: World, body):
    """An applier without an overlap must be asked for, as must a write that skips one. Their states are explored too."""
    if isinstance(body, requests.Apply):
        return replace(body, secrets=tuple(_insisting(world, each) for each in body.secrets))
    if not isinstance(body, requests.Put | requests.Patch | requests.Declared):
        return body
    has_applier = body.applier or (world.record and world.record.attributes.applier)
    patches_key = isinstance(body, requests.Patch) and body.fields.keys() & PATTERNS.keys()
    skips_overlap = patches_key or (isinstance(body, requests.Put) and body.overlap)
    return replace(body, allow_suspicious=True) if has_applier or skips_overlap else body


def skips_canary(intent: Intent, answer: dict) -> bool:
    """A canary over a version that the applier never released acts like a plain write."""
    return intent.applied is not None and answer.get("untried", False)


# Writes of all fields


@command("put")
@command("put --keep-window", keep_window=True)
@command("put --generate", settings=OVERLAP)
@command("put --canary", canary=True)
@command("put --canary --pause", canary=True, pause=True)
@command("put --canary --generate", canary=True, settings=OVERLAP | TRIED)
@command("put --canary --generate --not-before", canary=True, settings=OVERLAP | TRIED, starts_in=FAR_MS)
@command("put --always-canary", settings=REQUIRED)
@command("put --no-canary", settings={"no_canary": True})
async def put(world, intent, settings=None, canary=False, pause=False, keep_window=False, starts_in=None, ends_in=None):
    existed = world.record is not None
    fields = {"password": world.new_value()}
    window = (starts_in and world.now_ms + starts_in, ends_in and world.now_ms + ends_in)
    bounds = {key: at for key, at in zip(("not_before_ms", "expires_ms"), window, strict=True) if at}
    body = requests.Put(
        fields=fields, grants=(GRANT,), canary=canary, pause=pause, keep_window=keep_window, **bounds, **settings or {}
    )
    answer = await send(world, routes.PUT_SECRET, body)
    intent = intent.but(always_canary=body.always_canary or intent.always_canary)
    canary = canary or (existed and intent.requires_canary(world.now_ms) and not body.no_canary)
    if keep_window:
        window = intent.kept_window_on_trial if canary else intent.kept_window
    else:
        window = tuple(given or kept for given, kept in zip(window, intent.window_after_put(world.now_ms), strict=True))
    expected = Expected(fields, window)
    untried = answer.get("untried", False)
    intent = intent.on_trial(expected, untried, pause=pause) if canary else intent.for_all_pods(expected)
    action = Action.PUT_CANARY if canary and not skips_canary(intent, answer) else Action.PUT
    return Done(intent.but(granted=True), action, answer, no_canary=body.no_canary)


@command("put the newest password again")
@command("put --canary the newest password again", canary=True)
@command("put --canary --pause the newest password again", canary=True, pause=True)
async def put_again(world, intent, canary=False, pause=False):
    record = world.record
    if record is None or record.deleted or intent.newest is None:
        raise NotApplicable
    fields = {"password": intent.newest.written["password"]}
    if fields["password"].startswith(TRUNCATED):
        raise NotApplicable
    body = requests.Put(fields=fields, grants=(GRANT,), canary=canary, pause=pause)
    answer = await send(world, routes.PUT_SECRET, body)
    canary = canary or intent.requires_canary(world.now_ms)
    intent, expected = intent.but(granted=True), Expected(fields, intent.window_after_put(world.now_ms))
    if answer["version"] == record.version:  # its canary goes on
        return Done(intent.repeated(pause=pause), None, answer)
    is_tried, untried = canary and not answer.get("nothing_to_try"), answer.get("untried", False)
    intent = intent.on_trial(expected, untried, pause=pause) if is_tried else intent.for_all_pods(expected)
    action = Action.PUT_CANARY if is_tried and not skips_canary(intent, answer) else Action.PUT
    return Done(intent, action, answer, names_old_values=not canary)


@command("apply", settings=OVERLAP)
@command("apply without overlap", settings=SCHEDULE)
@command("apply with canary", settings=OVERLAP | TRIED, canary=True)
@command("apply the newest password", settings=OVERLAP, repeat=True)
@command("apply with a pause", settings=OVERLAP | TRIED, canary=True, pause=True)
@command("apply the newest password with a pause", settings=OVERLAP | TRIED, canary=True, pause=True, repeat=True)
@command("apply the settled password with canary", settings=OVERLAP | TRIED, canary=True, repeat=True, revert=True)
@command("apply with always-canary: no", settings=OVERLAP | {"always_canary": False})
async def apply(world, intent, settings, canary=False, pause=False, repeat=False, revert=False):
    intent = with_setting(intent, world, settings.get("always_canary", intent.always_canary))
    asks_for_canary = canary
    canary = canary or intent.requires_canary(world.now_ms)
    repeated = intent.settled if revert else intent.newest
    if repeat and (repeated is None or (canary and repeated.written["password"].startswith(TRUNCATED))):
        raise NotApplicable
    fields = {"password": repeated.written["password"] if repeat else world.new_value()}
    tries_write = world.record is not None and state_of(world.record).phase is Phase.CANARY
    declared = requests.Declared(
        name=NAME,
        fields=fields,
        grants=(GRANT,),
        canary=asks_for_canary,
        pause=pause,
        allow_suspicious=repeat,
        **settings,
    )
    (answer,) = (await send(world, routes.APPLY, requests.Apply(secrets=(declared,))))["secrets"]
    intent, wrote_values = intent.but(granted=True), answer["result"] in ("created", "updated")
    has_news = canary and not answer.get("nothing_to_try")
    leaves_step_on_trial = intent.trial is not None and answer["result"] == "unchanged"
    continues_canary = answer.get("in_progress", {}).get("canary") == "continued"
    if continues_canary and tries_write and not wrote_values:
        intent = intent.repeated(pause=pause)
    elif has_news and wrote_values:
        window = intent.kept_window_on_trial
        intent = intent.on_trial(Expected(fields, window), answer.get("untried", False), pause=pause)
    elif continues_canary or leaves_step_on_trial:
        intent = intent.edited(lambda old: old._replace(written=fields))
    else:
        intent = intent.for_all_pods(Expected(fields, intent.kept_window))
    is_tried = has_news and not skips_canary(intent, answer)
    action = (Action.APPLY_CANARY if is_tried else Action.APPLY) if wrote_values else None
    names_old_values = repeat and wrote_values and not is_tried
    return Done(
        intent,
        action,
        answer,
        names_old_values,
        may_end_change="overlap" not in settings,
    )


# Defective certificates, as a node of 0.11.0 proposes them during an upgrade


def truncated_certificate(world: World) -> dict[str, bytes]:
    settled = world.record and world.record.settled()
    if settled and not settled.deleted and world.fields_of(settled).get("password", b"").startswith(TRUNCATED):
        raise NotApplicable  # a defect that pods have already undoes nothing
    return {"password": TRUNCATED + world.new_value().hex().encode()}


async def send_defective(world: World, route, body) -> dict:
    with proposed_as_defective():
        return await send(world, route, body)


@command("put --canary a truncated certificate")
async def put_defective(world, intent):
    body = requests.Put(fields=truncated_certificate(world), grants=(GRANT,), canary=True, allow_suspicious=True)
    answer = await send_defective(world, routes.PUT_SECRET, body)
    return undone_at_once(intent.but(granted=True), body.fields, answer)


@command("apply a truncated certificate with canary")
async def apply_defective(world, intent):
    declared = requests.Declared(
        name=NAME, fields=truncated_certificate(world), canary=True, allow_suspicious=True, **OVERLAP | TRIED
    )
    (answer,) = (await send_defective(world, routes.APPLY, requests.Apply(secrets=(declared,))))["secrets"]
    return undone_at_once(intent, declared.fields, answer)


@command("patch --canary a truncated certificate")
async def patch_defective_with_canary(world, intent):
    body = requests.Patch(fields=truncated_certificate(world), canary=True, allow_suspicious=True)
    return undone_at_once(intent, body.fields, await send_defective(world, routes.PATCH_SECRET, body))


def undone_at_once(intent: Intent, fields: dict[str, bytes], answer: dict) -> Done:
    """Pods keep what those outside a canary had, or nothing if the secret was absent or deleted."""
    intent = intent.but(trial=None, known=intent.known | {answer["version"]: Expected(fields, ALWAYS)})
    if intent.withheld:
        intent = intent.but(settled=None, withheld=False)
    if intent.settled is None or intent.deleted:
        intent = intent.but(settled=intent.settled or intent.before_deletion, deleted=True)
    had_canary = "canary" in answer.get("in_progress", {})
    return Done(intent, Action.DEFECTIVE, answer, may_end_change=had_canary)


# Patches


@command("patch password", field="password")
@command("patch key", field="key")
@command("patch --no-canary password", field="password", no_canary=True)
async def patch_field(world, intent, field, no_canary=False):
    if intent.requires_canary(world.now_ms) and not no_canary:
        return await patch_with_canary(world, intent, field, asks=False)
    change = {field: world.new_value()}
    answer = await send(world, routes.PATCH_SECRET, requests.Patch(fields=change, no_canary=no_canary))
    intent = intent.edited(lambda old: old._replace(written=old.written | change))
    return Done(intent, Action.PATCH, answer, may_end_change=field == "key", no_canary=no_canary)


@command("patch --canary password", field="password")
@command("patch --canary key", field="key")
@command("patch --canary --pause password", field="password", pause=True)
async def patch_with_canary(world, intent, field, pause=False, asks=True):
    change = {field: world.new_value()}
    answer = await send(world, routes.PATCH_SECRET, requests.Patch(fields=change, canary=asks, pause=pause))
    expected = intent.newest._replace(written=intent.newest.written | change)
    action = Action.PATCH if skips_canary(intent, answer) else Action.PATCH_CANARY
    intent = intent.on_trial(expected, answer.get("untried", False), pause=pause)
    return Done(intent, action, answer, may_end_change=field == "key" and action is Action.PATCH)


@command("patch --generate --rotate-every", settings=SCHEDULE)
@command("patch --overlap 2h", settings={"overlap": "2h"})
@command("patch --overlap never", settings={"overlap": None})
@command("patch to stop generating", settings={"generate": None})
async def patch_settings(world, intent, settings):
    version = world.record and world.record.version
    answer = await send(world, routes.PATCH_SECRET, requests.Patch(**settings))
    if answer["version"] != version and intent.requires_canary(world.now_ms) and not skips_canary(intent, answer):
        return Done(intent.on_trial(intent.newest, False), Action.PATCH_CANARY, answer, may_end_change=True)
    action = Action.SET_ACCESS if answer["version"] == version else Action.PATCH
    return Done(intent, action, answer, may_end_change=None in settings.values())


@command("patch --always-canary", is_required=True)
@command("patch --always-canary no", is_required=False)
@command("patch --always-canary never", is_required=None)
async def patch_always_canary(world, intent, is_required):
    answer = await send(world, routes.PATCH_SECRET, requests.Patch(always_canary=is_required))
    return Done(with_setting(intent, world, is_required), Action.SET_ACCESS, answer)


def with_setting(intent: Intent, world: World, always_canary: bool | None) -> Intent:
    can_be_false = world.node.store.level >= Level.PLANS
    return intent.but(always_canary=always_canary if can_be_false else always_canary or None)


@command("a pod with verify connects", verified=True)
@command("the last pod with verify is gone", verified=False)
async def note_verified(world, intent, verified):
    if world.record is None or world.record.verified == verified or world.node.store.level < Level.PLANS:
        raise NotApplicable
    command = commands.NoteVerified(**world.origin(), names=(NAME,), verified=verified)
    await world.commit(command, AuditEvent("secret.verified", {"verified": verified}))
    return Done(intent.but(verified=verified), None, {})


@command("patch --expires 1h", ends_in=HOUR_MS)
@command("patch --expires never", ends_in=None)
async def patch_expiry(world, intent, ends_in):
    end = ends_in and world.now_ms + ends_in
    answer = await send(world, routes.PATCH_SECRET, requests.Patch(expires_ms=end))

    def with_end(old: Expected) -> Expected:
        return old._replace(window=(old.window[0], end))

    intent = intent.edited(with_end).but(before_deletion=intent.before_deletion and with_end(intent.before_deletion))
    if end:  # also for a version that pods keep while the applier has a newer one
        intent = intent.but(known={number: with_end(old) for number, old in intent.known.items()})
    return Done(intent, Action.SET_ACCESS, answer)


@command("grant", granted=True)
@command("revoke", granted=False)
async def regrant(world, intent, granted):
    body = requests.Grants(add=(GRANT,)) if granted else requests.Grants(remove=(GRANT,))
    answer = await send(world, routes.GRANTS, body)
    return Done(intent.but(granted=granted), Action.SET_ACCESS if granted else Action.REVOKE, answer)


# Going back


@command("rollback", choose=lambda history: _default_rollback_version(history, with_grants=False), named=False)
@command("rollback --to the previous", choose=lambda history: _default_rollback_version(history, False), named=True)
@command("rollback --to the oldest", choose=lambda history: history.versions[-1].version, named=True)
async def rollback(world, intent, choose, named):
    try:
        to = choose(await world.request(routes.HISTORY))
    except ClientError:
        raise NotApplicable from None
    was_held_back = world.record.deleted
    answer = await send(world, routes.ROLLBACK, requests.Rollback(to=to if named else None))
    expected = intent.known[to]._replace(window=intent.kept_window)
    return Done(intent.for_all_pods(expected), None if was_held_back else Action.ROLLBACK, answer, named)


@command("backup restore --replace")
async def restore(world, intent):
    """Restore the backup that was taken in the state where the sequence began."""
    saved, before = world.intent_of_backup, world.record
    await send(world, routes.RESTORE, upload=world.backup, replace=True)
    if world.record is before:
        raise NotApplicable
    line = next(line for line in world.audit if line.get("restore"))
    answer = {key: line[key] for key in ("in_progress",) if key in line}
    if line["restore"] == "removed":
        return Done(intent.but(deleted=True), Action.DELETE, answer)
    intent = intent.but(always_canary=saved.always_canary)
    if saved.applied is None:
        intent = intent.but(applied=None)
    elif intent.applied is None:  # the backup brings the applier back, and pods keep what they have
        in_use = () if before is None else world.fields_of(before.settled()).values()
        intent = intent.but(applied=frozenset(in_use))
    if saved.applied and (before is None or before.provisional or not before.released().version):
        # Running pods may have these from a lost store, whose applier has confirmed them.
        intent = intent.but(applied=intent.applied | saved.applied)
    if saved.settled is None or saved.deleted:
        held_back = intent.for_all_pods(saved.trial).but(deleted=True, withheld=True, granted=saved.granted)
        return Done(held_back, Action.RESTORE, answer, names_old_values=True)
    intent = intent.for_all_pods(saved.settled).but(granted=saved.granted)
    if saved.applied:
        intent = with_restored_release(intent, world)
    if saved.trial:
        intent = intent.but(known=intent.known | {world.record.version - 1: saved.trial})
    return Done(intent, Action.RESTORE, answer, names_old_values=True)


def with_restored_release(intent: Intent, world: World) -> Intent:
    """If a version waited for the applier in the backup, a restore first writes the one that applications had."""
    released = world.intent_of_backup.known[world.released_in_backup]
    return intent.but(known={old.version: released for old in world.record.history} | intent.known)


@command("delete", route=routes.DELETE_SECRET, action=Action.DELETE)
@command("undelete", route=routes.UNDELETE, action=Action.UNDELETE)
async def delete(world, intent, route, action):
    return Done(intent.but(deleted=action is Action.DELETE), action, await send(world, route))


@command("purge")
async def purge(world, intent):
    return Done(Intent(gone=intent.gone), Action.PURGE, await send(world, routes.PURGE))


# Canaries


@command("rollout resume")
async def resume(world, intent):
    answer = await send(world, routes.PATCH_SECRET, requests.Patch(resume=True, unchecked=("shop/Deployment/worker",)))
    return Done(intent.but(pause="resumed"), Action.RESUME, answer)


@command("rollout promote")
async def promote(world, intent):
    answer = await send(world, routes.PATCH_SECRET, requests.Patch(promote=True))
    return Done(intent.for_all_pods(intent.newest), Action.PROMOTE, answer)


@command("rollout undo")
async def undo(world, intent):
    answer = await send(world, routes.UNDO, requests.Undo())
    return Done(undone(intent), Action.UNDO, answer)


def undone(intent: Intent) -> Intent:
    if intent.settled is None:  # the secret is deleted again, as it was before the canary
        return intent.but(settled=intent.before_deletion, trial=None, deleted=True)
    return intent.but(trial=None)


# Rotations


def rotated(intent: Intent, world: World, before) -> Intent:
    """A rotation replaces a value that a user has written into a generated field."""

    def without_generated(old: Expected) -> Expected:
        return old._replace(written={field: value for field, value in old.written.items() if field not in PATTERNS})

    record = world.record
    if record.version == before.version:
        return intent
    if record.trying is not None and before.trying is None:
        return intent.but(trial=without_generated(intent.settled))
    return intent.edited(without_generated)


@command("rotate", action=Action.ROTATE)
@command("rotate --force", action=Action.ROTATE_FORCE)
@command("rotate --now", action=Action.ROTATE_NOW)
async def rotate(world, intent, action):
    before, now = world.record, action is Action.ROTATE_NOW
    answer = await send(world, routes.ROTATE, requests.Rotate(force=action is Action.ROTATE_FORCE, now=now))
    if world.audit[-1]["step"] == "release":
        return Done(with_applied(intent, world, before, before.settled()), None, answer)
    return Done(rotated(intent, world, before), action, answer, may_end_change=now)


@command("the store takes the next rotation step")
async def rotation_step(world, intent):
    """All pods have confirmed the version, and the time for the step has come."""
    record = world.record
    if record is None or record.deleted or record.trying is not None or record.rotation is None or record.applying:
        raise NotApplicable
    due_ms = record.rotation.due_ms(NAME, record.attributes)
    if due_ms is None:
        raise NotApplicable
    world.now_ms = max(world.now_ms, due_ms)
    step = next_step(world.node.keyring, world.node.keyring, world.node.clock, world.origin(), record)
    await world.commit(step.command, AuditEvent("rotation.step", step.audit))
    action = Action.RETIRE if step.audit["step"] == "retire" else Action.NEXT_STEP
    return Done(rotated(intent, world, record), action, world.audit[-1])


# Appliers


def with_applied(intent: Intent, world: World, *versions) -> Intent:
    """The other system now accepts the values of these versions, or the user has said not to wait for that."""
    values = {value for version in versions for value in world.fields_of(version).values()}
    return intent.but(applied=(intent.applied or frozenset()) | values)


async def set_applier(world, intent):
    answer = await send(world, routes.PATCH_SECRET, requests.Patch(applier=f"shop/{APPLIER}"))
    return Done(with_applied(intent, world, world.record), Action.SET_ACCESS, answer)


@command("patch --applier never")
async def remove_applier(world, intent):
    if intent.applied is None:
        raise NotApplicable
    answer = await send(world, routes.PATCH_SECRET, requests.Patch(applier=None))
    return Done(intent.but(applied=None), Action.SET_ACCESS, answer)


@command("the applier confirms", outcome="confirmed")
@command("the store finds that the applier accepts the values", outcome="accepted")
async def note_applier(world, intent, outcome):
    record = world.record
    version = record and record.applying and applier.awaited(record, world.now_ms)
    if not version or not version.grants:
        raise NotApplicable
    is_released = record.applying.released == version.version
    if outcome == "accepted" and (is_released or not applier.is_accepted(record, version.version, world.fields_of)):
        raise NotApplicable
    note = commands.NoteApplier(
        **world.origin(), name=NAME, index=record.index, version=version.version, outcome=outcome
    )
    await world.commit(note, AuditEvent("applier.step", {}))
    return Done(with_applied(intent, world, version) if outcome == "confirmed" else intent, None, world.audit[-1])


@command("40 days pass")
async def wait(world, intent):
    """The store takes no step meanwhile, as when it is down or a pod holds the step up."""
    world.now_ms += 40 * DAY_MS
    return Done(intent, None, {})


REFUSALS = (Rejected, Retry, NotApplicable)
