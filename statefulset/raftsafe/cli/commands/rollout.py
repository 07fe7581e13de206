"""`safe rollout`: show which pods have the newest version of a secret, and resume, promote or undo a canary.

A *canary* gives a new version to a few pods first. A rollout is `tried` while its canary runs, `undone` if
that was rolled back, and `untried` if it was skipped. The rollout waits for its `counted` pods.

A `Standing` is the status of one pod. Its `reason` says why it is not up to date, and `well` whether its application is
healthy (None if unknown). A pod is `pinned` if its application reads the secret only at startup; `in_use` is then the
version that it started with (0 for none, None if unknown).

A disconnected pod on a NotReady Kubernetes node is `stranded`. An `orphan` was served by a store node that does not
respond, and has not reconnected.

The command of `resume --check` runs with /bin/sh. It gets no standard input, and its output goes to standard error.
"""

import contextlib
import dataclasses
import math
import time
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from raftsafe.cli import answers, effects, options, parsing, prose
from raftsafe.cli.advice import cluster_notes
from raftsafe.cli.rollouts import status as status_lines
from raftsafe.cli.rollouts.patience import DELIVERY_SECONDS, Patience
from raftsafe.client import canaries
from raftsafe.client.errors import CREDENTIALS_REFUSED, INTERRUPTED, REFUSED, UNAVAILABLE, ClientError, usage
from raftsafe.model import shell
from raftsafe.model.api import queries, requests, routes
from raftsafe.model.api.answers import Canary, CanaryVerdict
from raftsafe.sidecar.wire import reasons
from raftsafe.terminal import output, signals
lazy from raftsafe.cli.rollouts import check as canary_check
lazy from raftsafe.cli.rollouts import check_command, check_pods, check_results, declared, outcome, rotation
lazy from raftsafe.cli.rollouts.canary_story import CanaryStory
lazy from raftsafe.cli.rollouts.undo import describe_cause, without_failed_pod
lazy from raftsafe.client.merge import few_pods
lazy from raftsafe.client.rollouts import evidence, gather_crashes, rollouts
lazy from raftsafe.client.rollouts.obstacles import Obstacles
lazy from raftsafe.client.rollouts.pending_restarts import PendingRestarts
lazy from raftsafe.client.rollouts.rollouts import absent_hint

if TYPE_CHECKING:
    from raftsafe.client.connection import Connection
    from raftsafe.client.http import Client
    from raftsafe.client.merge import Rollout
    from raftsafe.client.rollouts.crashes import Failure
    from raftsafe.client.rollouts.hung_pods import HungPods
    from raftsafe.model.api.answers_changes import Written

POLL_INTERVAL_SECONDS = 0.5
"""The time between polls."""
CENSUS_INTERVAL_SECONDS = 2.0
"""The time until the next poll, after one that also listed pods from the API server."""
UNDO_DELIVERY_SECONDS = 5.0
"""How long to wait for an undo to reach the connected pods, so that the result does not look like a second failure."""
MAX_NAMES_SHOWN = status_lines.MAX_NAMES_SHOWN
_REQUEST_SECONDS = 10.0
"""The limit for one request, in a command whose --timeout limits a whole wait."""


