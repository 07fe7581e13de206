"""Prints the state of a rollout, with its warnings and hints. commands/rollout.py explains the terms."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.model.answers_consumers import Consumers
from statefulset import output
from statefulset.cli.rollouts import _table
from statefulset.cli.rollouts._canary_story import describe_shortcut
from statefulset.cli.rollouts._summary import applier_cause, on_undone_version, summarize
from statefulset.client import appliers, canaries

if TYPE_CHECKING:
    from statefulset.cli.rollouts._canary_story import CanaryStory
    from statefulset.client.merge import Rollout

MAX_NAMES_SHOWN = 5


def print_progress(progress: Rollout, story: CanaryStory | None, last_state: str, now: float) -> str:
    """Print what has changed since the last poll, and return the present state in words. `now` is monotonic."""
    summary = summarize(progress)
    state = "\n".join([summary, *_describe_blocking(progress)])
    if story is not None and progress.tried and not progress.awaits_applier:
        for line in story.tell(progress, summary, now):
            output.note(line)
    elif state != last_state:
        output.note(state)
    return state


def _describe_blocking(progress: Rollout) -> list[str]:
    """safe-control itself deletes an unready pod that has an undone version."""
    return [] if on_undone_version(progress) else canaries.describe_blocking(progress.blocking_pods)


def print_rollout(progress: Rollout) -> None:
    """Print the summary, and a table of the pods that need attention."""
    if progress.undone and progress.canary:
        output.say(canaries.describe_canary(progress.canary))
    output.say(summarize(progress))
    _print_untried(progress)
    summarized = on_undone_version(progress)
    if outdated := [pod for pod in progress.outdated if pod not in summarized]:
        output.say(f"pods that use it only after a restart: {len(outdated)}")
    if rows := _table.rows(progress):
        output.say(output.table(("POD", "SERVICEACCOUNT", "NODE", "HAS", "WHY"), rows))


def _print_untried(progress: Rollout) -> None:
    """Print what the canary has not tried: the whole version, workloads or fields."""
    if progress.no_canary:
        output.say(canaries.describe_untried(progress.version, no_canary=True))
    elif progress.untried:
        skipped = "its canary was skipped, so pods will get this version untested"
        output.say(
            skipped if progress.unused or progress.awaits_applier else canaries.describe_untried(progress.version)
        )
    for line in (*canaries.describe_skipped(progress.skipped), *progress.unproved):
        output.say(line)


def note_what_is_awaited(progress: Rollout) -> None:
    from statefulset.client.merge import few_pods
    from statefulset.rollouts import _present_value

    if any(workload.reason == "cut_off" for workload in progress.waiting):
        output.note(
            "the canary has no time limit while a running pod is not connected; reconnect or delete the pod, or end "
            f"the canary with `safe rollout undo {progress.name}`"
        )
    if progress.restarting and not on_undone_version(progress):
        output.note(
            f"not complete until these pods are replaced or Ready: {few_pods(progress.restarting, MAX_NAMES_SHOWN)}"
        )
        output.note("hint: if that does not happen, their Events and `safe doctor` show why")
    if progress.unstarted and not progress.tried:
        output.note("hint: if no pod starts, the Events of its namespace and `safe doctor` show why")
    for line in _describe_blocking(progress):
        output.note(line)
    if shortcut := describe_shortcut(progress):
        output.note(shortcut)
    if progress.canary is not None:
        # Without the consumers, each pod counts as a workload, and the table has listed them all.
        for sentence in _present_value.describe_failing_checks(progress, Consumers())[:1]:
            output.note(f"warning: {sentence}")


def warn_of_failing_applier(progress: Rollout) -> None:
    """Warn that the version may not work although all pods have it. A change that waits is reported as such."""
    applier_pods = (pod for pod in progress.pods if pod.outside_canary and not pod.pinned)
    if not progress.awaits_applier and any(pod.connected and pod.well is False for pod in applier_pods):
        output.note(
            f"warning: the applier of {progress.name} fails its check, so the system that it updates may refuse the "
            "current login, or accept a retired one"
        )
        output.note("hint: the applier's log has the cause")


def hint_at_holding_applier(progress: Rollout) -> None:
    """Say where to look, because the table lists the pods that wait, and not the applier that they wait for."""
    cause = applier_cause(progress)
    if cause in appliers.VERIFY_CAUSES:
        output.note("hint: if the wait continues, the applier's log has the cause")
    elif cause == "absent":
        output.note("hint: start the applier; if its pod stays in Init, `safe doctor` shows what it lacks")
