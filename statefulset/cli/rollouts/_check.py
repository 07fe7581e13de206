"""Lets a user's command decide a paused canary, for `safe rollout resume --check`.

The command gets the names of the first pods, and never the value. Only its own failure undoes the value. Whatever keeps
it from giving a result leaves the canary paused. Every function raises ClientError to end `safe`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NoReturn

import click

from node.model import requests, routes
from node.model.answers import HIDDEN, Canary, Secret
from node.model.answers_changes import Written
from node.model.basic import MAX_WHY
from node.model.evidence import proof_of, reported_facts
from statefulset import output
from statefulset.cli import effects
from statefulset.cli.rollouts._canary_story import describe_pause, describe_undo
from statefulset.cli.rollouts._check_command import STAYS_PAUSED, run_for_pod
from statefulset.client import canaries
from statefulset.client.errors import REFUSED, UNAVAILABLE, ClientError, conflict
from statefulset.client.http import Client
from statefulset.client.merge import Rollout, full_name


@dataclass(frozen=True)
class FailedCheck:
    """The command's verdict that the value does not work in a pod."""

    pod: str
    """namespace/name"""
    exit_code: int
    suspects: str
    """What else may be the cause, in the store's words, or ""."""

    @property
    def why(self) -> str:
        """The reason that is stored with the undo."""
        text = f"{self.pod}: it failed the check of `safe rollout resume` (exit code {self.exit_code})"
        if self.suspects:
            return f"{text}; {self.suspects}"[:MAX_WHY]
        return text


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
    if not canary.is_paused:
        return f"version {version} of {name} was already resumed"
    return ""


def has_moved_on(progress: Rollout, version: int) -> bool:
    """Return whether the paused canary of `version` has ended. A store node that lags may not show it yet."""
    return progress.version > version or (progress.version == version and not progress.is_paused)


def _first_pods(progress: Rollout, version: int) -> Sequence[str]:
    """Return the pods to check, as namespace/name, from the last state of the rollout."""
    name = progress.name
    if has_moved_on(progress, version):
        _refuse_if_undone(progress.canary, progress.version)
        raise conflict(f"somebody has ended the pause of {name} before the check", f"see `safe history {name}`")
    pause = progress.pause
    if pause is None or not pause.complete:
        # A resume after only some of the first pods would let the other workloads go unchecked.
        raise _nothing_checked(progress)
    # The store gives a pseudonym for a pod that the user may not see, and no command could reach that.
    visible = [pod for pod in pause.pods if not pod.startswith(f"{HIDDEN}/")]
    if not visible:
        raise _nothing_checked(progress)
    hidden_count = len(pause.pods) - len(visible)
    if hidden_count:
        output.note(f"warning: not checked: {output.counted(hidden_count, 'pod')} in namespaces that you may not see")
    return visible


def _nothing_checked(progress: Rollout) -> ClientError:
    message = f"nothing was checked: {describe_pause(progress)}"
    if progress.waiting:
        message += f"; waiting: {canaries.describe_workloads(progress.waiting)}"
    decision = canaries.describe_decision(progress.name)
    hint = f"{STAYS_PAUSED}; check again once a pod that you may see has it; {decision}"
    return ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint=hint)


def _warn_of_unnotified_pods(progress: Rollout, pods: Sequence[str]) -> None:
    """Name those of the `pods` whose application may still use the old value, and would pass with that."""
    for pod in progress.pods:
        if full_name(pod) in pods and not proof_of(reported_facts(pod)).tries:
            output.note(f"warning: {full_name(pod)} only has the file; its check proves nothing unless it rereads that")


def run(command: str, progress: Rollout, version: int) -> FailedCheck | None:
    """Run the command for one pod after the other. Return the first failure, or None if all pass."""
    pods = _first_pods(progress, version)
    _warn_of_unnotified_pods(progress, pods)
    suspects = progress.pause.suspects if progress.pause else {}
    for pod in pods:
        output.note(f"checking {pod}")
        exit_code = run_for_pod(command, pod)
        if exit_code != 0:
            return FailedCheck(pod, exit_code, suspects.get(pod, ""))
    return None


def resume(client: Client, name: str, version: int) -> Written:
    """Resume the version that has passed the check. One that was written meanwhile is not touched."""
    try:
        return client.send(routes.PATCH_SECRET, name, requests.Patch(resume=True, if_version=version))
    except ClientError as error:
        if error.code != "conflict":
            raise
        secret = client.get(routes.GET_SECRET, name).data
        _refuse_if_undone(secret.canary, secret.version)
        if secret.version == version:  # somebody else has resumed or promoted it
            return Written(name=name, version=version, index=secret.index)
        error.message = f"version {version} has passed the check, but its pause had ended: {error.message}"
        raise


def undo(client: Client, name: str, version: int, failure: FailedCheck) -> NoReturn:
    """Undo the version that has failed the check, and raise Undone. One that was written meanwhile is not touched."""
    try:
        answer = client.send(routes.UNDO, name, requests.Undo(why=failure.why, if_version=version))
    except ClientError as error:
        if error.code == "conflict":
            # The store may have seen the pod fail too, and have been faster.
            secret = client.get(routes.GET_SECRET, name).data
            _refuse_if_undone(secret.canary, secret.version)
            error.message = f"version {version} has failed the check, but its pause had ended: {error.message}"
        else:
            error.message = f"{failure.why}; it could not be undone: {error.message}"
        raise
    effects.warn_of_old_passwords(answer)
    message = f"the canary of version {version} was undone: {failure.why}"
    raise Undone(message, answer.version, is_deleted=answer.deleted)


def _refuse_if_undone(canary: Canary | None, version: int) -> None:
    if canary is not None and canary.state == "undone":
        raise Undone(canaries.describe_canary(canary), version, is_deleted=canary.absent)