def watch(
    client: Client,
    name: str,
    deadline: float,
    *,
    follows_canary: bool = False,
    story: CanaryStory | None = None,
    until: Callable[[Rollout], bool] = lambda progress: False,
    reverted: Canary | None = None,
) -> Rollout:
    """Poll the rollout until it completes, expires, is undone or stands at a pause. Raises ClientError.

    It polls at least once, stops at `deadline` (monotonic seconds), and prints the progress whenever that changes.
    Before it returns, `rollouts.account` corrects the result with the pods that exist in Kubernetes.
    With `follows_canary`, the deadline moves while a canary or a restart makes progress. A `story` words the
    progress of a canary, and `until` is one more reason to return. The undo of the `reverted` canary is ignored.
    """
    last_printed = ""
    patience = Patience(deadline)
    undo_due = math.inf
    restarts = PendingRestarts()
    obstacles = Obstacles(client)
    while True:
        progress = _without_undo(rollouts.ask(client, name), reverted)
        interval = POLL_INTERVAL_SECONDS
        if story is not None:
            story.follow(progress)
        if progress.undone:
            delivered_by = time.monotonic() + UNDO_DELIVERY_SECONDS
            undo_due = min(undo_due, deadline, delivered_by)
        else:
            undo_due = math.inf
        if _is_undo_on_its_way(progress) and time.monotonic() < undo_due:
            time.sleep(interval)
            continue
        if not last_printed and (later := canaries.describe_later_start(progress.canary)):
            output.note(later)
        if restarts.concern(progress):  # the store lists pods from the API server for this
            progress = restarts.add_to(progress, evidence.ask_consumers(client, name))
            interval = CENSUS_INTERVAL_SECONDS
        if follows_canary:
            deadline = patience.deadline_after(progress, time.monotonic())
        seconds_left = deadline - time.monotonic()
        # While a connected pod is behind, the API server's list of pods cannot make the rollout complete.
        if not _is_behind(progress) or progress.expired or progress.undone or seconds_left <= 0:
            polled_version = progress.version
            progress = _without_undo(rollouts.account(client, progress), reverted)
            if progress.version > polled_version:  # its restarts are not known yet
                continue
            interval = CENSUS_INTERVAL_SECONDS
        for line in obstacles.news(progress, time.monotonic()):
            output.note(line)
        if _has_ended(progress) or until(progress) or seconds_left <= 0:
            return progress
        last_printed = status_lines.print_progress(progress, story, last_printed, time.monotonic())
        time.sleep(min(interval, seconds_left))


def _watch_to_the_end(
    client: Client, name: str, deadline: float, follows_canary: bool, story: CanaryStory, reverted: Canary | None
) -> Rollout:
    """Like `watch`, but go on until a requested rotation has made its value current. Raises ClientError."""
    delivered_version = 0
    last_printed = ""
    while True:
        progress = watch(client, name, deadline, follows_canary=follows_canary, story=story, reverted=reverted)
        if not progress.complete:
            return progress
        obstacle = rotation.find_obstacle(client, name, progress.version)
        if obstacle is None:
            return progress
        if follows_canary and progress.version != delivered_version:
            deadline = max(deadline, time.monotonic() + DELIVERY_SECONDS)
        delivered_version = progress.version
        if time.monotonic() >= deadline:
            raise obstacle
        if obstacle.message != last_printed:
            output.note(obstacle.message)
            last_printed = obstacle.message
        time.sleep(POLL_INTERVAL_SECONDS)


def _without_undo(progress: Rollout, reverted: Canary | None) -> Rollout:
    if reverted and progress.canary and progress.undone and progress.canary.version == reverted.version:
        return dataclasses.replace(progress, canary=None, verdict=None)
    return progress


def _is_behind(progress: Rollout) -> bool:
    is_waiting = progress.tried or progress.awaits_applier or bool(progress.restarting)
    return is_waiting or any(pod.reason and pod.connected for pod in progress.counted)


def _has_ended(progress: Rollout) -> bool:
    is_at_pause = progress.pause is not None and progress.pause.complete
    return progress.complete or progress.expired or progress.undone or is_at_pause or _is_refused(progress)


def _is_refused(progress: Rollout) -> bool:
    """Return whether pods ask for the secret, and it is certain that none of them will get it."""
    return bool(progress.refused) and not (progress.unlisted or progress.tried or progress.awaits_applier)


def _is_undo_on_its_way(progress: Rollout) -> bool:
    """Return whether a pod still has the undone version in its files, or has yet to recover from it."""
    recovering = (pod for pod in progress.counted if pod.well is False and not pod.pinned)
    return progress.undone and (any(recovering) or any(pod.reason == reasons.POD_BEHIND for pod in progress.counted))


def _verdict_on(client: Client, progress: Rollout, followed: int) -> CanaryVerdict | None:
    """Return the verdict on the `followed` version, or on the newest one if that is 0. Raises ClientError."""
    version = followed or progress.version
    if progress.verdict is not None and progress.verdict.version == version:
        return progress.verdict
    if version == progress.version:
        return None
    versions = client.get(routes.HISTORY, progress.name, queries.HistoryQuery(consistency="local")).data.versions
    return next((each.verdict for each in versions if each.version == version and each.verdict), None)


