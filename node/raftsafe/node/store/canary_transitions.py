"""Decides how a canary begins, advances and is undone; see transitions.py and canary.py.

The new version is "on trial". Pods outside the canary keep the "settled" version, `Canary.before`.

`Record.trying` is the running canary, or None, and `Record.former()` is the secret as the other pods have it.

commands.py describes the purposes of a put. `level` is the store's storage level. Below the levels MARKS, CHANGE_RULES
and PLANS, the earlier rules apply, with their waves and service accounts, because old log entries must replay as they
did.
"""

from msgspec.structs import asdict, replace

from raftsafe.model.api.answers import UNDONE_BY
from raftsafe.model.attributes import RECIPE, Attributes, merge
from raftsafe.model.canaries import Cause, Gap
from raftsafe.model.errors import Rejected
from raftsafe.model.levels import Level
from raftsafe.node.store import commands as c
from raftsafe.node.store import preserved
from raftsafe.node.store.applier_transitions import change_for_older
from raftsafe.node.store.authors import AUTOMATIC_UNDO
from raftsafe.node.store.canary import MAX_ACCOUNTS, MAX_PODS, MAX_SKIPPED, Canary, Contents, Pause, Skipped, Wave
from raftsafe.node.store.outcomes import refusal
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.records import DELETED, UNDONE, UNTRIED, Limits, Record, history_after, trim_history
from raftsafe.node.store.rotation import Rotation, failed_in_canary, fit_rotation
from raftsafe.node.store.rotation_transitions import rescheduled
from raftsafe.node.store.verdict import Undone, Untried


def must_undo_first(old: Record, put: c.Put, attributes: Attributes, level: int) -> bool:
    """Return whether a new canary with `attributes` must undo the running one, instead of taking over its pods.

    A version that any pod may have is undone. Below the level PLANS, the pods of a first or second wave were taken
    over, unless the new version would have bypassed a pause, a held pod or its validity window.
    """
    if level < Level.MARKS or old.trying is None or old.deleted or put.purpose in ("join", "continue"):
        return False
    if level >= Level.PLANS:
        return old.trying.has_admitted
    if old.trying.has_restarts or (put.pause and old.trying.is_too_wide_to_pause):
        return True
    if old.trying.would_bypass_hold:
        return True
    if old.trying.is_paused and len(old.trying.pods) > 1:
        return True
    has_pods = bool(old.trying.pods) or old.trying.wave > Wave.ONE_POD
    starts_later = attributes.starts_after(put.t)
    return _in_last_wave(old) or (level >= Level.CHANGE_RULES and has_pods and starts_later)


def begin(old: Record, put: c.Put, index: int, level: int) -> Canary | None:
    """Return the canary of a new version after `old`, or None if it goes to all pods at once.

    If another version is still on trial, its settled version stays the one that the other pods keep. If the secret was
    deleted before its last canary had passed, they get nothing."""
    # No pod has a deleted secret, so there is nothing to protect. The exception is a secret that was deleted with a
    # canary: without a new one, deleting it would let a failed value reach all pods.
    if old.deleted and old.canary is None:
        return None
    if old.mark == UNDONE:  # its only value was defective, so there is nothing that the other pods could keep
        return None
    # No application has any version yet. The applier may have refused the last one, so that is no fallback.
    # A defective value needs it all the same, or its undo would delete the secret.
    if level >= Level.EVIDENCE and not put.defect and _replaces_unreleased(old, put):
        return None
    version = old.version + 1
    # The canary of a deleted secret is not taken over. The new one starts from the settled version.
    if old.trying is not None and old.deleted and level >= Level.MARKS:
        old = old.former()
    running = old.trying
    contents = _contents(running, put.purpose) if level >= Level.CHANGE_RULES else ""
    pause = _pause(running, put)
    is_implied = running.is_implied if running is not None and put.purpose == "continue" else put.is_implied
    # Take over the running canary with its pods. Service accounts must be admitted again for the new version.
    if running is not None and (running.wave < Wave.ALL_PODS or put.purpose in ("join", "continue")):
        running = replace(running.without_restarts(), unchecked=(), is_implied=is_implied)
        return replace(running, version=version, index=index, since_ms=put.t, contents=contents, pause=pause)
    canary = Canary(version, old.version, old.attributes, index, put.t, rotation=old.rotation)
    return replace(canary, contents=contents, pause=pause, is_implied=is_implied)


def _pause(running: Canary | None, put: c.Put) -> Pause:
    """Return the pause of a new version. An edit of the version on trial does not end that of the running canary."""
    if put.pause:
        return "paused"
    if running is None:
        return ""
    if put.purpose == "continue":
        return running.pause
    if put.purpose == "join" and running.is_paused:
        return "paused"  # "resumed" is not passed on, because nobody has checked what this write adds
    return ""


