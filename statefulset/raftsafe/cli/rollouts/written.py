"""Follows the canaries that a write has begun without being asked to, and ends the command with their verdict.

A script may revoke the old value as soon as the write has succeeded. Standard output has only the result of the write,
as if it had no canary, so everything here goes to standard error.
"""

import contextlib
import sys
import time
from collections.abc import Mapping

from raftsafe.cli import prose
from raftsafe.cli.advice import canary_notes
from raftsafe.cli.rollouts import outcome, status
from raftsafe.cli.rollouts.canary_story import CanaryStory, introduce
from raftsafe.cli.rollouts.outcome import Outcome, Word
from raftsafe.cli.rollouts.patience import DELIVERY_SECONDS
from raftsafe.cli.rollouts.watch import Watch, explaining_interrupt
from raftsafe.client import canaries
from raftsafe.client.errors import REFUSED, UNAVAILABLE, ClientError
from raftsafe.client.http import Client
from raftsafe.client.merge import Rollout
from raftsafe.terminal import output


def follow(client: Client, versions: Mapping[str, int]) -> int:
    """Follow the canary of each secret's version until it has ended or waits for a user, and return the exit code."""
    exit_codes = []
    for name, version in versions.items():
        prose.note(introduce(name, version))
        with explaining_interrupt(f"Stopped watching. The canary continues; follow it: {_status_command(name)}"):
            result = _follow_one(client, name, version)
        output.note(result.line)
        exit_codes.append(result.exit_code)
    return outcome.worst(exit_codes)


def _follow_one(client: Client, name: str, version: int) -> Outcome:
    story = CanaryStory(version)
    watch = Watch(client, name, time.monotonic() + DELIVERY_SECONDS, story, is_patient=True)

    def is_over(progress: Rollout) -> bool:
        """Whoever writes a later version follows its canary."""
        return not progress.tried or progress.version != story.own_version or _waits_for_user(progress)

    try:
        planned = watch.poll(until=lambda progress: is_over(progress) or bool(progress.first_pods))
        if not is_over(planned):
            canary_notes.warn_of_risks(client, planned)
        progress = watch.through_rotation(until=is_over)
        fate = status.read_fate(client, progress, story.own_version)
    except ClientError as error:
        return _of_error(name, version, error)
    # The exit code must be that of the verdict, even if nobody can read the report.
    with contextlib.suppress(output.OutputLostError), contextlib.redirect_stdout(sys.stderr):
        status.print_verdict(progress, fate)
    return outcome.decide(progress, fate, awaits_all_pods=False)


def _waits_for_user(progress: Rollout) -> bool:
    return progress.is_blocked or progress.is_paused or bool(canaries.describe_later_start(progress.canary))


def _of_error(name: str, version: int, error: ClientError) -> Outcome:
    """The write has succeeded, so no error may pass for a refusal of it, or for an undo."""
    if error.code in ("deleted", "not_found"):
        return Outcome(REFUSED, Word.UNDONE, error.message)
    remedy = f"follow it: {_status_command(name)}"
    if error.code == "forbidden":
        remedy = f"somebody who may get the secret can {remedy}"
    text = f"version {version} is stored, but the outcome of its canary is unknown: {error.message}; {remedy}"
    return Outcome(UNAVAILABLE, Word.WAITING, text)


def _status_command(name: str) -> str:
    return f"safe rollout status {name} --wait"