def _note_what_is_unknown(progress: Rollout, connection: Connection) -> None:
    if older := [f"{pod.namespace}/{pod.pod}" for pod in progress.init_pods if (pod.version or 0) < progress.version]:
        output.note(f"pods in mode init that may still run with an older version: {few_pods(older, MAX_NAMES_SHOWN)}")
    if not progress.pods and not progress.unused:
        output.note("no pod that is connected to a responding node uses it")
    answers.note_failures(progress.failures)
    if progress.unasked:  # store nodes that did not respond, and whose pods are not known
        output.note(f"not complete: {', '.join(progress.unasked)} may serve pods that are not listed here")
        output.note(f"hint: {absent_hint(progress, connection)}")


@contextlib.contextmanager
def _explaining_interrupt(text: str) -> Iterator[None]:
    """Say what Ctrl-C or a signal leaves behind."""
    try:
        with signals.as_interrupt():
            yield
    except KeyboardInterrupt:
        output.note(f"\n{text}")
        click.get_current_context().exit(INTERRUPTED)


@contextlib.contextmanager
def _without_verdict_on_credentials() -> Iterator[None]:
    """Keep an expired credential from giving exit code 1, which a pipeline takes for an undone value."""
    try:
        yield
    except ClientError as error:
        if error.is_token_refused or error.subcode == CREDENTIALS_REFUSED:
            error.exit_code = UNAVAILABLE
            error.hint = f"this says nothing about the value, so repeat the command with a new credential; {error.hint}"
        raise


@click.group(cls=parsing.Group)
def rollout() -> None:
    """Follow a new version of a secret to the pods, and resume, promote or undo a canary."""


@rollout.command(short_help="Show which pods have the newest version.")
@options.secret_argument
@click.option("--wait", is_flag=True, help="Wait until every pod has it, and `notify: restart` has replaced its pods.")
@options.custom_timeout_option("How long --wait waits. By default, it follows a canary or restart that makes progress.")
@options.json_option
@click.pass_context
def status(ctx: click.Context, name: str, wait: bool, timeout: float, as_json: bool) -> None:
    """Show how many pods have the newest version of a secret in their files, and why the others do not.

    Queries every node. A running pod that is not connected is waited for, and shown with the cause, unless it belongs
    to a Job. A pod that is not granted the secret is shown and not waited for.

    An application that reads the secret only when it starts is waited for if `notify: restart` will replace its pod,
    and is otherwise only shown. The first line also counts the pods whose notification failed. They do not change the
    exit code, and neither do the pods listed as unhealthy. Before you revoke an old value, check `safe history --pods`.

    The pods of a lost member are waited for until they reconnect. Pods on a NotReady Kubernetes node are shown and not
    waited for: they may still run with an older version.

    If a SafeSecret declares the secret, --wait first waits until its spec is stored, and fails if that is refused,
    unless the secret was written with `safe` since. It does not fail for an undone value that was then reverted there.
    After `safe rotate` with an overlap, it waits until the new value is current.

    If the version has or had a canary, the last line begins with its outcome: passed, passed in part, untried, undone,
    paused, not finished or ended. A canary that cannot prove the value is blocked until you remove the obstacle that
    is named, or promote or undo the value.

    \b
    Exit codes:
      0  Every pod that is waited for has the version. This includes a
         secret that is granted to nobody or that no workload asks for,
         and a value that was promoted or that no running pod reads.
      1  No pod gets the version: it has expired or is deleted, its canary
         was undone, or the only pods that ask for it are not granted it.
      3  Not all pods have it yet, a workload asks for it and no pod has it,
         it waits for its applier or for a restart, its canary is paused
         or blocked, the pods could not all be listed, or your credential has
         expired.
    """
    story = CanaryStory()
    with _without_verdict_on_credentials(), options.client(_REQUEST_SECONDS) as client:
        follows_canary = wait and ctx.get_parameter_source("timeout") is ParameterSource.DEFAULT
        deadline = time.monotonic() + timeout if wait else 0.0
        with _explaining_interrupt("Stopped watching. The rollout continues."):
            if wait:
                declared.wait_until_stored(client, name, deadline)
                declared.note_warnings(client, name)
                reverted = declared.reverted_canary(client, name)
                if reverted:
                    output.note(f"note: the SafeSecret was reverted after {canaries.describe_canary(reverted)}")
                progress = _watch_to_the_end(client, name, deadline, follows_canary, story, reverted)
            else:
                if obstacle := declared.find_obstacle(client, name):
                    output.note(f"warning: {obstacle.message}")
                progress = watch(client, name, deadline, story=story)
        verdict = _verdict_on(client, progress, story.own_version)
        failures = gather_crashes.of_rollout(client, progress)
    if as_json:
        output.say_json(progress.as_json())
    else:
        shown = without_failed_pod(progress) if wait else progress
        status_lines.print_rollout(shown, has_followed=wait)
        if not wait:
            status_lines.note_steps(shown)
        status_lines.note_what_is_awaited(shown)
        _note_what_is_unknown(progress, client.connection)
    if progress.unlisted:
        output.note(f"warning: running pods that are not connected may be missing: {progress.unlisted}")
        output.note("hint: with the permission to list the pods that are granted it, `safe` lists them itself")
    status_lines.warn_of_failing_applier(progress)
    status_lines.hint_at_holding_applier(progress)
    _warn_of_failures(progress, failures)
    if not as_json:
        _print_outcome(progress, story.own_version, verdict)
    if outcome.is_superseded_undo(progress, verdict):
        ctx.exit(REFUSED)
    _exit_unless_complete(ctx, name, progress)


