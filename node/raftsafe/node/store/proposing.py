"""Checks and builds commands against the node's local state before they are proposed. Nothing here is replicated."""

import functools
from typing import Final

from raftsafe.model.canaries import Step, Way
from raftsafe.model.errors import LEVEL_TOO_LOW, Rejected, Retry
from raftsafe.model.levels import LOWEST_WRITABLE, Level
from raftsafe.node.store import commands as c
from raftsafe.node.store import interim
from raftsafe.node.store.canary import MAX_FIRST_PODS, MAX_PAUSED_PODS, MAX_PODS, FirstPod, Wave
from raftsafe.node.store.command_bytes import decode
from raftsafe.node.store.levels import RELEASES
from raftsafe.node.store.plan import Participant, Plan
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.node.store.verdict import Passed, Untried
from raftsafe.sidecar.wire import names

_NO_ACCOUNT: Final = "raftsafe/plan"
"""Fills a required column. It admits nobody, because its entries name no pod."""
_REMOVALS: Final = (c.Revoke, c.Delete, c.Purge, c.Undo)
_UPKEEP: Final = (
    *(c.Admit, c.Advance, c.Settle, c.Resume, c.NoteRotation, c.NoteApplier, c.NoteVerified),
    *(c.AddKey, c.ReplaceKey, c.RaiseLevel, c.SetQuota),
)
"""These are small, and a store needs them to start, or to finish what it has begun."""


def require_writable(level: int) -> None:
    """Raise Retry if a store at `level` takes no changes from this version."""
    if level < LOWEST_WRITABLE:
        raise Retry(
            f"the store is at level {level}, and accepts no changes until it has risen to level {LOWEST_WRITABLE}",
            hint=f"finish the upgrade of all store nodes: the level rises as soon as each is connected and runs "
            f"{RELEASES[LOWEST_WRITABLE]} or newer",
            after=5,
            subcode=LEVEL_TOO_LOW,
        )


def is_essential(store: Store, data: bytes) -> bool:
    """Return whether the encoded command must be accepted even when the volumes are full.

    That includes the retry of an applied request, because a refusal would claim that nothing was changed.
    """
    try:
        command = decode(data)
    except Rejected:
        return False
    parts = c.parts_of(command)
    return all(isinstance(part, _REMOVALS + _UPKEEP) for part in parts) or store.answered(command.rid) is not None


def advancement(record: Record, plan: Plan, origin: c.Origin, level: int) -> c.Advance | c.Admit:
    """Build the command that stores the plan of the running canary, in a store at `level`.

    Raises Rejected if the plan is too large for that level.
    """
    if level >= Level.PLANS:
        return c.Advance(**origin, name=record.name, index=record.index, plan=plan)
    assert record.trying is not None
    first_pods = as_first_pods(plan)
    if len(first_pods) > MAX_FIRST_PODS:
        message = f"its plan is too large for a store at level {level}, and waits for level {Level.PLANS:d}"
        raise Rejected(message, code="too_large", hint="`safe status` shows when the level rises, or what blocks it")
    return c.Admit(
        **origin,
        name=record.name,
        index=record.index,
        wave=record.trying.wave,
        first_pods=first_pods,
        has_hold=any(each.way is Way.HOLD and each.step is not Step.QUEUED for each in plan.participants),
    )


def as_first_pods(plan: Plan) -> tuple[FirstPod, ...]:
    """Return what a store below the level PLANS keeps of a plan: the restarted workloads, and then the packed plan."""
    restarted = [_as_first_pod(each) for each in plan.participants if each.restarts and each.step is not Step.QUEUED]
    packed = [FirstPod(chunk, _NO_ACCOUNT, 0, outcome="waived") for chunk in interim.pack_plan(plan)]
    return (*restarted[: max(0, MAX_FIRST_PODS - len(packed))], *packed)


def wave_admission(record: Record, origin: c.Origin, level: int) -> c.Admit | None:
    """Build the command that gives the last release the wave of a plan's running pods, if the columns lack it.

    After a rollback, that release would otherwise choose further pods, and overlook the failure of these.
    """
    canary = record.trying
    plan = None if canary is None else canary.plan
    if canary is None or plan is None or level >= Level.PLANS:
        return None
    admit = functools.partial(c.Admit, **origin, name=record.name, index=record.index)
    if plan.released_ms:
        return admit(wave=Wave.ALL_PODS) if canary.wave < Wave.ALL_PODS else None
    lent = tuple(each.pod for each in plan.participants if each.way is Way.RELOAD and names.is_secret(each.pod))
    missing = [pod for pod in lent[:MAX_PAUSED_PODS] if pod not in dict(canary.pods)]
    if not missing or canary.wave > Wave.ONE_POD:
        return None
    if canary.is_paused:
        return admit(wave=Wave.ONE_POD, pods=lent[:MAX_PAUSED_PODS])
    return admit(wave=Wave.ONE_POD, pod=missing[0]) if len(canary.pods) < MAX_PODS else None


def _as_first_pod(participant: Participant) -> FirstPod:
    first = FirstPod(participant.workload, participant.account, participant.since_ms, uid=participant.uid)
    return first._replace(outcome="passed") if participant.step is Step.PASSED else first


def settlement(record: Record, verdict: Passed | Untried, origin: c.Origin, level: int) -> c.Settle | c.Admit:
    """Build the command that ends the running canary with its version, in a store at `level`."""
    if level >= Level.PLANS:
        return c.Settle(**origin, name=record.name, index=record.index, verdict=verdict)
    return c.Admit(
        **origin,
        name=record.name,
        index=record.index,
        wave=Wave.OVER,
        untried=isinstance(verdict, Untried),
        skipped=interim.as_skipped(verdict),
    )


def check_promotion(record: Record, if_version: int | None, wall_ms: int) -> None:
    """Raise Rejected unless a user can end the canary early, with its version."""
    name = record.name
    version = record.version
    if if_version not in (None, version):
        raise Rejected(f"{name} has version {version}, not {if_version}", code="conflict", hint="check it again")
    if record.trying is None:
        hint = f"`safe history {name}` shows whether the last one was undone"
        raise Rejected(f"{name} has no canary in progress", code="conflict", hint=hint)
    if not record.attributes.is_within_window(wall_ms):
        message = f"version {version} of {name} is outside its validity window, so all pods would lose the secret"
        raise Rejected(message, code="conflict", hint="change the window with `safe patch`, or undo the canary")
