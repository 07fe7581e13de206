"""`safe put` and `safe patch`: write one secret, or some of its fields.

`change` is the attributes that the options set or clear, such as the validity window and the rotation settings.
"""

import functools
import sys
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from raftsafe.cli import answers, arguments, effects, following, options, parsing
from raftsafe.cli.advice import write_report
from raftsafe.cli.input import times
from raftsafe.cli.input.fields import (
    NAMING_OPTIONS,
    VALUE_SECTIONS,
    FieldValues,
    Sources,
    describe_sizes,
    source_options,
)
from raftsafe.client import allowing, attributes, old_store
from raftsafe.client.errors import REFUSED, ClientError, Tolerating, usage
from raftsafe.model import kept
from raftsafe.model.api import requests, routes
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.answers_changes import Written
from raftsafe.model.attributes import Attributes
from raftsafe.model.errors import EMPTY_VALUE, UNKNOWN_KEY, Rejected
from raftsafe.model.grants import uncovered
from raftsafe.sidecar.wire import names
from raftsafe.terminal import output
lazy from raftsafe.cli.advice import canary_notes

if TYPE_CHECKING:
    from raftsafe.client.http import Client


MAX_NAMES_SHOWN = 5
"""The number of workloads that one message names."""


def _read_if_visible(client: Client, name: str) -> Secret | None:
    """Return the stored secret, if there is one and the user may see it. Raises ClientError."""
    with Tolerating("forbidden", "not_found"):
        return answers.read_before_change(client, name)
    return None


def _send_put(client: Client, name: str, sources: Sources, body: requests.Put) -> Written:
    """Send a put. A node of 0.11.0 does not know `keep_fields`, so the fields are then compared here."""
    try:
        return client.send(routes.PUT_SECRET, name, body)
    except ClientError as error:
        if not (body.keep_fields and error.subcode == UNKNOWN_KEY):
            raise
    _require_fields_kept(_read_if_visible(client, name), sources)
    return client.send(routes.PUT_SECRET, name, replace(body, keep_fields=False))


def _require_fields_kept(stored: Secret | None, sources: Sources) -> None:
    """Raise ClientError if the put would remove a field, as when it was meant to change only one."""
    if stored is None or stored.deleted:
        return
    written = {*sources.fields, *dict(sources.from_files), *dict(sources.generate)}
    if not sources.fields and (sources.file is not None or sources.generate_default or not written):
        written.add(names.PLAIN_FIELD)
    try:
        kept.check_fields(stored.name, (field.name for field in stored.fields), stored, written)
    except Rejected as error:
        raise ClientError(error.message, code=error.code, exit_code=REFUSED, hint=error.hint) from None


def _require_grants_kept(name: str, stored: Secret | None, grants: Sequence[str]) -> None:
    """Raise ClientError if replacing the secret's grants with these would revoke it from a workload.

    A user who adds one workload with --for and forgets the others would otherwise remove the secret from their pods.
    Only `safe revoke` removes grants.
    """
    current_grants = stored.grants if stored is not None and not stored.deleted else ()
    lost = uncovered(grants, current_grants)
    if lost:
        hint = "nothing was sent; list them with --for too, or omit --for and use `safe grant` or `safe revoke`"
        raise usage(f"{name} would be revoked from {output.few(lost, MAX_NAMES_SHOWN)}", hint)


def _check_canary_options(*, canary: bool, pause: bool, no_canary: bool) -> None:
    if canary and no_canary:
        raise usage("--canary and --no-canary cannot be combined", "choose one of the two; nothing was sent")
    if pause and not canary:
        raise usage("only a canary can be paused", "add --canary; nothing was sent")


def _require_field_name(stored: Secret | None, sources: dict[str, Any]) -> None:
    """Raise ClientError if a patch names no field, although the secret has no field `value`.

    Otherwise the new value would be added beside the one that it was meant to replace.
    """
    if stored is None or any(sources[option] for option in NAMING_OPTIONS):
        return
    fields = [field.name for field in stored.fields]
    if names.PLAIN_FIELD not in fields:
        raise usage(f"{stored.name} has the fields {', '.join(fields)}", "select one with --field; nothing was sent")


def _note_canary(client: Client, answer: Written, *, with_plan: bool) -> None:
    """Report the plan of the canary that --canary has asked for, or why there is none."""
    if answer.nothing_to_try:
        output.note(f"note: no canary: the value of {answer.name} is the same as before, so there is nothing to try")
    elif answer.untried:
        answers.note_canary_skipped(answer.name)
    elif not answer.undone:
        canary_notes.note_put(client, answer.name, with_plan=with_plan, version=answer.version)