def _print_outcome(progress: Rollout, followed: int, verdict: CanaryVerdict | None) -> None:
    if verdict is not None and outcome.is_superseded_undo(progress, verdict):
        prose.say("\n".join(describe_cause(verdict)))
    if line := outcome.describe(progress, followed, verdict):
        output.advise(line)  # never wrapped, because scripts read the first word of the last line


def _warn_of_failures(progress: Rollout, failures: Sequence[Failure | HungPods]) -> None:
    """Warn of the pods that crash or hang, or else of failing checks, so that only one remedy is named."""
    for failure in failures:
        prose.note(f"warning: {failure.describe()}")
        prose.note(f"hint: {failure.remedy()}")
    if not failures:
        status_lines.warn_of_failing_checks(progress)


def _exit_unless_complete(ctx: click.Context, name: str, progress: Rollout) -> None:
    """End `status` with the exit code that its help promises."""
    if progress.expired:
        hint = f"put a new value, or `safe patch {name} --expires TIME` (or never)"
        raise ClientError(
            f"{name} has expired: no pod gets it any more", code=reasons.EXPIRED, exit_code=REFUSED, hint=hint
        )
    if _is_refused(progress):
        account = f"{progress.refused[0].namespace}/{progress.refused[0].serviceaccount}"
        hint = f"check the pod's serviceAccountName; if it is right: safe grant {name} {shell.names(account)}"
        message = f"no pod gets {name}: it is not granted to {account}, whose pod asks for it"
        raise ClientError(message, code=reasons.NOT_GRANTED, exit_code=REFUSED, hint=hint)
    if progress.undone:
        ctx.exit(REFUSED)
    if not progress.complete:
        ctx.exit(UNAVAILABLE)


