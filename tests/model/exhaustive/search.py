"""Runs every sequence of commands up to a depth, from each kind of state, and checks the invariants after each."""

import dataclasses
import functools
from collections import Counter

from raftsafe.model.levels import Level
from raftsafe.node.store.canary import FirstPod
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.rules import Action, Phase, state_of

from . import canary_invariants, canary_steps, commands
from .commands import COMMANDS, FAR_MS, OVERLAP, REFUSALS, SCHEDULE, TRIED
from .intent import Intent
from .invariants import CHECKS, Step, Violation, generated_values
from .world import FIRST_POD, HOUR_MS, SECOND_MS, SECOND_POD, View, World, audit_lines

ADVANCE, STEP = "the store advances the canary", "the store takes the next rotation step"
CONFIRM, RESUME = "the applier confirms", "rollout resume"
MARK = "patch --always-canary"
VERIFY = "a pod with verify connects"
BLOCK, FAIL, RISE = "the store finds the canary blocked", "the first pod fails", "the storage level rises"
RESTART = "the store restarts the worker"
_admit = functools.partial(functools.partial, canary_steps.admit_before_upgrade)
SETUP = {
    "patch --applier": commands.set_applier,
    "put with a schedule": functools.partial(commands.put, settings=SCHEDULE),
    "put with a schedule and canaries": functools.partial(commands.put, settings=SCHEDULE | TRIED),
    "put with overlap and canaries": functools.partial(commands.put, settings=OVERLAP | TRIED),
    "put --not-before": functools.partial(commands.put, settings=OVERLAP, starts_in=FAR_MS),
    "put --canary --not-before without overlap": functools.partial(
        commands.put, canary=True, settings=SCHEDULE | TRIED, starts_in=FAR_MS
    ),
    "put --expires": functools.partial(commands.put, settings=OVERLAP, ends_in=HOUR_MS),
    "the store plans the canary": canary_steps.plan_canary,
    RESTART: canary_steps.restart_worker,
    "0.11.0 admits a pod": _admit(reaches=[FIRST_POD], wave=1, pod=f"shop/{FIRST_POD}"),
    "0.11.0 admits all pods": _admit(reaches=[FIRST_POD, SECOND_POD], wave=3),
    "0.11.0 admits a new pod": _admit(wave=1, first_pods=(FirstPod("shop/Deployment/worker", "shop/app", 1, uid="a"),)),
}
"""Commands that only lead to a starting state."""
BACKUP = "take a backup"
UPGRADED = "the store is below the level PLANS"
"""This can only be the first step."""