@click.command("put", cls=parsing.ValueCommand, sections=VALUE_SECTIONS)
@options.secret_argument
@source_options
@options.allow_suspicious_option
@options.grants_option("Grant it to this workload. Repeatable: list every workload. Default: the grants are unchanged.")
@click.option(
    "--if-version",
    type=click.IntRange(min=0),
    metavar="N",
    help="Only if the current version is N; 0: only if it does not exist yet.",
)
@times.attribute_options
@click.option("--keep-window", is_flag=True, hidden=True)
@options.canary_option
@options.no_canary_option
@options.pause_option
@options.name_json_and_timeout
def put(
    name: str,
    grants: tuple[str, ...],
    if_version: int | None,
    change: Attributes,
    keep_window: bool,
    canary: bool,
    as_json: bool,
    timeout: float,
    pause: bool = False,
    no_canary: bool = False,
    allow_suspicious: bool = False,
    **sources: Any,
) -> None:
    """Create a secret, or replace all its fields with a new version.

    At a terminal, it prompts twice for the value without showing it. Otherwise the value is standard input, byte for
    byte (a trailing newline is kept), or comes from files or a pattern. It is never an argument. Do not type a real
    value after `echo` or `printf` either: the shell keeps that line in its history.

    \b
      safe put payments/db --for payments/api            prompts
      safe put payments/db < password.txt
      safe put payments/db --generate                    32 random letters and digits
      safe put web/cookie --generate key=bytes:32 --rotate-every 30d --overlap 1h
      safe put web/tls --from-file tls.crt=c.pem --from-file tls.key=k.pem --for web/nginx --expires 90d
      safe put web/env --from-env-file .env              one field for each line

    It removes a field only if a .env file, a JSON file or a directory gives the whole secret. To change or remove one
    field, use `safe patch`. Grants, rotation and the validity window stay as they are, unless an option changes them.
    An empty value is refused without --allow-empty, because it usually comes from a command that failed.

    If a workload has `raftsafe.io/verify`, one pod tries the value first. The command then follows that canary, and
    exits with 0 if the value has passed, with 1 if it was undone, and with 3 if it is still waiting or nothing has
    tested it. --timeout does not limit that, and Ctrl-C leaves the canary running.

    Otherwise, connected pods that are granted the secret get it moments after this command returns, unless it waits
    for an applier or --not-before. To wait for them, run `safe rollout status NAME --wait`.
    """
    _check_canary_options(canary=canary, pause=pause, no_canary=no_canary)
    # Create the client before the prompt, so that nobody types a value and then learns that a setting is missing.
    client = click.get_current_context().with_resource(options.client(timeout))
    read_once = functools.cache(functools.partial(_read_if_visible, client, name))
    if grants:
        _require_grants_kept(name, read_once(), grants)
    given = Sources(**sources)
    is_whole = bool(given.from_envs or given.from_jsons or given.from_dirs)
    if not is_whole and sys.stdin and sys.stdin.isatty():  # refuse before the prompt, where the user can still stop
        _require_fields_kept(read_once(), given)
    values = FieldValues(given, in_store=attributes.rotates(change))
    body = requests.Put(
        fields=values.data,
        grants=tuple(dict.fromkeys(grants)) or None,
        if_version=if_version,
        keep_window=keep_window,
        keep_fields=not is_whole,
        canary=canary,
        pause=pause,
        no_canary=no_canary,
        blank_fields=values.blank,
        allow_suspicious=allow_suspicious,
        **attributes.with_patterns(change, values.patterns, canary).given(),
    )
    old_store.refuse_for_patterns(client, body.patterns.values())
    answer = allowing.send(functools.partial(_send_put, client, name, given), body, _allowed(sources))
    write_report.after(client, body, answer, values.given_patterns)
    with following.then_follow(client, [answer]):
        values.show(answer, f"{effects.describe_outcome(answer)} ({values.summary})", as_json)
        if canary:
            _note_canary(client, answer, with_plan=not as_json)