@rollout.command(short_help="Let a paused canary continue, if your check passes.")
@options.secret_argument
@click.option("--check", metavar="COMMAND", help="Run this shell command for each first pod, and let it decide.")
@click.option(
    "--workload",
    "workloads",
    metavar="NAME",
    multiple=True,
    help="With --check: check only this workload, as NAME, KIND/NAME or NAMESPACE/NAME. Repeatable.",
)
@options.if_version_option
@options.custom_timeout_option(
    "How long --check may take, COMMAND included. By default, it waits while pods make progress, and for COMMAND."
)
@options.json_option
@click.pass_context
def resume(
    ctx: click.Context,
    name: str,
    check: str | None,
    if_version: int | None,
    timeout: float,
    as_json: bool,
    workloads: tuple[str, ...] = (),
) -> None:
    """Let the canary of `safe put --canary --pause` continue with its usual steps.

    --check runs COMMAND on this machine for one pod of each workload, as soon as that pod uses the new value, with
    POD_NAMESPACE and POD_NAME in its environment. If every run succeeds, the canary continues, and the workloads that
    were not checked are named. If one fails, the value is undone, unless the pod was removed meanwhile: its successor
    is then checked. For a SafeSecret, --check waits until its spec is stored, and fails if that is refused.

    In a pipeline, pass the version of your put as --if-version, because another job may have replaced it.

    \b
      safe rollout resume shop/payments --if-version 4 --check ./smoke-test --workload web

    \b
    Exit codes with --check:
      0  The canary continues, or there was nothing to check, as for an
         unchanged value, a first version or a field that no --workload reads.
      1  The value was undone or replaced, or its canary has no pause.
      2  COMMAND could not start, or exited with 126 because it cannot tell.
         The canary stays paused.
      3  No pod, or none of a --workload, is Ready with the value, COMMAND
         was interrupted or timed out, or your credential has expired. The
         canary stays paused.
    """
    _require_usable_workloads(workloads, check)
    if check is None:
        with options.client(timeout) as client:
            answer = client.send(routes.PATCH_SECRET, name, requests.Patch(resume=True, if_version=if_version))
        _show_resumed(name, answer, as_json)
        return

    check_command.require_command(check)
    with (
        _without_verdict_on_credentials(),
        options.client(_REQUEST_SECONDS) as client,
        canary_check.printing_undo(as_json=as_json),
    ):
        deadline = time.monotonic() + timeout
        # A pipeline can get here before its SafeSecret is stored, and would then find nothing to check.
        with _explaining_interrupt("Stopped. Nothing was checked."):
            declared.wait_until_stored(client, name, deadline)
        secret = answers.read_before_change(client, name)
        why_not_needed = canary_check.why_not_needed(client, secret, if_version)
        if why_not_needed:
            _show_nothing_to_check(name, secret.version, why_not_needed, as_json)
            return
        has_timeout = ctx.get_parameter_source("timeout") is not ParameterSource.DEFAULT
        checks = check_pods.PodChecks(check, workloads, deadline if has_timeout else None)
        with _explaining_interrupt("Stopped. The canary stays paused."):
            verdict = checks.run(client, name, secret.version)
        if isinstance(verdict, check_results.FailedCheck):
            canary_check.undo(client, name, secret.version, verdict)
        answer = canary_check.resume(client, name, secret.version, verdict)
    if verdict.unchecked:
        # Standard output has only the JSON, if that is asked for.
        show = output.note if as_json else output.say
        show(f"not checked: {canaries.name_workloads(verdict.unchecked)}")
    _show_resumed(name, answer, as_json)


def _require_usable_workloads(workloads: tuple[str, ...], check: str | None) -> None:
    if workloads and check is None:
        raise usage("--workload needs --check", "nothing was changed; a resume always concerns all workloads")
    if not all(workload.strip() for workload in workloads):
        raise usage("--workload has no name", "nothing was changed; to check all workloads, omit the option")


def _show_resumed(name: str, answer: Written, as_json: bool) -> None:
    text = f"{name} version {answer.version} is resumed; follow it: safe rollout status {name} --wait"
    answers.show(answer, as_json, text)


def _show_nothing_to_check(name: str, version: int, why: str, as_json: bool) -> None:
    if as_json:
        output.say_json({"name": name, "version": version, "nothing_to_check": True})
    else:
        output.say(f"nothing to check: {why}")


@rollout.command(short_help="Finish a running canary now.")
@options.secret_argument
@options.if_version_option
@options.name_json_and_timeout
def promote(name: str, if_version: int | None, as_json: bool, timeout: float) -> None:
    """Finish `safe put --canary` early: all pods get the new version now, without proof that it works.

    Nothing rolls it back automatically afterwards. If it turns out to be wrong, use `safe rollback`.
    """
    with options.client(timeout) as client:
        answer = client.send(routes.PATCH_SECRET, name, requests.Patch(promote=True, if_version=if_version))
        cluster_notes.warn_of_reverts(client, [name], wrote_fields=True)
    when = "after the applier" if answer.in_progress and answer.in_progress.applier == "waiting" else "now"
    answers.show(answer, as_json, f"{name} version {answer.version} is promoted: all pods get it {when}")


@rollout.command(short_help="Undo a running canary.")
@options.secret_argument
@click.option(
    "--reason",
    metavar="TEXT",
    help="The reason, which is stored. Do not include a secret value.",
)
@options.name_json_and_timeout
def undo(name: str, reason: str | None, as_json: bool, timeout: float) -> None:
    """Undo `safe put --canary`: the pods in the canary go back to the previous version, and no other pod uses the new
    one.

    With an applier and overlap, the undone value stays valid until its overlap has passed. For a version that all pods
    have, use `safe rollback`.
    """
    with options.client(timeout) as client:
        answer = client.send(routes.UNDO, name, requests.Undo(why=reason) if reason else None)
    how = "deleted, as it was" if answer.deleted else "with the fields that it had"
    answers.show(answer, as_json, f"{name} is at version {answer.version}, {how} before the canary")
    effects.warn_of_old_passwords(answer)
