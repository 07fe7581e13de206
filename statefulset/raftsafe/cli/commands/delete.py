"""`safe delete`, `safe undelete` and `safe purge`, of one secret or several."""

import sys
from collections.abc import Callable, Container, Sequence
from typing import TYPE_CHECKING, Final

import click

from raftsafe.cli import answers, options, parsing, printing
from raftsafe.client.errors import DONE, REFUSED, ClientError, usage
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers_changes import Written
from raftsafe.terminal import output
lazy from raftsafe.cli.usage.losses import Loss, Losses  # slow to import

if TYPE_CHECKING:
    from raftsafe.client.http import Client

SEVERAL_SECRETS_HELP: Final = (
    "Several secrets are changed one by one, each with its own output or error. A refusal does not stop the others, "
    "and the exit code is 1. If the store is unavailable, the rest are not attempted, and the exit code is 3."
)
MAX_NAMES_SHOWN: Final = 20
"""The number of secrets that one message names."""


def _change_each(
    names: Sequence[str],
    send: Callable[[Client, str], Written],
    describe: Callable[[Written], str],
    as_json: bool,
    timeout: float,
    ignored: Container[str] = (),
    *,
    withdraws: bool = False,
) -> int:
    """Send a change for each name, print `describe(response)` for it, and return the exit code.

    A refusal does not stop the remaining changes, but any other error does. The error codes in `ignored` count as
    success. If the change `withdraws` a secret, the pods that lose it are named.
    """
    names_losses = withdraws and not as_json
    exit_code = DONE
    output_error = None
    with options.client(timeout) as client, Losses(client.connection) as losses:
        for number, name in enumerate(names, start=1):
            try:
                loss = losses.look_up(name) if names_losses else Loss()
                answer = send(client, name)
                if loss.warning:
                    output.note(loss.warning)
                answers.show(answer, as_json, describe(answer))
            except output.OutputLostError as error:  # `| head` must not decide which secrets are changed
                output_error = error
            except ClientError as error:
                if error.code in ignored:
                    continue
                # With a single name, the error ends the command like any other. With several, it is printed here, with
                # its name.
                if len(names) == 1:
                    raise
                exit_code = error.exit_code
                _print_error(error, name, names[number:], as_json)
                if exit_code != REFUSED:
                    break
    if output_error is not None and exit_code == DONE:
        raise output_error
    return exit_code


def _print_error(error: ClientError, name: str, remaining: Sequence[str], as_json: bool) -> None:
    if name not in error.message:
        error.message = f"{name}: {error.message}"
    if error.exit_code != REFUSED and remaining:
        error.message += f"; not attempted: {output.few(remaining, MAX_NAMES_SHOWN)}"
    printing.print_error(error, as_json=as_json, name=name)


def _warn_before_question(names: Sequence[str], timeout: float) -> None:
    """Name everything that would lose these secrets, while the user can still decline."""
    with options.client(timeout) as client, Losses(client.connection) as losses:
        found = [losses.look_up(name) for name in names]
        for loss in found:
            if loss.warning:
                output.note(loss.warning)
        for line in losses.describe_workloads(found, timeout):
            output.note(line)


def _version_query(names: Sequence[str], if_version: int | None) -> queries.DeleteQuery:
    """Return the query for --if-version. Raises ClientError if it is used with several secrets."""
    if if_version is not None and len(names) > 1:
        raise usage("--if-version applies to one secret", "run the command once for each secret")
    return queries.DeleteQuery(if_version=if_version)


@parsing.command(epilog=SEVERAL_SECRETS_HELP)
@options.secrets_argument
@options.if_version_option
@click.option("--ignore-not-found", is_flag=True, help="Succeed if a secret does not exist or is already deleted.")
@options.name_json_and_timeout
def delete(names: Sequence[str], if_version: int | None, ignore_not_found: bool, as_json: bool, timeout: float) -> int:
    """Delete secrets. `safe undelete` restores them.

    Connected pods lose the files at once, and others when they reconnect. Pods in mode init keep theirs, and a running
    application keeps the values that it has read.

    \b
      safe delete payments/db payments/mail
      safe list -n payments -o name | xargs safe delete --ignore-not-found
    """
    query = _version_query(names, if_version)

    def send(client: Client, name: str) -> Written:
        try:
            return client.send(routes.DELETE_SECRET, name, query=query)
        except ClientError as error:
            if error.code == "deleted":
                error.message = f"{name} was already deleted, so nothing was done"
                error.hint = f"`safe undelete {name}` restores it, and `safe purge {name}` removes it permanently"
            raise

    return _change_each(
        names,
        send,
        lambda written: f"{written.name} is deleted; `safe undelete {written.name}` restores it",
        as_json,
        timeout,
        ("not_found", "deleted") if ignore_not_found else (),
        withdraws=True,
    )


@parsing.command(epilog=SEVERAL_SECRETS_HELP)
@options.secrets_argument
@options.name_json_and_timeout
def undelete(names: Sequence[str], as_json: bool, timeout: float) -> int:
    """Restore deleted secrets. Workloads with a grant receive them again."""

    def send(client: Client, name: str) -> Written:
        return client.send(routes.UNDELETE, name)

    return _change_each(
        names,
        send,
        lambda written: f"{written.name} is back, at version {written.version}",
        as_json,
        timeout,
    )


@parsing.command(epilog=SEVERAL_SECRETS_HELP)
@options.secrets_argument
@options.if_version_option
@click.option("--ignore-not-found", is_flag=True, help="Succeed if a secret does not exist.")
@options.yes_option
@options.name_json_and_timeout
def purge(
    names: Sequence[str], if_version: int | None, ignore_not_found: bool, yes: bool, as_json: bool, timeout: float
) -> int:
    """Permanently remove secrets with all their versions and grants. To be able to undo it, use `safe delete`.

    Pods lose the files as after `safe delete`. The store nodes have erased the values once their metric
    raftsafe_erasing is 0. Earlier backups, old volumes and volume snapshots still have them, so delete those yourself.
    Freed disk blocks are not overwritten. To make those unreadable, rotate and retire the root key afterwards.
    """
    query = _version_query(names, if_version)
    if not yes:
        if sys.stdin is not None and sys.stdin.isatty():  # otherwise there is no question, but an error
            _warn_before_question(names, timeout)
        question = f"Permanently remove {', '.join(names)} and all {'its' if len(names) == 1 else 'their'} versions?"
        options.confirm(question, "purging cannot be undone", "nothing was sent")
    return _change_each(
        names,
        lambda client, name: client.send(routes.PURGE, name, query=query),
        lambda written: f"{written.name} is gone",
        as_json,
        timeout,
        ("not_found",) if ignore_not_found else (),
        withdraws=yes,  # otherwise the losses were named before the question
    )
