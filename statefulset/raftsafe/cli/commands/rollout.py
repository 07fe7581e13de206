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
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from raftsafe.cli import answers, effects, options, parsing, prose
from raftsafe.client import canaries
from raftsafe.client.errors import CREDENTIALS_REFUSED, REFUSED, UNAVAILABLE, ClientError, usage
from raftsafe.model import shell
from raftsafe.model.api import requests, routes
from raftsafe.sidecar.wire import reasons
from raftsafe.terminal import output
lazy from raftsafe.cli.rollouts import check as canary_check
lazy from raftsafe.cli.rollouts import check_command, check_pods, check_results, declared, outcome
lazy from raftsafe.cli.rollouts import status as status_lines
lazy from raftsafe.cli.rollouts.undo import without_failed_pod
lazy from raftsafe.cli.rollouts.watch import Watch, explaining_interrupt
lazy from raftsafe.client.merge import few_pods, full_name
lazy from raftsafe.client.rollouts import gather_crashes, rollouts

if TYPE_CHECKING:
    from raftsafe.client.connection import Connection
    from raftsafe.client.http import Client
    from raftsafe.client.merge import Rollout
    from raftsafe.model.api.answers import Standing
    from raftsafe.model.api.answers_changes import Written

MAX_NAMES_SHOWN = 5
_REQUEST_SECONDS = 10.0
"""The limit for one request, in a command whose --timeout limits a whole wait."""


