"""Lets a user's command decide a paused canary, for `safe rollout resume --check`.

The command gets the names of the first pods, and never the value. Only its own failure undoes the value. Whatever keeps
it from giving a result leaves the canary paused. Every function raises ClientError to end `safe`.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from typing import Final

import click

from node.model import requests, routes
from node.model.answers import HIDDEN, Canary, Secret
from node.model.answers_changes import Written
from node.model.basic import MAX_WHY
from node.model.evidence import proof_of, reported_facts
from statefulset import output, signals
from statefulset.cli import effects
from statefulset.cli.rollouts._canary_story import describe_pause, describe_undo
from statefulset.client import canaries
from statefulset.client.errors import REFUSED, UNAVAILABLE, ClientError, conflict, usage
from statefulset.client.http import Client
from statefulset.client.merge import Rollout, full_name

_SHELL: Final = "/bin/sh"
_NOT_STARTED: Final = (126, 127)
"""The shell's exit codes for a program that it cannot run, or cannot find."""
_INTERRUPTED: Final = tuple(128 + number for number in (*signals.STOPPING, signal.SIGQUIT, signal.SIGKILL))
"""The shell's exit codes for a program that somebody has stopped."""
_STANDARD_ERROR: Final = 2
"""The command prints there, because standard output is kept for the result, which may be JSON."""
_CLEANUP_SECONDS: Final = 5.0
_STAYS_PAUSED: Final = "the canary stays paused"


class Undone(ClientError):
    """The value is undone. `message` says why, and `hint` what the undo has left."""

    def __init__(self, why: str, version: int, *, is_deleted: bool) -> None:
        super().__init__(why, code="undone", exit_code=REFUSED, hint=describe_undo(version, is_deleted=is_deleted))


@contextlib.contextmanager
def printing_undo(*, as_json: bool) -> Iterator[None]:
    """End with the same lines as `safe rollout status --wait` if the value is undone. In JSON, that is an error."""
    try:
        yield
    except Undone as undone:
        if as_json:
            raise
        output.say(undone.message)
        output.say(f"undone: {undone.hint}")
        raise click.exceptions.Exit(REFUSED) from None


def require_command(command: str) -> None:
    """Reject an empty command, which would always pass, and one that the shell cannot parse, which would fail."""
    if not command.strip():
        raise usage("--check has no command", "nothing was changed; to continue without a check, omit the option")
    if subprocess.run([_SHELL, "-n", "-c", "--", command], capture_output=True, check=False).returncode:
        raise usage("the shell cannot parse the command of --check", "nothing was changed; check its quotes")


def why_not_needed(secret: Secret, if_version: int | None) -> str:
    """Return why there is nothing to check, or "" if the secret has a paused canary."""
    name = secret.name
    version = secret.version
    canary = secret.canary
    _refuse_if_undone(canary, version)
    if secret.deleted:
        raise ClientError(f"{name} is deleted", code="deleted", exit_code=REFUSED, hint="undelete it, or put a value")
    if if_version not in (None, version):
        raise conflict(f"{name} has version {version}, not {if_version}", "nothing was checked")
    if canary is None:
        return f"version {version} of {name} has no canary, as for a first version or an unchanged value"
    if canary.is_rotation:
        return f"version {version} of {name} is a step of a rotation, which does not pause"
    if not canary.pause:
        hint = f"write the value with --pause, or with `pause: true`; to stop this canary: safe rollout undo {name}"
        raise conflict(f"the canary of {name} has no pause, and continues without a check", hint)
    return "" if canary.is_paused else f"version {version} of {name} was already resumed"


def has_moved_on(progress: Rollout, version: int) -> bool:
    """Return whether the paused canary of `version` has ended. A store node that lags may not show it yet."""
    return progress.version > version or (progress.version == version and not progress.is_paused)


