"""`safe rotate`: rotate the fields that the store generates."""

from typing import TYPE_CHECKING

import click

from raftsafe.cli import answers, following, options, parsing
from raftsafe.cli.advice import rotation_warnings, write_report
from raftsafe.client.advice import write_notes
from raftsafe.client.errors import ClientError, usage
from raftsafe.model.api import requests, routes
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.answers_changes import Written
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client


def _read_after_rotation(client: Client, name: str) -> Secret | None:
    """Return the secret, or None if it cannot be read: the rotation itself succeeded."""
    try:
        return client.get(routes.GET_SECRET, name).data
    except ClientError:
        return None


def _note_kept_fields(name: str, secret: Secret | None) -> None:
    """Name the fields that --now did not replace, because they may be compromised too."""
    remedy = f"to replace one: safe patch {name} --field FIELD"
    if secret is None:
        output.note(f"note: any fields that the store does not generate were kept; {remedy}")
    elif kept := sorted({field.name for field in secret.fields} - secret.patterns.keys() - secret.companions):
        output.note(f"note: fields that the store does not generate were kept: {', '.join(kept)}; {remedy}")


def _note_kept_version(answer: Written, secret: Secret | None) -> None:
    """Point out that --now has replaced nothing for the pods outside a canary."""
    report = answer.in_progress
    canary = secret.canary if secret else None
    if report and report.canary == "continued" and not report.settled_version and canary and not canary.absent:
        output.note(
            f"note: pods outside the canary have version {canary.before}, whose fields the store does not generate, "
            f"so all were kept until the canary passes; follow it: safe rollout status {answer.name} --wait"
        )


def _has_skipped_applier(answer: Written) -> bool:
    """Return whether --force has released a version. During a canary, it can do nothing else."""
    return bool(answer.in_progress and (answer.in_progress.applier == "finished" or answer.in_progress.canary))


@parsing.command()
@options.secret_argument
@click.option(
    "--force", is_flag=True, help="Stop waiting for the applier, or for the pods that block the current step."
)
@click.option("--now", is_flag=True, help="Replace the next, current and previous values at once, without a canary.")
@options.name_json_and_timeout
def rotate(name: str, force: bool, now: bool, as_json: bool, timeout: float) -> None:
    """Rotate the generated fields of a secret, as its schedule would.

    \b
      safe put web/cookie --generate key=bytes:32 --rotate-every 30d --overlap 1h
      safe rotate web/cookie
      safe rotate web/cookie --now       the value is compromised

    If the new value gets a canary, the command follows it as `safe put` does.

    With overlap, the store takes the further steps as pods confirm them, and `safe get` shows the progress. After
    --force, the pods that were not waited for may reject their peers. After --now, each pod may do so, or fail to log
    in, until it has loaded the new value. --now still waits for an applier, and the old value is valid until then.
    """
    if force and now:
        raise usage("--force and --now cannot be combined", "--now does not wait for any pod")
    with options.client(timeout) as client:
        answer = client.send(routes.ROTATE, name, requests.Rotate(force=force, now=now))
        secret = _read_after_rotation(client, name)
        with following.then_follow(client, [answer]):
            _report(name, answer, secret, force=force, now=now, as_json=as_json)
            if secret is not None and secret.applier:
                rotation_warnings.warn_of_logins(client, name)


def _report(name: str, answer: Written, secret: Secret | None, *, force: bool, now: bool, as_json: bool) -> None:
    """Print the result of a rotation, and what follows from it."""
    answers.show(answer, as_json, f"{answer.name} is at version {answer.version}")
    if force and not as_json and _has_skipped_applier(answer):
        output.note(f"warning: {name} no longer waits for its applier, so logins may be rejected until that works")
    elif force and not as_json and secret is not None and secret.applier:
        output.note("warning: the logins of the pods that were not waited for fail once their value is retired")
    write_report.warn(name, write_notes.about_answer(answer))
    if now:
        _note_kept_fields(name, secret)
        _note_kept_version(answer, secret)
