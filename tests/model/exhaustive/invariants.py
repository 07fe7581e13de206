"""What must hold after every command, in the terms of its user. Each check raises Violation."""

import json
from typing import NamedTuple

from raftsafe.node.store.rules import Action, Fate, Phase, state_of

from .commands import TRUNCATED, Done
from .intent import Expected, Intent
from .world import NAME, PINNED_POD, PODS, SECOND_MS, Version, View

COMPANIONS = (".previous", ".next")
NOTICE_MS = 3600 * SECOND_MS
"""A value that a command leaves in place must not be rotated sooner than this, unless the answer says so."""


class Violation(Exception):
    """The first argument names the kind."""


class Step(NamedTuple):
    """One command that the store has accepted."""

    before: View
    intent_before: Intent
    done: Done
    after: View
    audit: list[dict]

    @property
    def report(self) -> dict:
        return self.done.answer.get("in_progress", {})


def require(condition: object, kind: str) -> None:
    if not condition:
        raise Violation(kind)


def generated_values(version: Version) -> set[bytes]:
    names = {field + suffix for field in version.attributes.patterns for suffix in ("", *COMPANIONS)}
    return {value for field, value in version.fields.items() if field in names}


def acknowledged_writes_are_in_effect(step: Step) -> None:
    """Both ends of a canary are checked: the settled version is what remains if it is undone."""
    intent, after = step.done.intent, step.after

    def holds(expected: Expected, version: Version | None) -> bool:
        return version is not None and expected.written.items() <= version.fields.items()

    if intent.settled is not None:
        require(holds(intent.settled, after.settled), "an acknowledged field is missing outside the canary")
    if intent.newest is not None and after.trial is not None:
        require(holds(intent.newest, after.trial), "an acknowledged field is missing in the canary")
    if intent.trial is not None and after.trial is None and not holds(intent.trial, after.settled):
        require(step.report.get("canary") == "cancelled", "a field on trial is discarded without notice")


def only_a_passed_canary_reaches_all_pods(step: Step) -> None:
    before, after = step.before, step.after
    if before.trial is None or after.settled is None or step.done.action is Action.PROMOTE:
        return
    on_trial = set(before.trial.fields.values()) - set(before.settled.fields.values() if before.settled else ())
    if after.record.deleted and (earlier := step.intent_before.before_deletion):
        on_trial -= set(earlier.written.values())  # it is deleted again with these, and the canary may repeat one
    # An apply takes a missing generated field from the history, with or without the canary that has done so too.
    on_trial -= step.intent_before.settled_generated
    # An applier goes on accepting the value for the pods of the canary, but no other pod uses it.
    only_accepted = after.settled.attributes.companions if after.settled.attributes.applier else ()
    leaked = on_trial & {value for field, value in after.settled.fields.items() if field not in only_accepted}
    require(not leaked or step.done.names_old_values, "a value that has not passed its canary reaches all pods")


def only_its_user_changes_always_canary(step: Step) -> None:
    """Each version that pods have counts, because an undo or a backup would bring its setting back."""
    record = step.after.record
    if record is None:
        return
    for version in filter(None, (record, record.settled(), record.released(), record.released_trial())):
        require(version.attributes.always_canary is step.done.intent.always_canary, "always_canary changes unasked")
    require(record.verified == step.done.intent.verified, "verified changes unasked")


def required_canary_is_skipped_only_on_request(step: Step) -> None:
    before, done, after = step.before, step.done, step.after
    is_required = step.intent_before.but(always_canary=done.intent.always_canary).requires_canary(after.now_ms)
    if not is_required or before.settled is None or before.record.deleted or after.settled is None:
        return
    if done.no_canary or done.action in (Action.ROLLBACK, Action.RESTORE, Action.ROTATE_NOW, Action.PROMOTE):
        return
    if not before.record.released().version:  # the applier has released nothing that the other pods could keep
        return
    # A field that gets its first generated value replaces none.
    in_use = [field for field in before.settled.fields if not field.endswith(COMPANIONS)]
    is_unchanged = all(after.settled.fields.get(field) in (None, before.settled.fields[field]) for field in in_use)
    require(is_unchanged, "a new value skips the canary that its secret requires")


def no_canary_reaches_all_pods(step: Step) -> None:
    if step.done.no_canary:
        new_values = set(step.after.settled.fields.values()) - step.before.values
        require(new_values, "--no-canary misses the pods outside a canary")
        require(any(line.get("no_canary") for line in step.audit), "--no-canary is not audited")


