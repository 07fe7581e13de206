"""`safe get` and `safe list`.

A value that `get --reveal` receives goes only to standard output, and to a terminal only with --to-terminal.
"""

import sys
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from raftsafe.cli import answers, arguments, options, parsing, printing
from raftsafe.client import attributes
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import ClientError, usage
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Secret
from raftsafe.model.grants import cover, matching
from raftsafe.terminal import hints, output
lazy from raftsafe.cli.input import kubernetes
lazy from raftsafe.cli.usage import unused as unused_secrets
lazy from raftsafe.client import appliers, canaries, expiries, rotations

if TYPE_CHECKING:
    from raftsafe.client.http import Client

PAGE_SIZE = 500
"""The number of secrets in one request of `safe list`: about 200 KiB of JSON, too little to keep a node busy."""


def describe(record: Secret) -> str:
    """Format a secret's metadata for `safe get`."""
    items = [
        ("name", record.name),
        ("version", str(record.version)),
        ("fields", answers.describe_fields(record) or "-"),
        ("granted to", ", ".join(record.grants) or hints.for_selected_store("nobody yet (safe grant)")),
        ("created", output.when(record.created_ms)),
        ("updated", output.when(record.updated_ms)),
        *([("valid", "deleted")] if record.deleted else attributes.describe(record)),
        ("new values", canaries.describe_policy(record)),
        *expiries.describe_certificates(record, time.time() * 1000),
        *rotations.describe_rotation(record, time.time() * 1000),
    ]
    if waiting := appliers.describe_wait(record):
        items.append(("waiting", waiting))
    canary = record.canary
    if canary and canary.state == "running" and record.applying and record.applying.released < canary.before:
        items.append(("canary", f"the canary of version {canary.version} waits for the applier"))
    elif record.canary:
        items.append(("canary", canaries.describe_canary(record.canary)))
    # If the only version is that of a canary, there is no earlier value to restore, so an undelete is not suggested.
    if record.deleted and record.canary and record.canary.version == record.version and not record.canary.before:
        items.append(("next", "put a correct value"))
    elif record.deleted:
        items.append(("next", hints.for_selected_store(f"safe undelete {record.name} restores it")))
    return output.pairs(items)


@parsing.command()
@options.secret_argument
@click.option("--reveal", is_flag=True, help="Print the value. Requires a separate permission, and is audited.")
@click.option("--field", metavar="FIELD", help="With --reveal: this field. Needed if there are several.")
@click.option("--version", type=click.IntRange(min=1), metavar="N", help="With --reveal: an older version.")
@click.option("--to-terminal", is_flag=True, help="With --reveal: allow writing to a terminal.")
@click.option("--ignore-not-found", is_flag=True, help="Print nothing and succeed if the secret does not exist.")
@options.local_option
@printing.headers_option
@printing.output_option("name: print only NAMESPACE/NAME. secret: with --reveal, print a Kubernetes Secret.", "secret")
@options.json_and_timeout
def get(
    name: str,
    reveal: bool,
    field: str | None,
    version: int | None,
    to_terminal: bool,
    ignore_not_found: bool,
    local: bool,
    as_json: bool,
    timeout: float,
) -> None:
    """Show the version, fields and grants of a secret.

    \b
      safe get payments/db
      safe get payments/db --reveal --field password | xclip
      safe get payments/db --reveal -o secret | kubectl create -f -

    --reveal writes the value, byte for byte and without a newline; with --json it writes all fields in base64. It needs
    permission to get safesecrets/value, and the audit log records who read which version. Writing to a terminal also
    needs --to-terminal.
    """
    if reveal:
        if ignore_not_found or printing.only_names():
            raise usage("--reveal cannot be combined with -o name or --ignore-not-found", "omit one of them")
        _reveal(name, field, version, to_terminal, local, as_json, timeout)
        return
    if printing.output_format() == "secret":
        raise usage("-o secret needs --reveal", "the manifest contains the values")
    if field is not None or version is not None or to_terminal:
        raise usage("--field, --version and --to-terminal need --reveal", "or omit them to see its metadata")
    with options.client(timeout) as client:
        try:
            answer = client.get(routes.GET_SECRET, name, queries.GetQuery(consistency=options.consistency(local)))
        except ClientError as error:
            if ignore_not_found and error.code == "not_found":
                return
            raise
    if printing.only_rows() and not as_json:
        _print_table([answer.data])
    else:
        answers.show(answer.data, as_json, describe(answer.data))
    answers.note_stale(answer.stale)


def _reveal(
    name: str,
    field: str | None,
    version: int | None,
    to_terminal: bool,
    local: bool,
    as_json: bool,
    timeout: float,
) -> None:
    """Write the exact value of one field to standard output, or all fields as JSON or as a Secret. Raises
    ClientError.
    """
    is_terminal = sys.stdout is not None and sys.stdout.isatty()
    if is_terminal and not to_terminal:
        raise usage(
            "standard output is a terminal, which may display and record the value",
            "redirect it (| xclip, > /dev/shm/file), or use --to-terminal",
        )
    query = queries.ValueQuery(version=version, field=field, consistency=options.consistency(local))
    with options.client(timeout) as client:
        answer = client.get(routes.VALUE, name, query)
    fields = answer.data.fields
    answers.note_stale(answer.stale, "value")
    if answer.data.waits_for_applier:
        output.note(f"note: this version waits for the applier; `safe get {name}` shows the one that applications have")
    if as_json:
        output.say_json(to_json(answer.data) | {"encoding": "base64"})
        return
    if printing.output_format() == "secret":
        output.say_json(kubernetes.manifest(name, fields))
        return
    if len(fields) != 1:
        raise usage(f"{name} has several fields: {', '.join(sorted(fields))}", "select one with --field, or use --json")
    value = next(iter(fields.values()))
    if is_terminal:
        output.say(value.decode("utf-8", "replace"))
    else:
        output.say_bytes(value)


