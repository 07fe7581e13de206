"""Handles POST /v1/secrets/NAME/rotate: starts a rotation, forces its next step, or replaces all generated values at
once.

With *overlap*, a rotation has several *steps*, so that pods accept both the old and the new value for a time.
"""

from msgspec.structs import replace

from raftsafe.model.api.answers_changes import Written
from raftsafe.model.api.requests import Nothing, Rotate
from raftsafe.model.errors import Rejected
from raftsafe.node.api import always_canary, context
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.store import commands, overlap
from raftsafe.node.store.records import Record
from raftsafe.node.store.rules import Action, Fate, state_of
from raftsafe.node.writes.generated.steps import next_step, replace_now


async def rotate(api: AdminApi, call: Call[Rotate, Nothing]) -> Written:
    """Start a rotation. With `force`, stop waiting for pods or the applier; with `now`, replace the values at once."""
    name = call.name
    body = call.body
    ctx = context.current()
    encryptor = api.services.encryptor
    decryptor = api.services.decryptor
    clock = api.services.clock
    ctx.details |= {"force": body.force, "now": body.now}
    action = Action.ROTATE_NOW if body.now else Action.ROTATE_FORCE if body.force else Action.ROTATE
    seen_versions: set[int] = set()
    begins_canary = False

    def build_command(origin: commands.Origin) -> commands.Command:
        """Build the next command from the local copy. After a conflict, this is called again.

        If several versions have been seen, another write came in between, and `force` is refused.
        """
        nonlocal begins_canary
        begins_canary = False
        record = api.get_record(name)
        seen_versions.add(record.version)
        fate = state_of(record).wait_fate(action)
        if fate is not Fate.CONTINUED and (awaited := _version_awaiting_applier(record, commands.time_ms(origin))):
            ctx.changes[name] = {"step": "release"}
            return _build_forced_release(record, awaited, fate, origin, version_changed=len(seen_versions) > 1)
        if not (body.now and overlap.is_outside_window(record, commands.time_ms(origin))):
            _check_possible(record, action, version_changed=len(seen_versions) > 1)
        if action is Action.ROTATE_NOW:
            step = replace_now(encryptor, decryptor, clock, origin, record)
        else:
            base = _without_provisional(record)
            step = next_step(encryptor, decryptor, clock, origin, base, starts=not body.force, forced=body.force)
        ctx.changes[name] = step.audit
        begins_canary = isinstance(step.command, commands.Put) and step.command.canary
        return step.command

    answer = await api.edit(call, build_command)
    return always_canary.with_warning(answer) if begins_canary else answer


def _version_awaiting_applier(record: Record, wall_ms: int) -> int:
    """Return the version that waits for the applier, or 0."""
    if record.applying is None:
        return 0
    version = record.newest_valid(wall_ms).version
    return version if version > record.applying.confirmed else 0


def _build_forced_release(
    record: Record, version: int, fate: Fate, origin: commands.Origin, version_changed: bool
) -> commands.NoteApplier:
    """Build the command that stops waiting for the applier.

    Raises Rejected without --force, or if another version was written during this request.
    """
    if fate is Fate.REFUSED or version_changed:
        message = f"version {version} of {record.name} waits for its applier {record.attributes.applier}"
        replacer = "--now" if record.rotation else "`safe put`"
        hint = f"`safe get {record.name}` says why; {replacer} replaces a compromised value"
        raise Rejected(message, code="conflict", hint=hint)
    return commands.NoteApplier(**origin, name=record.name, index=record.index, version=version, outcome="forced")


def _without_provisional(record: Record) -> Record:
    """Return the record with values that are no longer provisional, because a user rotates them."""
    assert record.rotation is not None
    return replace(record, rotation=replace(record.rotation, provisional=False))


def _check_possible(record: Record, action: Action, version_changed: bool) -> None:
    """Raise Rejected if `action` is not possible now.

    `version_changed` is set if another version was written during this request.
    """
    name = record.name
    state = state_of(record)
    if all(version.rotation is None for version in state.versions):
        hint = (
            f"`safe put {name}` stores a new value; to have the store generate values, add a pattern: "
            f"safe patch {name} --generate 'FIELD=bytes:32' --rotate-every never"
        )
        raise Rejected(f"{name} has no generated field", code="conflict", hint=hint)
    # The rules of node/store/rules.py say what the action does to a canary or rotation in progress.
    is_refused = state.fate(action) is Fate.REFUSED
    waits_for_pods = state.rotation is not None and state.rotation.waits_for_pods
    progress_hint = f"`safe get {name}` shows its progress"
    if is_refused and state.trial is not None:
        hint = f"wait for it, or end it with `safe rollout undo`; {progress_hint}"
        raise Rejected(f"a canary of {name} is in progress", code="conflict", hint=hint)
    if action is Action.ROTATE_FORCE and (is_refused or version_changed or not waits_for_pods):
        raise Rejected(f"the rotation of {name} is not waiting for pods", code="conflict", hint=progress_hint)
    if is_refused:
        force = "; --force stops waiting for pods" if waits_for_pods else ""
        hint = f"{progress_hint}{force}; --now replaces a compromised value"
        raise Rejected(f"a rotation of {name} is in progress", code="conflict", hint=hint)
