"""What must hold of a canary's plan and verdict after every command. Each check raises Violation."""

from raftsafe.model.canaries import Cause, Waiver
from raftsafe.model.levels import Level
from raftsafe.node.delivery import policy
from raftsafe.node.store import verdict_lookup
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.records import UNDONE, UNTRIED
from raftsafe.node.store.rules import Action
from raftsafe.node.store.verdict import Passed, Undone, Untried, Verdict, abridged

from ...unit.node.api.rig import ADMIN
from .invariants import Step, require
from .world import PODS, View


def plan_in(view: View) -> Plan | None:
    return view.trial and view.record.trying.plan


def is_released(view: View) -> bool:
    plan = plan_in(view)
    return plan is not None and bool(plan.released_ms)


def verdicts(view: View) -> dict[int, Verdict | None]:
    """Return the verdict of each version that the store keeps."""
    record = view.record
    versions = () if record is None else (*record.history, record.content())
    return {version.version: verdict_lookup.of_version(record, version) for version in versions}


# Pods


def paused_value_stays_in_its_first_pods(step: Step) -> None:
    """Only a resume, or a command that ends or replaces the canary, changes that. No other canary is paused."""
    after, is_paused = step.after, step.done.intent.pause == "paused"
    if after.trial is None:
        return
    require(after.record.trying.is_paused == is_paused, "a pause is lost" if is_paused else "a canary pauses unasked")
    if is_paused:
        require(not is_released(after), "a paused canary is released")
        in_trial = [pod for pod in PODS if after.due.get(pod) == after.trial.number]
        require(len(in_trial) <= 1, "a paused value reaches a second pod")


def only_a_release_gives_the_value_to_any_pod(step: Step) -> None:
    if step.after.trial is not None:
        gets_it = policy.gets_trial(step.after.record, "shop/another", "another", 0, can_change=True)
        require(gets_it == is_released(step.after), "a new pod does not follow the release")


def new_value_waits_for_the_plan(step: Step) -> None:
    """No write gives a pod a value that is only on trial, because the plan may begin with a held pod."""
    before, after = step.before, step.after
    if after.trial is None or step.done.action is Action.ROTATE_NOW:
        return  # it replaces the generated values in every pod at once
    if after.record.trying.pods and not after.record.trying.has_hold:
        return  # below the level PLANS, it takes over the pods of a wave that 0.11.0 has begun
    for_all_pods = set(after.settled.fields.values() if after.settled else ())
    unverified = set(after.trial.fields.values()) - before.values - for_all_pods - after.released
    for files in filter(None, after.files.values()):
        require(unverified.isdisjoint(files.values()), "a value bypasses the plan")


def plan_belongs_to_one_version(step: Step) -> None:
    before, after = step.before, step.after
    if plan_in(after) is not None:
        require(before.trial and before.trial.number == after.trial.number, "a version inherits a plan")
    if before.trial and after.trial and before.trial.number == after.trial.number and not step.done.is_decision:
        require(plan_in(before) == plan_in(after), "a command changes the plan")


def no_pod_is_due_an_older_version(step: Step) -> None:
    """It would refuse that, and keep a value that the store has discarded. logins/ checks this with an applier."""
    if step.intent_before.applied is None and step.done.intent.applied is None:
        is_older = any(number < step.before.due.get(pod, 0) for pod, number in step.after.due.items())
        require(not is_older, "a pod is due an older version")


def canary_knows_that_pods_have_its_version(step: Step) -> None:
    """The leader relies on `has_admitted` to know that no pod has the version."""
    after = step.after
    if after.trial is not None and after.trial.number in after.due.values():
        plan = plan_in(after)
        is_known = after.record.trying.has_admitted or (plan is not None and plan.has_admitted)
        require(is_known, "a pod has a version that the canary has not admitted")


# Verdicts


def settled_version_has_a_true_verdict(step: Step) -> None:
    before, done, after = step.before, step.done, step.after
    if done.action is not Action.PROMOTE:
        return
    verdict = verdicts(after)[before.trial.number]
    require(isinstance(verdict, Passed | Untried), "a version settles without a verdict")
    require(isinstance(verdict, Passed) == is_released(before), "a verdict does not follow from the release")
    require(isinstance(verdict, Untried) == (after.record.mark == UNTRIED), "the mark and the verdict differ")
    if isinstance(verdict, Passed):
        healthy = {each.workload for each in plan_in(before).participants if each.pod and each.is_healthy}
        proved = {proof.workload for proof in verdict.proofs}
        require(proved and proved <= healthy, "a pass has no proof")
    if after.level < Level.PLANS:
        return
    if done.verdict is not None:
        require(verdict == done.verdict, "another verdict is stored than the leader's")
    elif isinstance(verdict, Untried):
        require((verdict.waiver, verdict.by) == (Waiver.PROMOTED, ADMIN), "a promotion does not name its user")


def undone_version_has_its_cause(step: Step) -> None:
    before, done, after = step.before, step.done, step.after
    if after.record is None:
        return
    marks = {old.version: old.mark for old in (*after.record.history, after.record)}
    earlier = verdicts(before)
    for number, verdict in verdicts(after).items():
        require(isinstance(verdict, Undone) == (marks[number] == UNDONE), "the mark and the verdict of an undo differ")
        if not isinstance(verdict, Undone) or earlier.get(number) or after.level < Level.PLANS:
            continue
        if done.verdict is not None:
            require(verdict == done.verdict, "another verdict is stored than the leader's")
        elif done.action is Action.UNDO:
            require((verdict.cause, verdict.by) == (Cause.USER, ADMIN), "an undo does not name its user")
        else:
            was_running = before.trial is not None and number == before.trial.number
            require(verdict.cause is (Cause.REPLACED if was_running else Cause.DEFECT), "an undo has a wrong cause")


def only_a_canary_gives_a_verdict(step: Step) -> None:
    """A version that has no canary is never called tested, even if it repeats the values of one that has passed."""
    before, after = step.before, step.after
    earlier = verdicts(before)
    for number, verdict in verdicts(after).items():
        if after.trial is not None and number == after.trial.number:
            require(verdict is None, "a version on trial has a verdict")
        if isinstance(verdict, Passed) and not isinstance(earlier.get(number), Passed):
            require(step.done.action is Action.PROMOTE, "a version passes without a canary")
    if step.done.no_canary and step.done.intent.always_canary:
        verdict = verdicts(after)[after.settled.number]
        require(isinstance(verdict, Untried), "a skipped canary has no verdict")


def history_keeps_its_verdicts(step: Step) -> None:
    """Below the level PLANS, only the marks stay."""
    record = step.before.record
    if record is None:
        return
    if record.mark == UNDONE and step.done.names_old_values and step.after.record.version == record.version:
        return  # the user has released a defective first version by its number, so it is not undone any more
    kept = verdicts(step.after)
    for version in (*record.history, record.content()):
        if version.verdict is not None and version.version in kept:
            require(abridged(kept[version.version]) == version.verdict, "the history loses a verdict")
    if record.verdict is not None and record.version in kept:
        require(kept[record.version] is not None, "the history loses a verdict")


CHECKS = (
    paused_value_stays_in_its_first_pods,
    only_a_release_gives_the_value_to_any_pod,
    new_value_waits_for_the_plan,
    plan_belongs_to_one_version,
    no_pod_is_due_an_older_version,
    canary_knows_that_pods_have_its_version,
    settled_version_has_a_true_verdict,
    undone_version_has_its_cause,
    only_a_canary_gives_a_verdict,
    history_keeps_its_verdicts,
)
