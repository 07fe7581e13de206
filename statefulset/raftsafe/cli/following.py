"""Ends `safe put`, `patch`, `apply` and `rotate` with the verdict on the values that they have written."""

import contextlib
from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING

import click

from raftsafe.client.advice.write_notes import Answer, has_added_canary
from raftsafe.client.errors import DONE, REFUSED
from raftsafe.terminal import output
lazy from raftsafe.cli.rollouts import written  # slow to import

if TYPE_CHECKING:
    from raftsafe.client.http import Client


@contextlib.contextmanager
def then_follow(client: Client, answers: Sequence[Answer], in_canary: Collection[str] = ()) -> Iterator[None]:
    """Let the block print the result of a write, then follow the canaries that the store has added to it.

    `in_canary` names further secrets whose written version is on trial, although their answers do not say so.
    """
    versions = {each.name: each.version for each in answers if each.name in in_canary or has_added_canary(each)}
    lost_output = None
    try:
        yield
    except output.OutputLostError as error:  # by itself, that would end an acknowledged write with exit code 0
        lost_output = error
    exit_code = written.follow(client, versions) if versions else DONE
    if any(answer.undone for answer in answers):
        exit_code = REFUSED
    if exit_code != DONE:
        click.get_current_context().exit(exit_code)
    if lost_output is not None:
        raise lost_output