def _replaces_unreleased(old: Record, put: c.Put) -> bool:
    """Return whether `put` is valid at once, and the applier has never released a version of the secret."""
    has_fallback = old.canary is not None and (old.trying is None or old.former().deleted or old.kept_trial is not None)
    return not has_fallback and not old.released().version and not put.attributes.starts_after(put.t)


def _contents(running: Canary | None, purpose: c.Purpose) -> Contents:
    """Return what a put places on trial: a rotation step, a user's write, or both."""
    if purpose == "step":
        return "step"
    return "both" if purpose == "join" and running is not None and running.has_step else "write"


def carry_over(before_batch: Record | None, record: Record, level: int) -> Record:
    """Carry the canary that ran before a batch over to the one that the batch has begun, without its plan.

    Such a batch edits the settled version and then puts the edited version on trial again.
    """
    running = None if before_batch is None else before_batch.trying
    if running is None or record.trying is None:
        return record
    still_a_step = running.has_step and _is_step(record.trying.rotation, record.rotation)
    canary = replace(
        running.without_restarts(),
        version=record.version,
        index=record.trying.index,
        since_ms=record.trying.since_ms,
        before=record.trying.before,
        attributes=record.trying.attributes,
        rotation=record.trying.rotation,
        contents=running.contents if still_a_step else "write",
        # The order of the pods derives from the seed, which must not change when `before` does.
        seed=running.seed or running.before,
        had_admitted=level >= Level.PLANS and running.has_admitted,
    )
    history = tuple(
        replace(old, continued_in=record.version) if old.version == running.version else old for old in record.history
    )
    return replace(record, canary=canary, history=history)


def _is_step(settled: Rotation | None, tried: Rotation | None) -> bool:
    """Return whether the version on trial has advanced the rotation of the settled version."""
    return settled is not None and tried is not None and settled.position != tried.position


def _in_last_wave(record: Record) -> bool:
    """Return whether an Admit has given all pods a version that has not passed yet.

    A new canary must undo that version first, or it would become the version to fall back to.
    """
    return record.trying is not None and record.trying.wave >= Wave.ALL_PODS and not record.deleted


def advance(record: Record, command: c.Advance, index: int) -> Record:
    """Return the record with another plan for its canary. Raises Rejected."""
    canary = _require_unchanged(record, command.index)
    if canary.is_paused and command.plan.released_ms:
        raise refusal("conflict", f"the canary of {record.name} is paused", "resume it first")
    canary = replace(canary, stored_plan=command.plan, since_ms=command.t)
    # `waves` marks the change as progress, and keeps the log index of the last edit.
    return replace(record, canary=canary, updated_ms=command.t, index=index, waves=(index, record.edited))


def settle(record: Record, command: c.Settle, index: int) -> Record:
    """Return the record after its canary has ended with the version on trial. Raises Rejected."""
    _require_unchanged(record, command.index)
    return replace(
        record,
        canary=None,
        verdict=command.verdict,
        skipped=(),
        mark=UNTRIED if isinstance(command.verdict, Untried) else record.mark,
        updated_ms=command.t,
        index=index,
        waves=(index, record.edited),
    )


def _require_unchanged(record: Record, index: int) -> Canary:
    """Return the running canary. Raises Rejected unless the secret's last change has this log index."""
    canary = _require_running(record)
    if index != record.index:
        raise refusal("conflict", f"{record.name} was changed meanwhile", "look at it again")
    return canary


def admit(record: Record, command: c.Admit, index: int, level: int) -> Record:
    """Return the record after an Admit command: with a wider canary, or without one. Raises Rejected."""
    canary = _require_running(record)
    if command.index != record.index or command.wave < canary.wave:
        raise refusal("conflict", f"{record.name} was changed meanwhile", "look at it again")
    # A pause allows single pods, and Wave.OVER, with which a user promotes the version.
    admits_many_pods = bool(command.account or command.restart_stage) or Wave.ONE_POD < command.wave < Wave.OVER
    if canary.is_paused and admits_many_pods:
        raise refusal("conflict", f"the canary of {record.name} is paused", "resume it first")
    widened = _widen(record.name, canary, command, index)
    widened = replace(widened, tried=canary.tried or command.tried, has_hold=canary.has_hold or command.has_hold)
    has_passed = command.wave > Wave.ALL_PODS
    skipped = record.skipped if command.skipped is None else command.skipped
    if has_passed:
        skipped = _with_unchecked(skipped, canary)
    return replace(
        record,
        canary=None if has_passed else widened,
        skipped=skipped,
        updated_ms=command.t,
        index=index,
        mark=UNTRIED if command.untried else record.mark,
        # This marks the change as progress, and keeps the log index of the last edit.
        waves=(index, record.edited) if level >= Level.MARKS else None,
    )