def old_values_return_only_on_request(step: Step) -> None:
    intent, done = step.intent_before, step.done
    returned = step.after.values & intent.gone
    had_key = step.before.settled is None or "key" in step.before.settled.fields
    if done.action in (Action.APPLY, Action.APPLY_CANARY) and not had_key:
        returned -= {version.fields.get("key") for version in step.after.versions}  # it returns with its field
    if not returned or done.names_old_values or step.after.record.deleted:
        return
    require(done.action is Action.ROLLBACK, "a retired, undone or replaced value returns")
    require(not returned & intent.undone, "a rollback without --to brings back an undone value")
    settled = step.after.settled
    announced = {settled.fields[field] for field in done.answer.get("brought_back", ())}
    require(returned & generated_values(settled) <= announced, "a rollback brings back a retired key without notice")


def now_replaces_every_generated_value(step: Step) -> None:
    if step.done.action is Action.ROTATE_NOW:
        old = set().union(*map(generated_values, step.before.versions))
        require(not old & step.after.values, "--now leaves an old generated value")


def is_open(window: tuple[int | None, int | None], now_ms: int) -> bool:
    return (window[0] or 0) <= now_ms and (window[1] is None or now_ms < window[1])


def released_version_has_expired(step: Step) -> bool:
    """While a version waits for the applier, the one that pods keep has its own window."""
    record = step.after.record
    released = record and record.awaits_applier and step.done.intent.known.get(record.applying.released)
    return bool(released) and not is_open((None, released.window[1]), step.after.now_ms)


def pods_lose_the_secret_only_on_request(step: Step) -> None:
    intent, after = step.done.intent, step.after
    reachable = intent.granted and not intent.deleted
    has_settled = reachable and intent.settled is not None and is_open(intent.settled.window, after.now_ms)
    has_trial = reachable and intent.trial is not None and is_open(intent.trial.window, after.now_ms)
    trial_has_expired = intent.trial is not None and not is_open((None, intent.trial.window[1]), after.now_ms)
    for pod in PODS:
        if after.files[pod] is None and released_version_has_expired(step):
            continue
        may_try = pod != PINNED_POD
        if after.files[pod] is None and intent.applied is not None and step.before.files[pod] is None:
            continue  # it may wait for the applier
        if after.files[pod] is None:
            require(not has_settled or (may_try and trial_has_expired), "a pod loses the secret unasked")
        else:
            require(has_settled or (may_try and has_trial), "a pod keeps a secret that it should lose")


def applications_get_only_what_the_applier_has_confirmed(step: Step) -> None:
    applied = step.done.intent.applied
    for files in () if applied is None else filter(None, step.after.files.values()):
        require(set(files.values()) <= applied, "an application gets a value that the applier has not confirmed")


def applier_keeps_accepting_what_applications_use(step: Step) -> None:
    """This needs overlap. Only --now, an undo and a restore take a value away that is in use."""
    before, after = step.before, step.after
    may_drop = step.done.action in (Action.ROTATE_NOW, Action.UNDO, Action.DEFECTIVE, Action.RESTORE)
    old, new, in_use = before.applier_files, after.applier_files, before.files[PINNED_POD]
    if may_drop or not (old and new and in_use) or not all("key.next" in files for files in (old, new, in_use)):
        return
    if in_use["key"] in old.values():
        require(in_use["key"] in new.values(), "the applier removes a value that applications use")


def defective_canary_reaches_no_pod(step: Step) -> None:
    def defective(view: View) -> set[bytes]:
        delivered = filter(None, (*view.files.values(), view.applier_files))
        return {value for files in delivered for value in files.values() if value.startswith(TRUNCATED)}

    # A defective value that the user once released to all pods by name is an ordinary older version.
    released_before = step.intent_before.gone - step.intent_before.undone
    is_new = defective(step.after) - step.before.values - released_before
    require(not is_new or step.done.names_old_values, "a pod gets a defective certificate from a canary")
    if step.done.action is Action.DEFECTIVE:
        canary, undone = step.after.record.canary, step.done.answer.get("undone")
        require(canary and canary.undone and undone and undone["why"] == canary.why, "the undo is not reported")
        require(canary.version == step.done.answer["version"], "the answer names another version than the undone one")