_ROTATING = ["put --generate", STEP]
_CANARY = ["put --generate", "apply with canary"]
_PAUSED = ["put --generate", "apply with a pause"]
_PROMOTING = ["put with overlap and canaries", STEP, "rollout promote", STEP]
STATES = {
    "idle": ["put", "put"],
    "idle, with a schedule": ["put with a schedule"],
    "idle, after a rotation with overlap": [*_ROTATING, STEP, STEP, STEP],
    "canary without a plan": _CANARY,
    "planned canary": [*_CANARY, "the store plans the canary"],
    "canary in a first pod": [*_CANARY, ADVANCE],
    "canary in two workloads": [*_CANARY, ADVANCE, RESTART],
    "blocked canary": [*_CANARY, BLOCK],
    "blocked canary that has lost its first pod": [*_CANARY, ADVANCE, BLOCK],
    "released canary": [*_CANARY, ADVANCE, ADVANCE],
    "canary that has passed": [*_CANARY, ADVANCE, ADVANCE, ADVANCE],
    "canary that no pod reads": [*_CANARY, "the store finds that no pod reads the value"],
    "canary that has failed": [*_CANARY, ADVANCE, FAIL],
    "canary that has failed after its release": [*_CANARY, ADVANCE, ADVANCE, FAIL],
    "canary that has continued": [*_CANARY, ADVANCE, "rotate --now"],
    "released rotation step": [*_PROMOTING, ADVANCE, ADVANCE],
    "upgraded, canary in a first pod": [UPGRADED, *_CANARY, ADVANCE],
    "upgraded, released canary": [UPGRADED, *_CANARY, ADVANCE, ADVANCE],
    "upgraded, rotation step in a first pod": [UPGRADED, *_PROMOTING, ADVANCE],
    "upgraded, paused canary": [UPGRADED, *_PAUSED, ADVANCE],
    "upgraded in wave 1": [UPGRADED, *_CANARY, "0.11.0 admits a pod"],
    "upgraded in wave 3": [UPGRADED, *_CANARY, "0.11.0 admits a pod", "0.11.0 admits all pods"],
    "upgraded with a restarted pod": [UPGRADED, *_CANARY, "0.11.0 admits a new pod"],
    "risen during a canary": [UPGRADED, *_CANARY, ADVANCE, RISE],
    "canary of a written value": ["put", "put --canary", ADVANCE],
    "canary that starts later": ["put --generate", "put --canary --generate --not-before"],
    "canary after a deletion": [*_CANARY, "delete", "apply with canary", ADVANCE],
    "canary that was undone": [*_CANARY, ADVANCE, "rollout undo"],
    "canary of a defective certificate": ["put --generate", "put --canary a truncated certificate"],
    "first version with a defective certificate": ["put --canary a truncated certificate"],
    "paused canary": ["put", "put --canary --pause", ADVANCE],
    "paused canary during a rotation": [*_ROTATING, "patch --canary --pause password", ADVANCE],
    "paused canary with an applier": ["put --generate", "patch --applier", "apply with a pause", CONFIRM, ADVANCE],
    "paused canary in two workloads": [*_PAUSED, ADVANCE, RESTART],
    "resumed canary in two workloads": [*_PAUSED, ADVANCE, RESTART, RESUME],
    "resumed canary that is released": [*_PAUSED, ADVANCE, RESUME, ADVANCE],
    "rotation step next": _ROTATING,
    "rotation step previous": [*_ROTATING, STEP],
    "rotation waiting for its overlap": [*_ROTATING, STEP, STEP],
    "rotation cleanup": [*_PROMOTING, ADVANCE, "rollout undo"],
    "rotation in a canary, without overlap": ["put with a schedule and canaries", STEP, ADVANCE],
    "rotation step next in a canary": ["put with overlap and canaries", STEP, ADVANCE],
    "rotation step previous in a canary": [*_PROMOTING, ADVANCE],
    "rotation paused by a canary": [*_ROTATING, "apply with canary", ADVANCE],
    "idle, with an applier": ["put --generate", "patch --applier"],
    "rotation waiting for its applier": ["put --generate", "patch --applier", STEP],
    "canary without overlap, with an applier": [
        "put --generate",
        "patch --applier",
        STEP,
        "put --canary --not-before without overlap",
    ],
    "canary with an applier": ["put --generate", "patch --applier", "put --canary --generate", CONFIRM, ADVANCE],
    "always-canary": ["put", "put --always-canary", "rollout promote"],
    "always-canary, with a schedule": ["put --generate", MARK],
    "always-canary, in a first pod": ["put --generate", MARK, "apply", ADVANCE],
    "always-canary, in a rotation step": ["put --generate", MARK, STEP, ADVANCE],
    "always-canary, after an undo": ["put", "put --always-canary", "rollout undo"],
    "always-canary, with an applier": ["put --generate", "patch --applier", MARK, "put --generate"],
    "always-canary, deleted": ["put", MARK, "delete"],
    "always-canary, set since the backup": ["put", BACKUP, MARK],
    "verified, with a schedule": ["put --generate", VERIFY],
    "verified, in a first pod": ["put --generate", VERIFY, "apply", ADVANCE],
    "verified, in a rotation step": ["put --generate", VERIFY, STEP, ADVANCE],
    "verified, in an overlap": [*_ROTATING, VERIFY],
    "verified, with an applier": ["put --generate", "patch --applier", VERIFY, "put --generate"],
    "verified, expired": ["put --expires", VERIFY, "40 days pass"],
    "verified, with the way out": ["put --generate", VERIFY, "patch --always-canary no", "put --canary"],
    "deleted": ["put --generate", "delete"],
    "deleted during a canary": [*_CANARY, ADVANCE, "delete"],
    "deleted during a rotation": [*_ROTATING, "delete"],
    "not yet valid": ["put --not-before"],
    "expired": ["put --expires", "40 days pass"],
    "just restored": [*_ROTATING, "apply with canary", BACKUP, "put", "40 days pass", "backup restore --replace"],
    "recreated from Git": ["apply", BACKUP, "purge", "apply with canary"],
}
"""The commands that lead to each starting state. Without BACKUP, the backup is taken at their end."""


@dataclasses.dataclass
class Findings:
    sequences: int = 0
    """Sequences whose last command was sent. None continues after a command that is refused or changes nothing."""
    applied: set[tuple[Phase, Action]] = dataclasses.field(default_factory=set)
    """The entries of the table in which a command was applied."""
    counts: Counter[str] = dataclasses.field(default_factory=Counter)
    shortest: dict[str, tuple[str, ...]] = dataclasses.field(default_factory=dict)
    """For each kind of violation, the starting state and the commands."""

    def note(self, kind: str, path: tuple[str, ...], count: int = 1) -> None:
        self.counts[kind] += count
        self.shortest[kind] = min(self.shortest.get(kind, path), path, key=len)

    def add(self, other: Findings) -> None:
        self.sequences += other.sequences
        self.applied |= other.applied
        for kind, path in other.shortest.items():
            self.note(kind, path, other.counts[kind])