def _widen(name: str, canary: Canary, command: c.Admit, index: int) -> Canary:
    """Return the canary with the pods that the command admits. Raises Rejected."""
    widened = replace(canary, wave=command.wave, since_ms=command.t)
    if command.is_for_startup:
        widened = _with_account(name, canary, command, index) if command.account else canary
        widened = _with_workloads(_with_stage(name, widened, command), command)
    elif command.pods is not None:
        widened = _with_paused_pods(name, widened, command.pods, index)
    elif command.wave == Wave.ONE_POD and canary.is_paused:
        # The earlier pods are gone. They give up their places, because a StatefulSet would use their names again.
        widened = replace(widened, pods=((command.pod, index),))
    elif command.wave == Wave.ONE_POD:
        if len(canary.pods) >= MAX_PODS:
            message = f"{MAX_PODS} pods have tried the new version of {name} already"
            raise refusal("conflict", message, "undo it, or put it for everybody")
        widened = replace(widened, pods=(*canary.pods, (command.pod, index)))
    elif command.wave == Wave.QUARTER:
        # `second` and `third` are the log indexes at which those waves begin.
        widened = replace(widened, second=index, bound=command.bound)
    elif command.wave == Wave.ALL_PODS:
        widened = replace(widened, third=index)
    return widened


def _with_paused_pods(name: str, canary: Canary, pods: tuple[str, ...], index: int) -> Canary:
    """Give the first wave exactly these pods. Raises Rejected unless the canary is paused."""
    if not canary.is_paused:
        raise refusal("conflict", f"{name} has no paused canary", "check it again")
    admitted_at = dict(canary.pods)
    return replace(canary, pods=tuple((pod, admitted_at.get(pod, index)) for pod in pods))


def _with_unchecked(skipped: Skipped, canary: Canary) -> Skipped:
    """Add the workloads that the user's check has left out, unless they are named for another reason."""
    named = dict(skipped)
    added = [(workload, Gap.UNCHECKED.value) for workload in canary.unchecked if workload not in named]
    return (*skipped, *added)[:MAX_SKIPPED]


def resume(record: Record, t: int, index: int, unchecked: tuple[str, ...] = ()) -> Record:
    """Return the record after its paused canary is resumed. Raises Rejected if it has none."""
    if record.trying is None or not record.trying.is_paused:
        raise refusal("conflict", f"{record.name} has no paused canary", f"check it: safe rollout status {record.name}")
    canary = replace(record.trying, pause="resumed", since_ms=t, unchecked=unchecked)
    return replace(record, canary=canary, updated_ms=t, index=index, waves=(index, record.edited))


def _with_account(name: str, canary: Canary, command: c.Admit, index: int) -> Canary:
    """Add a service account whose new pods start with the version. Raises Rejected for a repeat, or too many."""
    if len(canary.accounts) >= MAX_ACCOUNTS or command.account in dict(canary.accounts):
        message = f"{command.account} cannot be admitted to the canary of {name} any more"
        raise refusal("conflict", message, "undo the canary, or promote it")
    return replace(canary, since_ms=command.t, accounts=(*canary.accounts, (command.account, index)))


def _with_stage(name: str, canary: Canary, command: c.Admit) -> Canary:
    """Enter the command's restart stage. Raises Rejected if no service account is admitted, or for a step back."""
    if command.restart_stage in ("", canary.restart_stage):
        return canary
    if not canary.accounts or canary.restart_stage == "all":
        raise refusal("conflict", f"the canary of {name} is in another stage", "check it again")
    return replace(canary, since_ms=command.t, restart_stage=command.restart_stage)


def _with_workloads(canary: Canary, command: c.Admit) -> Canary:
    """Take over the first pods and the last workloads that the command has."""
    if command.first_pods not in (None, canary.first_pods):
        canary = replace(canary, since_ms=command.t, first_pods=command.first_pods)
    if command.last not in (None, canary.last):
        canary = replace(canary, since_ms=command.t, last=command.last)
    return canary


def verdict_of_undo(command: c.Undo) -> Undone:
    """Return the verdict that the leader has sent, or else that of a user's undo."""
    has_own_reason = command.why != UNDONE_BY + command.actor
    return command.verdict or Undone(Cause.USER, detail=command.why if has_own_reason else "", by=command.actor)


