"""`safe quota`: what each namespace holds, and how much it may hold.

A quota limits two *resources*: the number of secrets, and bytes. `share` returns the usage and the limit of one of
them. A limit's `source` says whether it is inherited from the default, or from `safe install --quota`.
"""

import click
from msgspec import UNSET

from raftsafe.cli import answers, arguments, options, parsing, printing
from raftsafe.client import quotas
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import ClientError
from raftsafe.client.quotas import amount, counted, fullness, share
from raftsafe.model.api import requests, routes
from raftsafe.model.api.answers_cluster import Quota
from raftsafe.model.quota import DEFAULT, RESOURCES, Limit, Resource, parse_limit
from raftsafe.terminal import output

scope_options = options.combine(
    click.argument("namespace", type=arguments.NAMESPACE, required=False),
    click.option("--default", is_flag=True, help="Change the default for all namespaces instead of one namespace."),
    options.json_and_timeout,
)


def _parse_limit_option(_context: click.Context, _option: click.Parameter, text: str | None) -> Limit | None:
    try:
        return None if text is None else parse_limit(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


@click.group("quota", cls=parsing.Group)
def quota() -> None:
    """Limit how much of the store a namespace may use. There are no limits until you set them.

    \b
      safe quota list
      safe quota set --default --secrets 1000 --bytes 64Mi
      safe quota set payments --bytes 256Mi
    """


@quota.command("list", short_help="Show usage and limits.")
@click.argument("namespace", type=arguments.NAMESPACE, required=False)
@printing.headers_option
@printing.output_option("name: print only the namespaces.")
@options.json_and_timeout
def list_(namespace: str | None, as_json: bool, timeout: float) -> None:
    """Show the usage and limits of NAMESPACE, or of all namespaces, largest first.

    Deleted secrets and older versions count until they are purged.
    """
    with options.client(timeout) as client:
        try:
            listing = quotas.list_quotas(client, namespace or "")
        except ClientError as error:
            if error.code == "forbidden" and not namespace:
                error.hint = f"specify your namespace: safe quota list NAMESPACE; for all, {error.hint}"
            raise
    if as_json:
        output.say_json(to_json(listing))
        return
    rows = [_row(entry.namespace, entry) for entry in sorted(listing.namespaces, key=lambda entry: -entry.bytes.used)]
    namespaces = [row[0] for row in rows]
    rows += [] if listing.store is None else [_row("(store)", listing.store)]
    printing.table(("NAMESPACE", "SECRETS", "LIMIT", "BYTES", "LIMIT", "FULL"), rows, namespaces)
    printing.caption(f"default: {_describe_limits(listing.default)}")


@quota.command("set", short_help="Set limits.")
@click.option(
    "--secrets", metavar="NUMBER", callback=_parse_limit_option, help="Maximum number of secrets, or `unlimited`."
)
@click.option(
    "--bytes",
    "size",
    metavar="SIZE",
    callback=_parse_limit_option,
    help="Maximum size in bytes, such as 64Mi, or `unlimited`.",
)
@scope_options
def set_(
    secrets: Limit | None, size: Limit | None, namespace: str | None, default: bool, as_json: bool, timeout: float
) -> None:
    """Set the limits of NAMESPACE, or the default. A limit that you leave out is unchanged.

    A limit below the current usage removes nothing. It refuses changes that would make the namespace grow.
    """
    if secrets is None and size is None:
        raise click.UsageError("give --secrets, --bytes or both")
    change = requests.QuotaChange(
        namespace=_target_namespace(namespace, default),
        secrets=UNSET if secrets is None else secrets,
        bytes=UNSET if size is None else size,
    )
    _send_change(change, as_json, timeout)


@quota.command("unset", short_help="Remove limits.")
@scope_options
def unset(namespace: str | None, default: bool, as_json: bool, timeout: float) -> None:
    """Remove the limits of NAMESPACE, so that the default applies.

    With --default, remove the default, so that the one from `safe install --quota` applies, if there is one.
    """
    _send_change(
        requests.QuotaChange(namespace=_target_namespace(namespace, default), secrets=None, bytes=None),
        as_json,
        timeout,
    )


def _target_namespace(namespace: str | None, default: bool) -> str:
    """Return the namespace to change, or the name that stands for the default. Raises click.UsageError."""
    if default == (namespace is not None):
        raise click.UsageError("give either a namespace or --default")
    return namespace or DEFAULT


def _send_change(change: requests.QuotaChange, as_json: bool, timeout: float) -> None:
    """Send the change, print the resulting limits, and warn if the namespace already exceeds one."""
    with options.client(timeout) as client:
        updated = client.send(routes.SET_QUOTA, body=change)
    subject = "default" if updated.namespace == DEFAULT else f"namespace {updated.namespace}"
    answers.show(updated, as_json, f"{subject}: {_describe_limits(updated)}")
    for resource in RESOURCES:
        if (usage := share(updated, resource)).limit is not None and usage.used > usage.limit:
            output.note(f"warning: {updated.namespace} already holds {counted(usage.used, resource)}, and cannot grow")


def _describe_limits(entry: Quota) -> str:
    """Describe the limits of a quota, and where an inherited one comes from."""

    def describe_limit(resource: Resource) -> str:
        usage = share(entry, resource)
        inherited = usage.source == "install" or (usage.source == "default" and entry.namespace != DEFAULT)
        return counted(usage.limit, resource) + (f" ({usage.source})" if inherited else "")

    return ", ".join(map(describe_limit, RESOURCES))


def _row(name: str, entry: Quota) -> list[str]:
    """Return a table row with the usage and limit of each resource, and the percentage of the fullest one."""
    shares = {resource: share(entry, resource) for resource in RESOURCES}
    cells = [amount(count, resource) for resource, usage in shares.items() for count in (usage.used, usage.limit)]
    limited = any(usage.limit is not None for usage in shares.values())
    return [name, *cells, f"{max(map(fullness, shares.values())):.0%}" if limited else "-"]