class Search:
    def __init__(self, world: World) -> None:
        self.world, self.findings = world, Findings()
        self._rotates_again: set[tuple] = set()

    async def from_state(self, state: str, depth: int) -> None:
        world, intent = self.world, Intent()
        await world.start()
        try:
            for name in STATES[state] if BACKUP in STATES[state] else [*STATES[state], BACKUP]:
                if name == BACKUP:
                    world.take_backup()
                    world.intent_of_backup = intent
                elif name != UPGRADED:
                    intent = await self._run((COMMANDS | SETUP)[name], intent, world.view())
        except Violation as violation:
            self.findings.note(violation.args[0], (state,))
            return
        await self._explore((state,), intent, depth)

    async def _explore(self, path: tuple[str, ...], intent: Intent, depth: int) -> None:
        world, saved, is_saved_state = self.world, self.world.save(), True
        for name, command in COMMANDS.items():
            if not is_saved_state:
                world.load(saved)
            is_saved_state, before = False, world.view()
            self.findings.sequences += 1
            try:
                after = await self._run(command, intent, before)
                is_unchanged = world.record is before.record and world.store.level == before.level
                is_unchanged = is_unchanged and after == intent and world.now_ms <= saved.now_ms + SECOND_MS
                await self._check_that_it_rotates_again(after)
            except REFUSALS:
                assert world.record is before.record, "a refused command has changed the secret"
                world.now_ms, is_saved_state = saved.now_ms, True
            except Violation as violation:
                self.findings.note(violation.args[0], (*path, name))
            else:
                if depth > 1 and not is_unchanged:
                    await self._explore((*path, name), after, depth - 1)

    async def _run(self, command, intent: Intent, before: View) -> Intent:
        """Run one command, and check the invariants."""
        world = self.world
        world.audit.clear()
        world.now_ms += SECOND_MS
        done = await command(world, intent)
        step = Step(before, intent, done, world.view(), world.audit)
        for check in (*CHECKS, *canary_invariants.CHECKS):
            check(step)
        world.deliver(step.after)
        if done.action is not None and before.record is not None:
            self.findings.applied.add((state_of(before.record).phase, done.action))
        return _remembered(step)

    async def _check_that_it_rotates_again(self, intent: Intent) -> None:
        """Leave the secret to the store, with healthy pods, and resume a pause. The outcome does not depend on the
        values, so it is checked once for each shape of a secret."""
        world, view = self.world, self.world.view()
        if view.record is None or view.record.deleted or not view.record.attributes.period_ms:
            return
        if (shape := _shape(view)) in self._rotates_again:
            return
        saved = world.save()
        world.now_ms = max(world.now_ms, view.record.attributes.window[0] or 0)
        for _ in range(40):
            now = world.view()
            if now.trial is None and not now.settled.rotation.step and now.settled.fields["key"] not in view.values:
                break
            on_trial = RESUME if intent.pause == "paused" else ADVANCE
            try:
                intent = await self._run(
                    COMMANDS[CONFIRM if now.record.applying else on_trial if now.trial else STEP], intent, now
                )
            except REFUSALS:
                if now.record.applying and now.applier_files is None:
                    break  # it waits, as it must, for an applier that cannot get the secret
                raise Violation("a secret with a schedule does not rotate again") from None
        else:
            raise Violation("a secret with a schedule does not rotate again")
        self._rotates_again.add(shape)
        world.load(saved)


def _shape(view: View) -> tuple:
    def of_version(version) -> tuple:
        attributes, rotation = version.attributes, version.rotation
        progress = rotation and (rotation.step, bool(rotation.confirmed_ms), bool(rotation.retry_ms))
        distinct = len(set(version.fields.values()))
        settings = attributes.rotate_every, attributes.overlap, attributes.tries_rotations
        return tuple(version.fields), distinct, settings, tuple(map(bool, attributes.window)), progress

    canary = view.record.trying
    applier = bool(view.record.attributes.applier), bool(view.record.applying), view.record.awaits_applier
    plan = canary and canary.plan
    progress = plan and (bool(plan.participants[0].pod), bool(plan.released_ms), plan.is_blocked)
    stage = canary and (canary.wave, canary.has_admitted, progress, canary.contents, canary.is_paused)
    return tuple(map(of_version, view.versions)), applier, stage, view.level


def _remembered(step: Step) -> Intent:
    """Return the intent with what its user has seen come and go."""
    intent, before, after = step.done.intent, step.before, step.after
    if after.trial is None:
        intent = intent.but(trial=None, pause="")
    versions = [(after.settled, intent.settled), (after.trial, intent.newest)]
    known = intent.known | {version.number: expected for version, expected in versions if version and expected}
    if before.trial and after.record and (settled := step.intent_before.settled):
        # A canary that first undoes the running one, and is then undone at once, hides the version in between.
        known.setdefault(before.trial.number + 1, settled)
    left = (before.values | before.released | before.released_on_trial) - after.values
    if step.done.action is not Action.ROTATE_NOW:  # otherwise a value is gone even while pods still have it
        left -= after.released | after.released_on_trial
    never_passed = left - before.released - set(before.settled.fields.values() if before.settled else ())
    gone, undone = (intent.gone | left) - after.values, (intent.undone | never_passed) - after.values
    settled_generated = step.intent_before.settled_generated
    if after.settled and not after.settled.attributes.applier:  # whose copies may have a value that is on trial
        settled_generated |= generated_values(after.settled)
    return intent.but(known=known, gone=gone, undone=undone, settled_generated=settled_generated)


async def search(state: str, depth: int) -> Findings:
    with audit_lines() as lines:
        run = Search(World(lines, Level.ALWAYS_CANARY if UPGRADED in STATES[state] else NEWEST))
        await run.from_state(state, depth)
    return run.findings
