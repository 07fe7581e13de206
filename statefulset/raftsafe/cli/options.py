"""Defines the options that several commands share, and creates the client for the selected store."""

import os
import sys
from collections.abc import Callable
from typing import Any, Literal

import click

from raftsafe.cli import arguments, global_options, printing
from raftsafe.client import discovery
from raftsafe.client.connection import ClusterOptions
from raftsafe.client.errors import REFUSED, ClientError, usage
from raftsafe.sidecar.settings import duration
from raftsafe.terminal import output
lazy from raftsafe.client.http import Client

json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON, errors too (on standard error).")


class Seconds(click.FloatRange):
    """Converts a number of seconds, or a duration such as 1m30s, to seconds within a range."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        nanoseconds = duration.nanoseconds(value) if isinstance(value, str) else None
        return super().convert(value if nanoseconds is None else nanoseconds / duration.SECOND, param, ctx)


def custom_timeout_option[Function: Callable[..., Any]](
    help_text: str, default: float = 60.0, maximum: float = 86_400
) -> Callable[[Function], Function]:
    return click.option(
        "--timeout",
        type=Seconds(min=0.1, max=maximum),
        default=default,
        show_default=True,
        metavar="SECONDS",
        help=help_text,
    )


timeout_option = custom_timeout_option(
    "Keep trying for this long before giving up with exit code 3. Reads stop at once if no node is reachable.",
    default=10.0,
    maximum=600,
)
local_option = click.option(
    "--local",
    is_flag=True,
    help="Read one node's own copy. Works without a quorum; the result may be out of date.",
)
if_version_option = click.option(
    "--if-version", type=click.IntRange(min=1), metavar="N", help="Only if the current version is N."
)
key_option = click.option(
    "--recovery-key", "key_file",
    type=arguments.PATH, metavar="PATH",
    help="File with the recovery key. Without it, the store that created the backup must decrypt it.",
)  # fmt: skip
yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation. Required without a terminal.")


def grants_option[Function: Callable[..., Any]](help_text: str) -> Callable[[Function], Function]:
    """Return the --for option, which names the workloads that get a secret."""
    return click.option(
        "--for",
        "grants",
        multiple=True,
        type=arguments.WORKLOAD,
        metavar="NAMESPACE/SERVICEACCOUNT",
        help=help_text,
    )


canary_option = click.option(
    "--canary", is_flag=True, help="Let one pod try it first in any case, and return without waiting for the verdict."
)
no_canary_option = click.option(
    "--no-canary", is_flag=True, help="Deliver it to all pods at once, even if a workload has `raftsafe.io/verify`."
)
allow_suspicious_option = click.option(
    "--allow-suspicious",
    is_flag=True,
    help="Accept a value that looks unusable, such as a placeholder, ciphertext or a certificate without its key.",
)
pause_option = click.option(
    "--pause", is_flag=True, help="With --canary: stop at one pod of each workload, until `safe rollout resume`."
)


def combine[Function: Callable[..., Any]](*decorators: Callable[[Any], Any]) -> Callable[[Function], Function]:
    """Combine several option decorators into one. --help lists the options in this order."""

    def decorate(function: Function) -> Function:
        for decorator in reversed(decorators):
            function = decorator(function)
        return function

    return decorate


def _record_namespace(ctx: click.Context, _: click.Parameter, namespace: str | None) -> None:
    """Record the command's own -n, so that a secret's name may omit its namespace."""
    ctx.meta[arguments.NAMESPACE_KEY] = namespace


# As in kubectl, -n may give the namespace of a name that has none.
_namespace_option = click.option(
    "-n",
    "--namespace",
    type=arguments.NAMESPACE,
    hidden=True,
    is_eager=True,
    expose_value=False,
    callback=_record_namespace,
)
secret_argument = combine(click.argument("name", type=arguments.SECRET, metavar="NAMESPACE/NAME"), _namespace_option)


class _SecretNames(click.Argument):
    """Skips kubectl's word for the kind, because `delete secret db -n shop` must not delete shop/secret."""

    def type_cast_value(self, ctx: click.Context, value: Any) -> Any:
        starts_with_kind = isinstance(value, tuple) and len(value) > 1 and value[0] in ("secret", "secrets")
        return super().type_cast_value(ctx, value[1:] if starts_with_kind else value)


def _secret_names(metavar: str, *, required: bool) -> Any:
    return click.argument(
        "names",
        cls=_SecretNames,
        type=arguments.SECRET,
        nargs=-1,
        required=required,
        metavar=metavar,
        callback=lambda _ctx, _param, names: tuple(dict.fromkeys(names or ())),
    )


secrets_argument = combine(_secret_names("NAMESPACE/NAME...", required=True), _namespace_option)
optional_secrets_argument = combine(_secret_names("[NAMESPACE/NAME...]", required=False), _namespace_option)
json_and_timeout = combine(json_option, timeout_option)
name_json_and_timeout = combine(printing.name_option, json_and_timeout)


def consistency(local: bool) -> Literal["linearizable", "local"]:
    """Return the read consistency to request, with or without --local."""
    return "local" if local else "linearizable"


def confirm(question: str, danger: str, outcome: str) -> None:
    """Ask the user to confirm an action for which --yes was not given. Raises ClientError unless they do.

    If there is no terminal, the error states the `danger`, such as "purging cannot be undone". If the user declines, it
    states the `outcome`, such as "nothing was sent".
    """
    if sys.stdin is None or not sys.stdin.isatty():
        raise usage(f"{danger} and there is no terminal to confirm it", "use --yes to confirm")
    if not click.confirm(question, err=True):
        raise ClientError(f"not confirmed; {outcome}", code="stopped", exit_code=REFUSED)


def cluster() -> ClusterOptions:
    """Return the options before the command, which select the store, and record that the command has used them.

    Otherwise a note would say that they were ignored.
    """
    global_options.mark_handled(*global_options.OPTIONS)
    context = click.get_current_context(silent=True)
    selected = context.find_root().obj if context is not None else None
    return selected if isinstance(selected, ClusterOptions) else ClusterOptions()


class Changes:
    """Records whether the store acknowledged a change. If so, the command succeeds even if its output is lost."""

    acknowledged = False

    @classmethod
    def record(cls) -> None:
        cls.acknowledged = True


def client(timeout: float) -> Client:
    """Return a client for the store that the options, the environment or a kubeconfig select.

    Raises ClientError for wrong settings, and if the cluster refuses the user or is unavailable.
    """
    connection = discovery.find(os.environ, os.getuid(), cluster=cluster())
    if connection.notice:
        output.note(connection.notice)

    return Client(connection, timeout, on_change=Changes.record)