@click.command("patch", cls=parsing.ValueCommand, sections=VALUE_SECTIONS)
@options.secret_argument
@source_options
@options.allow_suspicious_option
@click.option("--remove", multiple=True, metavar="FIELD", help="Remove this field. Repeatable.")
@options.if_version_option
@times.attribute_options
@options.canary_option
@options.no_canary_option
@options.pause_option
@options.name_json_and_timeout
def patch(
    name: str,
    remove: tuple[str, ...],
    if_version: int | None,
    change: Attributes,
    as_json: bool,
    timeout: float,
    canary: bool = False,
    pause: bool = False,
    no_canary: bool = False,
    allow_suspicious: bool = False,
    **sources: Any,
) -> None:
    """Change or remove single fields of a secret without sending the others, or change its validity window.

    \b
      safe patch orders/db --field password --generate
      safe patch orders/db --field user < user.txt
      safe patch orders/db --remove old-password --expires never

    Values come from the same sources as for `safe put`. Concurrent changes by others are not lost. Changing only the
    validity window creates no new version. With --rotate-every or --overlap, a field of --generate keeps the value
    that it has until its first rotation. It follows its canary as `safe put` does. While a canary tries another
    write, no field can be patched.
    """
    _check_canary_options(canary=canary, pause=pause, no_canary=no_canary)
    client = click.get_current_context().with_resource(options.client(timeout))
    takes_values = _takes_values(sources, remove, change)
    in_store = _generates_in_store(sources, change)
    # These patches are checked against the stored fields.
    is_checked = takes_values or bool(remove) or attributes.rotates(change)
    stored = _read_for_patch(client, name, in_store=in_store, is_checked=is_checked)
    values = None
    if takes_values:
        _require_field_name(stored, sources)
        values = FieldValues(Sources(**sources), in_store=in_store)
    if stored is not None and values is not None and in_store:
        kept_patterns = {field: pattern for field, pattern in stored.patterns.items() if field not in remove}
        change = attributes.with_patterns(change, kept_patterns | values.patterns, canary)
        if not pause and _keeps_all_values(stored, values, remove):
            canary = False  # there is nothing to try before the first rotation
    elif stored is not None:
        _require_generated_field(name, stored, change)

    body = _build_patch(values, remove, if_version, change, canary=canary, pause=pause)
    body = replace(
        body, no_canary=no_canary, blank_fields=values.blank if values else (), allow_suspicious=allow_suspicious
    )
    old_store.refuse_for_patterns(client, body.patterns.values())
    answer = allowing.send(lambda patch: client.send(routes.PATCH_SECRET, name, patch), body, _allowed(sources))
    write_report.after(client, body, answer, values.given_patterns if values else {})
    text = f"{effects.describe_outcome(answer)} ({_describe_patch(values, remove, change)})"
    with following.then_follow(client, [answer]):
        if values is not None:
            values.show(answer, text, as_json)
        else:
            answers.show(answer, as_json, text)
        if canary and body.fields:
            _note_canary(client, answer, with_plan=not as_json)


def _allowed(sources: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the subcodes of the refusals that the user has waived."""
    return (EMPTY_VALUE,) if sources["allow_empty"] else ()


def _takes_values(sources: Mapping[str, Any], remove: Sequence[str], change: Attributes) -> bool:
    """Without any option, a patch reads a value from the prompt or from standard input, as `put` does."""
    return any(sources.values()) or not (remove or change.given())


def _generates_in_store(sources: Mapping[str, Any], change: Attributes) -> bool:
    """With rotation settings, the store generates the values of --generate. Otherwise this command does."""
    return attributes.rotates(change) and bool(sources["generate"] or sources["generate_default"])


def _keeps_all_values(stored: Secret, values: FieldValues, remove: Sequence[str]) -> bool:
    """Return whether a patch only gives patterns to fields that exist."""
    existing = {field.name for field in stored.fields}
    return not values.data and not remove and existing.issuperset(values.patterns)


def _read_for_patch(client: Client, name: str, *, in_store: bool, is_checked: bool) -> Secret | None:
    """Return the secret, or None if unknown. Raises ClientError."""
    if in_store:  # the request replaces all patterns, so the others must be known
        return answers.read_before_change(client, name)
    return _read_if_visible(client, name) if is_checked else None


def _require_generated_field(name: str, stored: Secret, change: Attributes) -> None:
    """Raise ClientError if the patch sets a rotation for a secret in which the store generates no field."""
    if not stored.patterns and (change.overlap or change.rotate_every):
        hint = "add --generate FIELD=PATTERN; an existing field keeps its value until its first rotation"
        raise ClientError(f"{name} has no generated field to rotate", code="invalid", exit_code=REFUSED, hint=hint)


def _build_patch(
    values: FieldValues | None,
    remove: Sequence[str],
    if_version: int | None,
    change: Attributes,
    *,
    canary: bool,
    pause: bool,
) -> requests.Patch:
    """Build the request, in which a field with the value None is removed. Raises ClientError for a bad --remove."""
    written = {} if values is None else values.data
    if not all(map(names.is_field, remove)):
        raise usage("--remove does not name a field", arguments.FIELD_NAME_RULE)
    if set(remove) & set(written):
        raise usage("a field is both set and removed", "choose one of the two")
    fields: dict[str, bytes | None] = {**written, **dict.fromkeys(remove)}
    return requests.Patch(fields=fields, if_version=if_version, canary=canary, pause=pause, **change.given())


def _describe_patch(values: FieldValues | None, remove: Sequence[str], change: Attributes) -> str:
    """Summarize a patch: the sizes of the written fields, the removed fields and the changed attributes."""
    parts = []
    if values is not None and values.data:
        parts.append(describe_sizes(values.data))
    if remove:
        parts.append(f"without {', '.join(remove)}")
    return "; ".join([*parts, *attributes.changes(change)])
