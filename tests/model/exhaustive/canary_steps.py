"""The decisions that the leader stores for a canary. tests/model/canaries checks when it takes them."""

from msgspec.structs import replace

from raftsafe.model.canaries import Cause, Gap, Step, Waiver, Way
from raftsafe.model.levels import Level
from raftsafe.node.canaries import selection
from raftsafe.node.canaries.commands import audited_command
from raftsafe.node.store import commands, findings
from raftsafe.node.store.plan import Participant, Plan
from raftsafe.node.store.rules import Action
from raftsafe.node.store.verdict import Undone, Untried, Verdict
from raftsafe.node.writes.committer import AuditEvent
from raftsafe.node.writes.editor import build_undo

from ...fakes.plans import participant
from .commands import Done, NotApplicable, command, undone
from .intent import Intent
from .world import APPLICATION, FIRST_POD, NAME, World

WEB = participant("shop/Deployment/web", account=f"shop/{APPLICATION}")
WORKER = replace(WEB, workload="shop/Deployment/worker", way=Way.HOLD, is_required=False)


def stored_plan(world: World) -> Plan | None:
    """Return the plan of the canary. Raises NotApplicable unless the leader follows one."""
    if world.record is None or not selection.active([world.record], world.now_ms):
        raise NotApplicable
    return world.record.trying.plan


async def decide(world: World, decision: Plan | Verdict) -> dict:
    """Commit a decision as the leader does, and return its audit line if it has one."""
    node, origin = world.node, world.origin()
    step, event = audited_command(decision, world.record, origin, world.store.level)
    if isinstance(decision, Undone):
        step = replace(
            build_undo(node.keyring, node.keyring, node.clock, origin, world.record, step.why), verdict=decision
        )
    await world.commit(step, event)
    return world.audit[-1] if event else {}


async def advance(world: World, intent: Intent, plan: Plan) -> Done:
    canary = world.record.trying
    if plan == canary.plan:
        raise NotApplicable
    has_admitted = canary.has_admitted or bool(plan.released_ms) or any(each.pod for each in plan.participants)
    line = await decide(world, replace(plan, has_admitted=has_admitted))
    return Done(intent, Action.ADVANCE if line and not canary.is_paused else None, line, is_decision=True)


def with_pod(workload: Participant, pod: str) -> Participant:
    return replace(workload, step=Step.WATCHED, pod=f"shop/{pod}", uid=pod)


async def plan_canary(world, intent):
    """No pod has been chosen yet."""
    return await advance(world, intent, Plan(participants=(WEB, WORKER)))


async def restart_worker(world, intent):
    """A second workload gets a first pod, which starts with the version."""
    web, _ = stored_plan(world).participants
    return await advance(world, intent, Plan(participants=(web, with_pod(WORKER, "worker-0"))))


@command("the store advances the canary")
async def next_step(world, intent):
    """It chooses a first pod, then releases the version, and then lets it pass."""
    plan = stored_plan(world)
    if plan is None or not plan.participants[0].pod:
        worker = WORKER if plan is None else plan.participants[1]
        return await advance(world, intent, Plan(participants=(with_pod(WEB, FIRST_POD), worker)))
    if plan.released_ms:
        verdict = findings.on_promotion(world.record.trying, by="")
        return Done(intent.for_all_pods(intent.newest), Action.PROMOTE, await decide(world, verdict), verdict=verdict)
    if world.record.trying.is_paused and world.store.level < Level.PLANS:
        raise NotApplicable  # such a store cannot read a plan, so only the leader keeps to the pause
    web, worker = plan.participants
    participants = replace(web, step=Step.PASSED), replace(worker, obstacle=None if worker.pod else Gap.NO_POD)
    return await advance(world, intent, Plan(participants=participants, released_ms=world.now_ms))


@command("the store finds the canary blocked")
async def block(world, intent):
    """The required workload is paused, and has lost its first pod if it had one."""
    plan = stored_plan(world)
    if plan is not None and plan.released_ms:
        raise NotApplicable
    web = replace(WEB, step=Step.WANTED, obstacle=Gap.PAUSED)
    worker = WORKER if plan is None else plan.participants[1]
    return await advance(world, intent, Plan(participants=(web, worker), is_blocked=True))


@command("the store finds that no pod reads the value")
async def settle_unread(world, intent):
    if stored_plan(world) is not None or world.record.trying.is_paused:
        raise NotApplicable
    verdict = Untried(Waiver.NO_READER)
    return Done(intent.for_all_pods(intent.newest), Action.PROMOTE, await decide(world, verdict), verdict=verdict)


@command("the first pod fails")
async def fail(world, intent):
    plan = stored_plan(world)
    if plan is None or not plan.participants[0].pod:
        raise NotApplicable
    verdict = Undone(Cause.CRASHED, plan.participants[0].pod, "it exited with code 1")
    return Done(undone(intent), Action.UNDO, await decide(world, verdict), verdict=verdict)


@command("the storage level rises")
async def raise_level(world, intent):
    if world.store.level >= Level.PLANS:
        raise NotApplicable
    await world.node.raft.raise_level()
    return Done(intent, None, {})


async def admit_before_upgrade(world, intent, reaches=(), **fields):
    """Store a step as release 0.11.0 did, which also gave the version to the pods that it `reaches`."""
    step = commands.Admit(**world.origin(), name=NAME, index=world.record.index, **fields)
    await world.commit(step, AuditEvent("canary.admit", {}))
    world.highest = world.highest | dict.fromkeys(reaches, world.record.version)
    return Done(intent, Action.ADVANCE, world.audit[-1], is_decision=True)