def fields_and_settings_fit(step: Step) -> None:
    for version in step.after.versions:
        attributes, rotation, fields = version.attributes, version.rotation, version.fields
        companions = {field for field in fields if field.endswith(COMPANIONS)}
        require(attributes.patterns.keys() <= fields.keys(), "a generated field is missing")
        require(companions == attributes.companions, "the fields do not fit the overlap setting")
        require((rotation is not None) == bool(attributes.patterns), "the rotation does not fit the generated fields")
        if companions:
            previous, current, upcoming = (fields["key" + suffix] for suffix in (".previous", "", ".next"))
            require(rotation.step or previous == current == upcoming, "an idle secret accepts a second value")
            require(rotation.step != "next" or upcoming != current, "the step next has no new value")


def overlap_is_kept(step: Step) -> None:
    """In a step of a rotation, and in its undo, each version accepts what every neighboring one signs with."""
    if step.done.action in (Action.ROTATE, Action.ROTATE_FORCE, Action.NEXT_STEP, Action.RETIRE):
        versions = [one for one in (*step.before.versions, *step.after.versions) if one.attributes.overlap]
        signing = {version.fields["key"] for version in versions}
        require(all(signing <= generated_values(version) for version in versions), "pods reject each other")


def kept_values_are_not_rotated_unannounced(step: Step) -> None:
    keeps_values = (Action.PUT, Action.PATCH, Action.APPLY, Action.SET_ACCESS, Action.ROLLBACK, Action.RESTORE)
    keeps_values += (Action.UNDELETE, Action.UNDO, Action.PROMOTE)
    record, changes_grants = step.after.record, "grants" in step.done.answer
    if step.done.action not in keeps_values or changes_grants or record.deleted or record.trying is not None:
        return
    if record is not step.before.record and record.rotation is not None and not record.rotation.step:
        due_ms = record.rotation.next_ms(NAME, record.attributes)
        is_soon = due_ms is not None and due_ms < step.after.now_ms + NOTICE_MS
        require(not is_soon or "rotation_due_ms" in step.done.answer, "a kept value is rotated away unannounced")


def changes_are_audited(step: Step) -> None:
    before, after = step.before.record, step.after.record
    if before is after or (step.done.is_decision and step.before.files == step.after.files and not step.audit):
        return
    lines = [line for line in step.audit if line.get("secret") == NAME and line["version"] is not None]
    require(lines, "a change has no audit line")
    require(
        lines[0].get("in_progress", {}) == json.loads(json.dumps(step.report)), "the audit line and the answer differ"
    )
    logged = {*(line["version"] for line in lines), step.report.get("settled_version")}
    new = {version.number for version in step.after.versions if before is None or version.number > before.version}
    require(new <= logged, "a version has no audit line")


def changes_have_their_time(step: Step) -> None:
    """Pods that started before that time are known to have an older version."""
    before, after = step.before.record, step.after.record
    if after is not None and (before is None or after.version != before.version):
        require(after.updated_ms == step.after.now_ms, "a new version has an older time of change")


def observed_fate(step: Step) -> Fate:
    return Fate(step.report.get("canary") or step.report.get("rotation") or Fate.NONE)


def the_table_is_followed(step: Step) -> None:
    action, record = step.done.action, step.before.record
    if action is None or record is None or record is step.after.record:
        return
    state = state_of(record)
    expected, observed = state.fate(action), observed_fate(step)
    require(expected is not Fate.REFUSED, "the table refuses a command that is applied")
    if state.phase is Phase.DELETED and state.trial is None and state.rotation is None:
        expected = Fate.NONE
    has_ended = step.done.may_end_change and observed is Fate.CANCELLED
    require(observed is expected or has_ended, "the answer differs from the table")
    has_canary = step.after.trial is not None
    if step.report.get("canary") in ("continued", "paused", "finished"):
        require(has_canary == (step.report["canary"] != "finished"), "the answer misreports the canary")


CHECKS = (
    acknowledged_writes_are_in_effect,
    only_a_passed_canary_reaches_all_pods,
    only_its_user_changes_always_canary,
    required_canary_is_skipped_only_on_request,
    no_canary_reaches_all_pods,
    old_values_return_only_on_request,
    now_replaces_every_generated_value,
    pods_lose_the_secret_only_on_request,
    applications_get_only_what_the_applier_has_confirmed,
    applier_keeps_accepting_what_applications_use,
    defective_canary_reaches_no_pod,
    fields_and_settings_fit,
    overlap_is_kept,
    kept_values_are_not_rotated_unannounced,
    changes_are_audited,
    changes_have_their_time,
    the_table_is_followed,
)