def _first_pods(progress: Rollout, version: int) -> Sequence[str]:
    """Return the pods to check, as namespace/name, from the last state of the rollout."""
    name = progress.name
    pause = progress.pause
    if has_moved_on(progress, version):
        _refuse_if_undone(progress.canary, progress.version)
        raise conflict(f"somebody has ended the pause of {name} before the check", f"see `safe history {name}`")
    pods = [pod for pod in pause.pods if not pod.startswith(f"{HIDDEN}/")] if pause and pause.complete else []
    if not pods:
        waiting = f"; waiting: {canaries.describe_workloads(progress.waiting)}" if progress.waiting else ""
        message = f"nothing was checked: {describe_pause(progress)}{waiting}"
        hint = f"{_STAYS_PAUSED}; check again once a pod that you may see has it; {canaries.describe_decision(name)}"
        raise ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint=hint)
    if pause is not None and (hidden := len(pause.pods) - len(pods)):
        output.note(f"warning: not checked: {output.counted(hidden, 'pod')} in namespaces that you may not see")
    for pod in progress.pods:
        if full_name(pod) in pods and not proof_of(reported_facts(pod)).tries:
            output.note(f"warning: {full_name(pod)} only has the file; its check proves nothing unless it rereads that")
    return pods


def run(command: str, progress: Rollout, version: int) -> str:
    """Run the command for one pod after the other. Return why the first that fails has failed, or "" if all pass."""
    for pod in _first_pods(progress, version):
        output.note(f"checking {pod}")
        namespace, _, name = pod.partition("/")
        environment = os.environ | {"POD_NAMESPACE": namespace, "POD_NAME": name}
        code = _call(command, environment)
        if code in _NOT_STARTED:
            raise usage(f"the check could not start (exit code {code})", f"{_STAYS_PAUSED}; correct the command")
        if code < 0 or code in _INTERRUPTED:
            hint = f"{_STAYS_PAUSED}; run this command again"
            raise ClientError("the check was interrupted", code="unavailable", exit_code=UNAVAILABLE, hint=hint)
        if code:
            failure = f"{pod}: it failed the check of `safe rollout resume` (exit code {code})"
            suspects = progress.pause.suspects.get(pod) if progress.pause else ""
            return f"{failure}; {suspects}"[:MAX_WHY] if suspects else failure
    return ""


def _call(command: str, environment: dict[str, str]) -> int:
    """Return the command's exit code. If `safe` is stopped, the command gets time to end what it has started."""
    arguments = [_SHELL, "-c", "--", command]
    with subprocess.Popen(arguments, env=environment, stdin=subprocess.DEVNULL, stdout=_STANDARD_ERROR) as check:
        try:
            return check.wait()
        finally:
            check.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                check.wait(_CLEANUP_SECONDS)
            check.kill()


def decide(client: Client, name: str, version: int, failure: str) -> Written:
    """Resume the version that was checked, or undo it if there is a `failure`. No other version is touched."""
    try:
        if not failure:
            return client.send(routes.PATCH_SECRET, name, requests.Patch(resume=True, if_version=version))
        answer = client.send(routes.UNDO, name, requests.Undo(why=failure, if_version=version))
    except ClientError as error:
        if error.code == "conflict":
            secret = client.get(routes.GET_SECRET, name).data
            _refuse_if_undone(secret.canary, secret.version)
            if secret.version == version and not failure:  # somebody else has resumed or promoted it
                return Written(name=name, version=version, index=secret.index)
            result = "failed" if failure else "passed"
            error.message = f"version {version} has {result} the check, but its pause had ended: {error.message}"
        elif failure:
            error.message = f"{failure}; it could not be undone: {error.message}"
        raise
    effects.warn_of_old_passwords(answer)
    raise Undone(f"the canary of version {version} was undone: {failure}", answer.version, is_deleted=answer.deleted)


def _refuse_if_undone(canary: Canary | None, version: int) -> None:
    if canary is not None and canary.state == "undone":
        raise Undone(canaries.describe_canary(canary), version, is_deleted=canary.absent)
