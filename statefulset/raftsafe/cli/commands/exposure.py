"""`safe audit exposure`: which versions a pod, service account, Kubernetes node or user had, and who had a secret."""

import contextlib
import ipaddress
import time
from pathlib import Path
from typing import Any

import click

from raftsafe.cli import arguments, options, parsing
from raftsafe.cli.exposure.logs import EXPORT_HINT
from raftsafe.cli.in_image import refuse_in_image
from raftsafe.cli.input import times
from raftsafe.client.errors import REFUSED, ClientError, reading, usage
from raftsafe.model.basic import MAX_INT
from raftsafe.sidecar.wire import names


def _parse_time_option(_: click.Context, param: click.Parameter, text: str | None) -> int | None:
    """Parse --since or --until into milliseconds since the epoch. A duration means that long ago."""
    if text is None:
        return None
    with contextlib.suppress(ValueError):
        if times.is_duration(text):
            # Parsing a duration from time 0 gives its length in milliseconds.
            return max(0, round(time.time() * 1000) - (times.parse(text, 0) or 0))
        if (time_ms := times.parse(text, 0, end=param.name == "until")) is not None:
            return time_ms
    raise times.option_error(
        text, "expected a time such as 2027-01-31 or 2027-01-31T12:00:00Z, or how long ago: 90m, 12h, 7d"
    )


def _parse_subject_option(_: click.Context, param: click.Parameter, text: str | None) -> str:
    """Validate and normalize an option that names the subject, such as --pod. Return "" if it is not given.

    An empty value would widen the query, and a malformed one would silently find nothing.
    """
    if text is None:
        return ""
    if not text:
        raise click.BadParameter(arguments.EMPTY_VALUE_MESSAGE)
    if param.name == "address":
        try:
            return str(ipaddress.ip_address(text.removeprefix("::ffff:")))
        except ValueError:
            raise click.BadParameter("expected an IP address") from None
    if param.name == "machine":
        return text.removeprefix("node/")  # as `kubectl get -o name` prints it
    is_whole_namespace = param.name == "account" and text.endswith("/*") and names.is_namespace(text[:-2])
    # Pods and service accounts are written as NAMESPACE/NAME, like secrets. A user can have any name.
    if param.name != "user" and not is_whole_namespace and not names.is_secret(text):
        raise click.BadParameter("expected NAMESPACE/NAME, for example payments/api")
    return text


@parsing.command(
    "exposure",
    short_help="Show who had which versions, and what to rotate.",
    sections={
        "Subject": ("--pod", "--service-account", "--node", "--user", "--address", "--secret", "--version"),
        "Time range": ("--since", "--until"),
    },
)
@click.argument("logs", nargs=-1, required=True, type=arguments.PATH, metavar="FILE|-...")
@click.option("--pod", callback=_parse_subject_option, metavar="NAMESPACE/NAME", help="Show what this pod had.")
@click.option(
    "--service-account", "account", callback=_parse_subject_option, metavar="NAMESPACE/NAME",
    help="Show what any token of this service account received; 'NAMESPACE/*' for all in a namespace.",
)  # fmt: skip
@click.option(
    "--node",
    "machine",
    callback=_parse_subject_option,
    metavar="NAME",
    help="Show what the pods on this Kubernetes node had.",
)
@click.option(
    "--user",
    callback=_parse_subject_option,
    metavar="NAME",
    help="Show what this user read, wrote or saved in a backup.",
)
@click.option("--address", callback=_parse_subject_option, metavar="IP", help="Show what was sent to this address.")
@click.option("--secret", callback=_parse_subject_option, metavar="NAMESPACE/NAME", help="Show who had this secret.")
@click.option("--version", type=click.IntRange(1, MAX_INT), metavar="N", help="Only this version of --secret.")
@click.option(
    "--since", callback=_parse_time_option, metavar="TIME",
    help="Start of the range: RFC 3339, a date in UTC, or how long ago, such as 12h. What was already held then is "
    "included.",
)  # fmt: skip
@click.option(
    "--until", callback=_parse_time_option, metavar="TIME", help="End of the range. A date includes that whole day."
)
@click.option(
    "--ignore-field", "ignored", multiple=True, metavar="FIELD",
    help="A field that is not secret, such as a host name, and need not change. Repeatable.",
)  # fmt: skip
@click.option("--offline", is_flag=True, help="Do not ask the store which versions are still current.")
@options.json_and_timeout
def exposure(
    logs: tuple[Path, ...], ignored: tuple[str, ...], offline: bool, as_json: bool, timeout: float, **filters: Any
) -> None:
    """Show from audit logs which versions of which secrets somebody had, and which of them must be rotated.

    \b
      safe audit exposure --node worker-3 --since 2d audit.log
      safe audit exposure --user alice@example.com logs/*.gz
      safe audit exposure --secret payments/db audit.log

    Give it the logs of all store nodes, as `kubectl logs`, a container runtime or a log collector saved them, in any
    order. Several options narrow the question. The answer lists every gap in the logs. The exit code is 0 whenever
    there is an answer.
    """
    criteria = {key: value for key, value in filters.items() if value not in (None, "")}
    if not criteria.keys() - {"since", "until", "version"}:
        raise usage("no subject was given", "give --pod, --service-account, --node, --user, --address or --secret")
    if "version" in criteria and "secret" not in criteria:
        raise usage("--version needs --secret")
    if criteria.get("since", 0) > min(criteria.get("until", MAX_INT), time.time() * 1000):
        raise usage("--since is after --until, or in the future", "a duration means that long ago")
    refuse_in_image("audit exposure")
    try:
        from raftsafe.cli.exposure import inquiry
    except ModuleNotFoundError as error:
        if "sqlite3" not in (error.name or ""):
            raise
        hint = "use a Python that was built with SQLite"
        raise usage("this command needs Python's sqlite3 module", hint) from None
    try:
        with (
            contextlib.closing(inquiry.Inquiry(inquiry.Question(**criteria))) as query,
            contextlib.ExitStack() as stack,
        ):
            with reading(EXPORT_HINT):
                query.read(logs)
            try:
                store = inquiry.StoreLookup(None if offline else stack.enter_context(options.client(timeout)))
            except ClientError as error:
                # The logs alone still give an answer, which then says why the store was not checked.
                store = inquiry.StoreLookup(None, error.message)
            query.answer(store, frozenset(ignored), as_json=as_json)
    except inquiry.ScratchError as error:
        hint = "set TMPDIR to a directory with more free space, or narrow the query"
        message = f"a temporary file cannot be written: {error}"
        raise ClientError(message, code="temporary_file", exit_code=REFUSED, hint=hint) from None