@parsing.command("list", extra_argument_hint="; for one namespace, use -n NAMESPACE")
@click.option("-n", "--namespace", type=arguments.NAMESPACE, help="Only the secrets of this namespace.")
@click.option("--prefix", metavar="TEXT", help="Only names (the part after the slash) with this prefix.")
@click.option(
    "--for",
    "workload",
    type=arguments.WORKLOAD,
    metavar="NAMESPACE/SERVICEACCOUNT",
    help="Only what this workload gets.",
)
@click.option("--unused", is_flag=True, help="Only secrets that no pod holds and no workload asks for.")
@click.option("--limit", type=click.IntRange(min=1), metavar="N", help="At most N secrets. Default: all.")
@click.option("--after", type=arguments.SECRET, metavar="NAMESPACE/NAME", help="Only names after this one.")
@options.local_option
@printing.headers_option
@options.name_json_and_timeout
def list_(
    namespace: str | None,
    prefix: str | None,
    workload: str | None,
    limit: int | None,
    after: str | None,
    local: bool,
    as_json: bool,
    timeout: float,
    unused: bool = False,
) -> None:
    """List secrets with version, age and grants, sorted by name. Values are never shown.

    For --unused, a CronJob or a workload with no replicas counts as a use. If a secret may have a user that you cannot
    see, it is not listed, and a note says why (`unknown` in --json). Custom kinds that you may not list are only named
    in a note (`unchecked_kinds`).

    An unused secret may still be needed: by a person or a pipeline that reads it with `safe`, by a manifest that is not
    applied now, such as a Helm hook, or by pods that a program creates on demand. So remove it with `safe delete`,
    which can be undone, rather than with `safe purge`.
    """
    if unused and local:
        raise usage("--unused cannot be combined with --local", "an outdated copy may lack the grant to a workload")
    max_count = None if limit is None or unused else limit + 1  # one more shows whether there are more
    query = queries.ListQuery(
        namespace=namespace or "",
        prefix=prefix or "",
        after=after or "",
        limit=PAGE_SIZE if max_count is None or workload else min(PAGE_SIZE, max_count),
        consistency=options.consistency(local),
    )
    with options.client(timeout) as client:
        secrets, stale = _list_secrets(client, query, workload, max_count)
        if unused:
            _print_unused(client, secrets, limit, as_json)
        elif namespace or prefix or workload or after:
            _print_page(secrets, limit, as_json, "no secret matches")
        else:
            _print_page(secrets, limit, as_json, "there are no secrets yet; create one with `safe put NAMESPACE/NAME`")
    answers.note_stale(stale)


def _print_unused(client: Client, secrets: Sequence[Secret], limit: int | None, as_json: bool) -> None:
    survey = unused_secrets.survey(client, secrets)
    unknown = [{"name": name, "why": why} for name, why in survey.unknown.items()]
    if_empty = "no secret is known to be unused"
    _print_page(survey.unused, limit, as_json, if_empty, unknown=unknown, unchecked_kinds=survey.unchecked_kinds)
    if not as_json:
        for line in survey.notes():
            output.note(line)


def _print_page(secrets: Sequence[Secret], limit: int | None, as_json: bool, if_empty: str, **more: object) -> None:
    """Print the first `limit` secrets. `more` adds keys to the JSON form."""
    has_more = limit is not None and len(secrets) > limit
    secrets = secrets[:limit]
    if as_json:
        last = secrets[-1].name if has_more else None
        output.say_json({"secrets": list(map(to_json, secrets)), "next": last, **more})
    elif secrets:
        _print_table(secrets)
    else:
        output.note(if_empty)
    if has_more and not as_json:
        output.note(f"there are more; next: --after {secrets[-1].name}")


def _print_table(records: Sequence[Secret]) -> None:
    """Print one row for each secret, without values."""
    rows = [
        (
            record.name,
            f"{record.version} {_version_label(record)}".rstrip(),
            output.when(record.updated_ms),
            "deleted" if record.deleted else attributes.validity(record),
            ",".join(record.grants) or "-",
        )
        for record in records
    ]
    printing.table(("NAME", "VERSION", "UPDATED", "VALID", "GRANTED TO"), rows)


def _version_label(record: Secret) -> str:
    """Return the label beside the version in the table, or "" if there is none.

    It says that the secret is deleted, that a few pods are trying the version in a canary, or which version's
    canary was rolled back (`undone`).
    """
    if record.deleted:
        return "deleted"
    canary = record.canary
    if not canary:
        return ""
    return "canary" if canary.state == "running" else f"({canary.version} undone)"


def _matches_workload(grants: Sequence[str], workload: str) -> bool:
    """Return whether the grants match the workload. If it has a `*`, whether they match any workload that it covers."""
    return cover(grants, workload) or ("*" in workload and any(workload in matching(grant) for grant in grants))


def _list_secrets(
    client: Client, query: queries.ListQuery, workload: str | None, max_count: int | None
) -> tuple[list[Secret], bool]:
    """Return up to `max_count` secrets, only those granted to `workload` if given, and whether a page may be stale."""
    secrets: list[Secret] = []
    stale = False
    for page in client.pages(query):
        secrets += [
            secret for secret in page.data.secrets if workload is None or _matches_workload(secret.grants, workload)
        ]
        stale = stale or page.stale
        if max_count is not None and len(secrets) >= max_count:
            break
    return secrets[:max_count], stale
