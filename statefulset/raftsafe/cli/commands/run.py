"""`safe run`: reveal secrets, and become a program that has them as variables. cli/running has the steps."""

import time
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

import click

from raftsafe.cli import arguments, options, parsing
from raftsafe.cli.running import process, variables
from raftsafe.client.errors import ClientError, usage
from raftsafe.model.api import queries, routes
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.connection import Connection
    from raftsafe.client.http import Client

_COMMAND_KEY: Final = "raftsafe.command"
_SEPARATOR_HINT: Final = "put -- before your own command, as in: safe run shop/db -- ./server"


class _WithCommand(parsing.Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Take the words after `--` as they are."""
        if "--" not in args:
            try:
                return super().parse_args(ctx, args)
            except click.UsageError as error:
                raise usage(error.format_message(), _SEPARATOR_HINT) from None
        separator = args.index("--")
        ctx.meta[_COMMAND_KEY] = args[separator + 1 :]
        return super().parse_args(ctx, args[:separator])

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return [*super().collect_usage_pieces(ctx), "-- COMMAND..."]


@click.command(cls=_WithCommand)
@click.argument(
    "items", nargs=-1, required=True, metavar="NAMESPACE/NAME...", shell_complete=arguments.SECRET.shell_complete
)
@click.option(
    "-n", "--namespace", type=arguments.NAMESPACE, help="The namespace of secrets that are given without one."
)
@options.timeout_option
def run(items: Sequence[str], namespace: str | None, timeout: float) -> None:
    """Run a local program with secrets as environment variables.

    \b
      safe run shop/db -- ./server        the field url becomes URL
      safe run 'shop/db:*' -- ./server    each field keeps its name
      safe run 'shop/db:url as DATABASE_URL' -- ./server

    Fields are selected and named as in the annotation raftsafe.io/env. A variable that controls programs, such as PATH
    or LD_PRELOAD, is refused unless you name it. No value is written to a disk or passed as an argument.

    The program gets the newest version, even during a canary.

    It needs the permission of `safe get --reveal`, and is audited in the same way. The exit code is the program's, or
    127 if that is not found, or 126 if it cannot be started.
    """
    command = click.get_current_context().meta.get(_COMMAND_KEY)
    if not command or not command[0]:
        raise usage("there is no command after --", _SEPARATOR_HINT)
    selection = variables.select(items, namespace)
    with options.client(timeout) as client:
        _note_cluster(client.connection)
        secrets = {name: _reveal_selected(client, name, selection) for name in selection.secrets}
    process.become(command, variables.assign(selection, secrets))


def _note_cluster(connection: Connection) -> None:
    """The same command takes test values while `safe dev` runs, and the kubeconfig's cluster once that has stopped."""
    if connection.tunnel is not None:
        output.note(f"note: the values come from the cluster of context {connection.tunnel.user.context}")


def _reveal_selected(client: Client, name: str, selection: variables.Selection) -> dict[str, bytes]:
    try:
        return _reveal(client, name, selection.fields_of(name))
    except ClientError as error:
        if error.code == "not_found":
            # The store's error is about a field's name, which a user who wrote `SECRET as NAME` has never typed.
            stored = client.get(routes.GET_SECRET, name).data
            variables.check_default_field(selection, name, [field.name for field in stored.fields])
        raise


def _reveal(client: Client, name: str, fields: Sequence[str]) -> dict[str, bytes]:
    """Read these fields, or else all. No other leaves the store, or appears in the audit log."""
    first_field = fields[0] if fields else None
    first = client.get(routes.VALUE, name, queries.ValueQuery(field=first_field)).data
    values = dict(first.fields)
    for field in fields[1:]:
        # A write in between must not pair one version's user with another's password.
        query = queries.ValueQuery(field=field, version=first.version)
        values |= client.get(routes.VALUE, name, query).data.fields
    if first.waits_for_applier:
        output.note(f"note: version {first.version} of {name} waits for the applier, so its login may not work yet")
    for caveat in _caveats(client, name, first.version):
        output.note(f"note: version {first.version} of {name} {caveat}")
    return values


def _caveats(client: Client, name: str, version: int) -> Iterator[str]:
    """Yield the reasons why pods may have another value than this version's."""
    try:
        secret = client.get(routes.GET_SECRET, name).data
    except ClientError as error:  # the value has arrived, so the program can start
        yield f"may be on trial or outside its validity window, which could not be checked ({error.code})"
        return
    if secret.version != version:
        yield "has just been replaced"
        return
    if secret.canary and secret.canary.state == "running":
        yield "is on trial in a canary, and may be undone"
    now_ms = int(time.time() * 1000)
    if secret.has_expired(now_ms):
        yield f"expired at {output.when(secret.end_ms)}, so pods do not get it"
    elif secret.starts_after(now_ms):
        yield f"is not valid before {output.when(secret.start_ms)}, so pods do not get it yet"
