"""Lets a user's command decide a paused canary, for `safe rollout resume --check`.

The command gets the names of the first pods, and never the value. Only its own failure undoes the value. Whatever keeps
it from giving a result leaves the canary paused. Every function raises ClientError to end `safe`.
"""

import contextlib
from collections.abc import Iterator
from typing import NoReturn

import click

from raftsafe.cli import effects
from raftsafe.cli.rollouts import declared
from raftsafe.cli.rollouts.check_results import FailedCheck, Passed, is_hidden
from raftsafe.cli.rollouts.outcome import describe_undo
from raftsafe.client import canaries
from raftsafe.client.errors import REFUSED, ClientError, conflict
from raftsafe.client.http import Client
from raftsafe.model.api import requests, routes
from raftsafe.model.api.answers import Canary, Secret
from raftsafe.model.api.answers_changes import Written
from raftsafe.terminal import output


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


def why_not_needed(client: Client, secret: Secret, if_version: int | None) -> str:
    """Return why there is nothing to check, or "" if the secret has a paused canary."""
    name = secret.name
    version = secret.version
    canary = secret.canary
    is_reverted = _is_reverted(client, secret)
    if not is_reverted:
        refuse_if_undone(canary, version)
    if secret.deleted:
        raise ClientError(f"{name} is deleted", code="deleted", exit_code=REFUSED, hint="undelete it, or put a value")
    if if_version not in (None, version):
        raise conflict(
            f"{name} has version {version}, not {if_version}", f"nothing was checked; see `safe history {name}`"
        )
    if canary is None:
        return f"version {version} of {name} {_why_no_canary(client, secret)}"
    if is_reverted:
        return f"the SafeSecret {name} was reverted after {canaries.describe_canary(canary)}"
    if canary.is_rotation:
        return f"version {version} of {name} is a step of a rotation, which does not pause"
    if not canary.pause:
        hint = f"write the value with --pause, or with `pause: true`; to stop this canary: safe rollout undo {name}"
        raise conflict(f"the canary of {name} has no pause, and continues without a check", hint)
    if not canary.is_paused:
        return f"version {version} of {name} was already resumed"
    return ""


def _is_reverted(client: Client, secret: Secret) -> bool:
    """Return whether the canary is undone, and a SafeSecret declares the restored values again."""
    if secret.canary is None or secret.canary.state != "undone":
        return False
    reverted = declared.reverted_canary(client, secret.name)
    return reverted is not None and reverted.version == secret.canary.version


def _why_no_canary(client: Client, secret: Secret) -> str:
    """Say how the newest version came to be without a canary, as far as the history shows."""
    verdict = secret.verdict or None
    if secret.version == 1:
        return "is its first, which has no canary"
    if secret.untried or secret.no_canary:
        return f"has no running canary: {canaries.describe_untried(secret.version, bool(secret.no_canary), verdict)}"
    if verdict is not None and verdict.outcome == "passed":
        return "has passed its canary"
    versions = {each.version: each for each in client.get(routes.HISTORY, secret.name).data.versions}
    newest = versions.get(secret.version)
    previous = versions.get(secret.version - 1)
    if newest is not None and newest.restores:
        return f"is a rollback to version {newest.restores}, which has no canary"
    if previous is not None and previous.mark == "superseded":
        return f"has no running canary, and has replaced version {previous.version} before that reached all pods"
    if previous is not None and previous.repeated:
        return "has the same value as before"
    return "goes to all pods: it was written without a canary, or its canary has passed or was promoted"


def resume(client: Client, name: str, version: int, passed: Passed) -> Written:
    """Resume the version that has passed the check. One that was written meanwhile is not touched."""
    try:
        return _send_resume(client, name, version, passed)
    except ClientError as error:
        if error.code != "conflict":
            raise
        secret = client.get(routes.GET_SECRET, name).data
        refuse_if_undone(secret.canary, secret.version)
        if secret.version == version:  # somebody else has resumed or promoted it
            return Written(name=name, version=version, index=secret.index)
        error.message = f"version {version} has passed the check, but its pause had ended: {error.message}"
        raise


def _send_resume(client: Client, name: str, version: int, passed: Passed) -> Written:
    visible = [workload for workload in passed.unchecked if not is_hidden(workload)]
    request = requests.Patch(resume=True, if_version=version, unchecked=tuple(visible[: requests.MAX_UNCHECKED]))
    return client.send(routes.PATCH_SECRET, name, request)


def undo(client: Client, name: str, version: int, failure: FailedCheck) -> NoReturn:
    """Undo the version that has failed the check, and raise Undone. One that was written meanwhile is not touched."""
    try:
        answer = client.send(routes.UNDO, name, requests.Undo(why=failure.stored_reason(name), if_version=version))
    except ClientError as error:
        if error.code == "conflict":
            # The store may have seen the pod fail too, and have been faster.
            secret = client.get(routes.GET_SECRET, name).data
            refuse_if_undone(secret.canary, secret.version)
            error.message = f"version {version} has failed the check, but its pause had ended: {error.message}"
        else:
            error.message = f"{failure.why}; it could not be undone: {error.message}"
        raise
    effects.warn_of_old_passwords(answer)
    message = f"the canary of version {version} was undone: {failure.why}"
    raise Undone(message, answer.version, is_deleted=answer.deleted)


def refuse_if_undone(canary: Canary | None, version: int) -> None:
    if canary is not None and canary.state == "undone":
        raise Undone(canaries.describe_canary(canary), version, is_deleted=canary.absent)