def undo(
    record: Record,
    verdict: Undone,
    why: str,
    t: int,
    index: int,
    limits: Limits,
    level: int,
    fallback: c.Fallback | None = None,
    author: str = AUTOMATIC_UNDO,
) -> Record:
    """Return the record after its canary is undone: a new version with the settled content. Raises Rejected if none
    runs.

    The attributes are reverted too, because they may have caused the failure. A rotation step is recorded as failed.
    """
    canary = _require_running(record)
    settled_version = record.find(canary.before)
    assert settled_version is not None, "it stays in the history"
    *older, tried = history_after(record, level, trial=UNDONE)
    if level >= Level.PLANS:
        tried = replace(tried, verdict=verdict)
    whole = (*older, tried)
    history = preserved.put_back(trim_history(whole, limits), whole, record.preserved)
    # Only the time of a release stays, which tells users that any pod may have had the version.
    plan = canary.plan if level >= Level.PLANS else None
    remnant = None if plan is None else Plan(released_ms=plan.released_ms)
    ended = replace(canary, rotation=None, first_pods=(), last=(), unchecked=(), stored_plan=remnant)
    rotation = canary.rotation
    # A canary that began below level CHANGE_RULES does not record its contents, so compare the rotations.
    had_step = canary.has_step if canary.contents else _is_step(rotation, record.rotation)
    if rotation is not None and had_step:
        rotation = failed_in_canary(rotation, canary.attributes, t, cleans_up=level >= Level.CHANGE_RULES)
    undone = replace(
        record.reverted_to(settled_version, t, index, history, author if level >= Level.AUTHORS else ""),
        # If the secret was deleted before the canary began, it is deleted again.
        deleted=settled_version.mark == DELETED,
        attributes=canary.attributes,
        canary=replace(ended, since_ms=t, undone=True, why=why),
        rotation=fit_rotation(rotation, canary.attributes, settled_version.created_ms),
    )
    return undone if fallback is None else replace(undone, **asdict(fallback))


def is_undo(old: Record | None, record: Record) -> bool:
    if old is None or old.trying is None or record.canary is None:
        return False
    return record.canary.undone and record.canary.version == old.version


def patch(record: Record, command: c.PatchMeta, level: int) -> Canary | None:
    """Return the canary after a patch of attributes, which also applies to the pods outside the canary.

    From level MARKS, raises Rejected if the patch contradicts the attributes of the settled version.
    """
    canary = record.trying
    if canary is None:
        return record.canary
    if level < Level.MARKS:
        return replace(canary, attributes=command.attributes.over(canary.attributes))
    if level < Level.CHANGE_RULES:
        return replace(canary, attributes=_merge_into_settled(record, canary, command.attributes))
    settled = record.former()
    change = command.attributes
    if level >= Level.EVIDENCE and record.attributes.applier:
        change = change_for_older(canary.attributes, record, command)
    attributes = _merge_into_settled(record, canary, change_for_settled(settled, change))
    if attributes == canary.attributes:
        return canary
    rotation = rescheduled(
        fit_rotation(settled.rotation, attributes, settled.written_ms), settled, attributes, command.t
    )
    return replace(canary, attributes=attributes, rotation=rotation)


def change_for_settled(settled: Record, change: Attributes) -> Attributes:
    """Return the part of `change` that applies to the settled version.

    Rotation settings (RECIPE) apply only if that version has every field that they generate, and if they leave its
    `.previous` and `.next` fields (the companions) as they are. Otherwise they apply only to the version on trial.
    """
    after = change.over(settled.attributes)
    fields = dict(settled.fields)
    has_fields = bool(after.patterns) and after.patterns.keys() <= fields.keys()
    generates_nothing = not any(getattr(after, name) for name in RECIPE)
    if (has_fields or generates_nothing) and after.companions == settled.attributes.companions:
        return change
    return Attributes(**{name: value for name, value in change.given().items() if name not in RECIPE})


def _merge_into_settled(record: Record, canary: Canary, change: Attributes) -> Attributes:
    """Return the attributes of the settled version after `change`. Raises Rejected, naming that version."""
    subject = f"version {canary.before} of {record.name}, which pods outside the canary have,"
    try:
        return merge(canary.attributes, change, subject)
    except Rejected as error:
        error.hint += ", or undo the canary first"
        raise


def _require_running(record: Record) -> Canary:
    """Return the running canary. Raises Rejected if there is none."""
    if record.trying is None:
        message = f"no new version of {record.name} is being tried"
        raise refusal("conflict", message, "`safe rollback` brings back an older version")
    return record.trying