def _note_what_is_unknown(progress: Rollout, connection: Connection) -> None:
    if older := [f"{pod.namespace}/{pod.pod}" for pod in progress.init_pods if (pod.version or 0) < progress.version]:
        output.note(f"pods in mode init that may still run with an older version: {few_pods(older, MAX_NAMES_SHOWN)}")
    if not progress.pods and not progress.unused:
        output.note("no pod that is connected to a responding node uses it")
    answers.note_failures(progress.failures)
    if progress.unasked:  # store nodes that did not respond, and whose pods are not known
        output.note(f"not complete: {', '.join(progress.unasked)} may serve pods that are not listed here")
        output.note(f"hint: {rollouts.absent_hint(progress, connection)}")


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

    An application that reads the secret only when it starts is waited for if its pod will be restarted, and is
    otherwise only shown. The result of a pod's `verify` check is waited for too. The first line also counts the pods
    whose notification failed, which do not change the exit code. Before you revoke an old value, check
    `safe history --pods`.

    The pods of a lost member are waited for until they reconnect. Pods on a NotReady Kubernetes node are shown and not
    waited for: they may still run with an older version.

    If a SafeSecret declares the secret, --wait first waits until its spec is stored, and fails if that is refused,
    unless the secret was written with `safe` since. It does not fail for an undone value that was then reverted there.
    After `safe rotate` with an overlap, it waits until the new value is current.

    If the version has or had a canary, the last line begins with its outcome: passed, undone, waiting or untried. A
    canary that cannot test the value waits until you remove the obstacle that is named, or promote or undo the value.

    \b
    Exit codes:
      0  Every pod that is waited for has the version. This includes a
         secret that is granted to nobody or that no workload asks for,
         and a value that was promoted or that no running pod reads.
      1  Its canary was undone or replaced, pods fail their check with it,
         it has expired or is deleted, or the only pods that ask for it are
         not granted it.
      3  Not all pods have it yet, a workload asks for it and no pod has it,
         it waits for its applier or for a restart, its canary is paused or
         blocked or had no check or probe, the pods could not all be listed,
         or your credential has expired.
    """
    with _without_verdict_on_credentials(), options.client(_REQUEST_SECONDS) as client:
        is_patient = wait and ctx.get_parameter_source("timeout") is ParameterSource.DEFAULT
        watch = Watch(client, name, time.monotonic() + timeout if wait else 0.0, is_patient=is_patient)
        with explaining_interrupt("Stopped watching. The rollout continues."):
            if wait:
                declared.wait_until_stored(client, name, watch.deadline)
                declared.note_warnings(client, name)
                watch.reverted = declared.reverted_canary(client, name)
                if watch.reverted:
                    output.note(f"note: the SafeSecret was reverted after {canaries.describe_canary(watch.reverted)}")
                progress = watch.through_rotation()
            else:
                if obstacle := declared.find_obstacle(client, name):
                    output.note(f"warning: {obstacle.message}")
                progress = watch.poll()
        fate = status_lines.read_fate(client, progress, watch.story.own_version)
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
    status_lines.hint_at_holding_applier(progress)
    for failure in failures:
        prose.note(f"warning: {failure.describe()}")
        prose.note(f"hint: {failure.remedy()}")
    result = outcome.decide(progress, fate, awaits_all_pods=True)
    if result.line and not as_json:
        status_lines.print_earlier_undo(progress, fate)
        output.advise(result.line)  # never wrapped, because scripts read the first word of the last line
    _require_deliverable(name, progress)
    ctx.exit(result.exit_code)


def _require_deliverable(name: str, progress: Rollout) -> None:
    """Raise ClientError if no pod is going to get the secret."""
    if progress.expired:
        hint = f"put a new value, or `safe patch {name} --expires TIME` (or never)"
        raise ClientError(
            f"{name} has expired: no pod gets it any more", code=reasons.EXPIRED, exit_code=REFUSED, hint=hint
        )
    if progress.is_refused:
        account = f"{progress.refused[0].namespace}/{progress.refused[0].serviceaccount}"
        hint = f"check the pod's serviceAccountName; if it is right: safe grant {name} {shell.names(account)}"
        message = f"no pod gets {name}: it is not granted to {account}, whose pod asks for it"
        raise ClientError(message, code=reasons.NOT_GRANTED, exit_code=REFUSED, hint=hint)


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

    In a pipeline, pass the version of your put as --if-version, because another job may have replaced it. If the
    application needs more than five seconds to reload a file, let COMMAND wait for that.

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
        with explaining_interrupt("Stopped. Nothing was checked."):
            declared.wait_until_stored(client, name, deadline)
        secret = answers.read_before_change(client, name)
        why_not_needed = canary_check.why_not_needed(client, secret, if_version)
        if why_not_needed:
            _show_nothing_to_check(name, secret.version, why_not_needed, as_json)
            return
        has_timeout = ctx.get_parameter_source("timeout") is not ParameterSource.DEFAULT
        checks = check_pods.PodChecks(check, workloads, deadline if has_timeout else None)
        with explaining_interrupt("Stopped. The canary stays paused."):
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
    """Finish a canary early: all pods get the new version now, although it has not passed its check.

    Nothing rolls it back automatically afterwards. If it turns out to be wrong, use `safe rollback`.
    """
    with options.client(timeout) as client:
        failing = _failing_first_pods(client, name)
        answer = client.send(routes.PATCH_SECRET, name, requests.Patch(promote=True, if_version=if_version))
    when = "after the applier" if answer.in_progress and answer.in_progress.applier == "waiting" else "now"
    answers.show(answer, as_json, f"{name} version {answer.version} is promoted: all pods get it {when}")
    for pod in failing[:MAX_NAMES_SHOWN]:
        why = canaries.one_line(pod.held or pod.unwell)
        output.note(f"warning: {canaries.name_pod(full_name(pod))} has not passed its check with this version: {why}")
    if failing:
        output.note(f"hint: nothing undoes the value now; to go back: safe rollback {name}")


def _failing_first_pods(client: Client, name: str) -> list[Standing]:
    """Return the pods that are held for the version on trial, or are unhealthy with it, as far as that is known."""
    try:
        progress = rollouts.ask(client, name)
    except ClientError:
        return []
    connected = (pod for pod in progress.counted if pod.connected)
    return [pod for pod in connected if pod.held_version == progress.version or (pod.in_canary and pod.well is False)]


@rollout.command(short_help="Undo a running canary.")
@options.secret_argument
@click.option(
    "--reason",
    metavar="TEXT",
    help="The reason, which is stored. Do not include a secret value.",
)
@options.name_json_and_timeout
def undo(name: str, reason: str | None, as_json: bool, timeout: float) -> None:
    """Undo a canary: its pods go back to the previous version, and no other pod uses the new one.

    With an applier and overlap, the undone value stays valid until its overlap has passed. For a version that all pods
    have, use `safe rollback`.
    """
    with options.client(timeout) as client:
        answer = client.send(routes.UNDO, name, requests.Undo(why=reason) if reason else None)
    how = "deleted, as it was" if answer.deleted else "with the fields that it had"
    answers.show(answer, as_json, f"{name} is at version {answer.version}, {how} before the canary")
    effects.warn_of_old_passwords(answer)
