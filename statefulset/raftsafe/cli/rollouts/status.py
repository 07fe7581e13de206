"""Prints the state of a rollout, with its warnings and hints. commands/rollout.py explains the terms."""

import dataclasses
import time
from typing import TYPE_CHECKING

from raftsafe.cli import prose
from raftsafe.cli.rollouts import outcome, table, undo
from raftsafe.cli.rollouts.canary_story import describe_steps
from raftsafe.cli.rollouts.outcome import Fate
from raftsafe.cli.rollouts.summary import applier_cause, name_restarting, on_undone_version, summarize
from raftsafe.client import appliers, canaries
from raftsafe.client.merge import few_pods, key
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.terminal import output
lazy from raftsafe.client.rollouts import present_value

if TYPE_CHECKING:
    from raftsafe.cli.rollouts.canary_story import CanaryStory
    from raftsafe.client.http import Client
    from raftsafe.client.merge import Rollout

MAX_NAMES_SHOWN = 5


def print_progress(progress: Rollout, story: CanaryStory, last_state: str, now: float) -> str:
    """Print what has changed since the last poll, and return the present state in words. `now` is monotonic."""
    progress = _without_silent_pods(progress)
    summary = summarize(progress)
    if progress.complete and progress.unchecked:
        summary += "; waiting for the result of `verify`"
    blocking = _describe_blocking(progress)
    state = "\n".join([_describe_restart(progress) or summary, *blocking])
    if progress.tried and not progress.awaits_applier:
        for line in story.tell(progress, summary, now, time.time()):
            prose.note(line)
    elif state != last_state:
        prose.note(state)
    return state


def _without_silent_pods(progress: Rollout) -> Rollout:
    """Most of them are pods that a restart has removed. Only the last poll is compared with those in Kubernetes."""
    silent = {key(pod) for pod in progress.silent}
    return dataclasses.replace(progress, pods=[pod for pod in progress.pods if key(pod) not in silent])


def _describe_restart(progress: Rollout) -> str:
    """Describe a rollout that waits for a restart, or return "". Its numbers of pods would change with each poll."""
    has_other_wait = progress.tried or progress.awaits_applier or progress.locked_out
    if has_other_wait or not progress.restarting or not progress.restarting_workloads:
        return ""
    return f"{progress.name} version {progress.version}: waiting for the restart of {name_restarting(progress)}"


def _describe_blocking(progress: Rollout) -> list[str]:
    """safe-control itself deletes an unready pod that has an undone version."""
    return [] if on_undone_version(progress) else canaries.describe_blocking(progress.blocking)


def print_rollout(progress: Rollout, *, has_followed: bool = False) -> None:
    """Print the summary, and a table of the pods that need attention. `has_followed` if the story has been told."""
    rows = table.rows(progress)
    if progress.undone and progress.verdict:
        prose.say("\n".join(undo.describe_cause(progress.verdict)))
    elif progress.undone and progress.canary:  # a store of 0.11.0 or earlier has only the sentence
        prose.say(canaries.describe_canary(progress.canary))
    is_back_as_before = undo.held_pod(progress) and progress.complete and not rows
    if not (has_followed and is_back_as_before):
        prose.say(summarize(progress))
    for line in (*canaries.describe_skipped(progress.skipped), *progress.unproved):
        prose.say(line)
    summarized = on_undone_version(progress)
    if outdated := [pod for pod in progress.outdated if pod not in summarized]:
        output.say(f"pods that use it only after a restart: {len(outdated)}")
    if rows:
        output.say(output.table(("POD", "SERVICEACCOUNT", "NODE", "HAS", "WHY"), rows))


def read_fate(client: Client, progress: Rollout, followed: int) -> Fate:
    """Return the fate of the version whose canary was `followed`, or for 0 of the newest one. Raises ClientError."""
    version = followed or progress.version
    verdict = progress.verdict if progress.verdict is not None and progress.verdict.version == version else None
    if verdict is not None or version == progress.version:
        return Fate(version, verdict, had_canary=bool(followed))
    history = client.get(routes.HISTORY, progress.name, queries.HistoryQuery(consistency="local")).data
    return outcome.trace(version, progress.version, history.versions)


def print_verdict(progress: Rollout, fate: Fate) -> None:
    """Print what a writer must know above the outcome of its canary."""
    if fate.version == progress.version or progress.undone:
        print_rollout(undo.without_failed_pod(progress), has_followed=True)
        note_steps(progress)
    print_earlier_undo(progress, fate)


def print_earlier_undo(progress: Rollout, fate: Fate) -> None:
    """Print why the followed version was undone, if the secret has been written since."""
    if fate.verdict is not None and outcome.is_superseded_undo(progress, fate.verdict):
        prose.say("\n".join(undo.describe_cause(fate.verdict)))


def note_steps(progress: Rollout) -> None:
    """Print where the plan of a running canary stands."""
    for line in describe_steps(progress, time.time()):
        prose.note(line)


def note_what_is_awaited(progress: Rollout) -> None:
    if progress.restarting and not on_undone_version(progress):
        output.note(
            f"not complete until these pods are replaced or Ready: {few_pods(progress.restarting, MAX_NAMES_SHOWN)}"
        )
        output.note("hint: if that does not happen, their Events and `safe doctor` show why")
    if progress.unstarted and not progress.tried:
        output.note("hint: if no pod starts, the Events of its namespace and `safe doctor` show why")
    for line in _describe_blocking(progress):
        output.note(line)
    if progress.canary is not None:
        # Without the consumers, each pod counts as a workload, and the table has listed them all.
        for sentence in present_value.describe_failing_checks(progress, Consumers())[:1]:
            prose.note(f"warning: {sentence}")


def hint_at_holding_applier(progress: Rollout) -> None:
    """Say where to look, because the table lists the pods that wait, and not the applier that they wait for."""
    cause = applier_cause(progress)
    if cause in appliers.VERIFY_CAUSES:
        output.note("hint: if the wait continues, the applier's log has the cause")
    elif cause == "absent":
        output.note("hint: start the applier; if its pod stays in Init, `safe doctor` shows what it lacks")
