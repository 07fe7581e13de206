"""`safe put` and `safe patch`: write one secret, or some of its fields.

A rotation with *overlap* also delivers the next and the previous value, as the fields FIELD.next and FIELD.previous. A
*pattern* describes the random values of a generated field. `change` is the attributes that the options set or clear,
such as the validity window and the rotation settings.
"""

from __future__ import annotations

import functools
import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from node.model import requests, routes, shell
from node.model.answers import History, Secret
from node.model.answers_changes import Written
from node.model.attributes import NONE, Attributes
from sidecar.wire import names
from statefulset import output
from statefulset.cli import (
    answers,
    arguments,
    cluster_notes,
    effects,
    emptied_fields,
    options,
    parsing,
    removal_notes,
    rotation_warnings,
    takeover_warnings,
    write_warnings,
)
from statefulset.cli.input import times
from statefulset.cli.input.fields import (
    NAMING_OPTIONS,
    VALUE_SECTIONS,
    FieldValues,
    Sources,
    describe_sizes,
    source_options,
)
from statefulset.client import appliers, attributes, pattern_level
from statefulset.client.errors import REFUSED, ClientError, usage

if TYPE_CHECKING:
    from node.model.answers_consumers import Consumers
    from statefulset.client.http import Client

MAX_NAMES_SHOWN = 5
"""The number of workloads that one message names."""


def _read_if_visible(client: Client, name: str) -> Secret | None:
    """Return the stored secret; None if it does not exist, or if the user may write but not read. Raises
    ClientError.
    """
    try:
        return answers.read_before_change(client, name)
    except ClientError as error:
        if error.code not in ("forbidden", "not_found"):
            raise
    return None


def _require_grants_kept(client: Client, name: str, grants: Sequence[str]) -> None:
    """Raise ClientError if replacing the secret's grants with these would revoke it from a workload.

    A user who adds one workload with --for and forgets the others would otherwise remove the secret from their pods.
    Only `safe revoke` removes grants.
    """
    stored = _read_if_visible(client, name)
    current_grants = stored.grants if stored is not None and not stored.deleted else ()
    lost = [old for old in current_grants if not any(answers.grant_matches(new, old) for new in grants)]
    if lost:
        hint = "nothing was sent; list them with --for too, or omit --for and use `safe grant` or `safe revoke`"
        raise usage(f"{name} would be revoked from {output.few(lost, MAX_NAMES_SHOWN)}", hint)


def _require_canary_for_pause(*, canary: bool, pause: bool) -> None:
    if pause and not canary:
        raise usage("only a canary can be paused", "add --canary; nothing was sent")


def _require_plain_field(name: str, fields: Sequence[str]) -> None:
    """Raise ClientError unless the stored `fields` include `value`, which a patch without a field name writes.

    Otherwise the new value would be added beside the one that it was meant to replace.
    """
    if names.PLAIN_FIELD not in fields:
        raise usage(f"{name} has the fields {', '.join(fields)}", "select one with --field; nothing was sent")


def _require_field_name(stored: Secret | None, sources: dict[str, Any]) -> None:
    """Raise ClientError if a patch names no field, although the secret has no field `value`."""
    if stored is not None and not any(sources[option] for option in NAMING_OPTIONS):
        _require_plain_field(stored.name, [field.name for field in stored.fields])


def _history_after_put(client: Client, name: str, version: int) -> History | None:
    """Return the history after a put of this version; None if there is a newer one, or it cannot be read."""
    try:
        history = client.get(routes.HISTORY, name).data
    except ClientError:  # the put succeeded, whether or not the user may read
        return None
    return history if history.versions[0].version == version else None


def _note_canary(
    client: Client, name: str, answer: Written, history: History | None, consumers: Consumers | None, *, with_plan: bool
) -> None:
    """Report how the canary of a write proceeds, or that it was skipped because the secret was new or deleted.

    Nodes before 0.3.0 do not report `untried`, so that is also inferred from the version and the history.
    """
    if answer.nothing_to_try:
        output.note(f"note: no canary: the value of {name} is the same as before, so there is nothing to try")
    elif answer.untried or answer.version == 1 or (history is not None and history.canary is None):
        answers.note_canary_skipped(name)
    else:
        from statefulset.cli import canary_notes  # slow to import, and only a canary needs it

        canary_notes.note_put(client, name, with_plan=with_plan, consumers=consumers)


def _note_new_fields(name: str, stored_fields: Sequence[str], written: Sequence[str]) -> None:
    """Report the fields that a patch added. If a name was mistyped, the intended field still has its old value."""
    new = [field for field in written if field not in stored_fields]
    if not new:
        return
    remove_options = " ".join(f"--remove {field}" for field in new)
    what = "is a new field; if it is" if len(new) == 1 else "are new fields; if they are"
    output.note(f"note: {', '.join(new)} {what} mistyped: safe patch {name} {remove_options}")


def _warn_about_layout_change(stored: Secret, body: requests.Patch) -> None:
    """Warn if the patch turns the secret's file in pods into a directory, or the reverse.

    A secret whose only field is `value` is a file, and any other is a directory.
    """
    before, attributes_after = {field.name for field in stored.fields}, body.over(stored.over(NONE))
    # `reserved` and `companions` are the .next and .previous fields. They exist afterwards only if there is overlap.
    after = {*(before - stored.reserved), *body.fields, *attributes_after.patterns, *attributes_after.companions}
    after -= {field for field, value in body.fields.items() if value is None}
    name, plain = stored.name, {names.PLAIN_FIELD}
    if before == plain and after > plain:
        output.note(f"warning: workloads had {name} as one file, and now have a directory with a file for each field")
    elif before != plain and after == plain:
        output.note(f"warning: workloads had {name} as a directory, and now have one file")


def _warn_about_applier(client: Client, name: str, change: Attributes, answer: Written) -> None:
    """Warn about whatever keeps the applier from working, after a write that sets one or waits for one."""
    if change.applier is None:
        output.note(f"note: without an applier, old logins from {name} stay valid, and nothing makes new ones work")
    may_matter = change.applier or change.expires_ms or change.generate or change.rotate_every
    if not may_matter and not (answer.in_progress and answer.in_progress.applier):
        return
    try:
        secret = _read_if_visible(client, name)
    except ClientError:  # the change has succeeded
        return
    if secret is None or not secret.applier:
        return
    if secret.expires_ms:
        output.note(f"warning: when {name} expires, its login stays valid in the system that {secret.applier} updates")
    if not answers.is_granted(secret.grants, secret.applier):
        remedy = f"correct its name, or run: safe grant {name} {secret.applier}"
        output.note(f"warning: the applier is not granted {name}, so changes wait; {remedy}")
    if not secret.overlap and not secret.rotate_every:  # with a schedule, rotation_warnings reports it
        output.note(f"warning: {name}: {appliers.WITHOUT_OVERLAP}")
    rotation_warnings.warn_of_logins(client, name)


def _note_replaced_generated_fields(stored: Secret, written: Iterable[str], *, has_applier: bool) -> None:
    """Point out that writing a field that the store generates is not a rotation, and leaves its pattern in place."""
    for field in sorted(stored.patterns.keys() & written):
        overlap_note = " without overlap" if stored.overlap else ""
        if stored.overlap and has_applier:
            overlap_note = " (the old value stays accepted until the overlap ends, or until `safe rotate --now`)"
        output.note(
            f"note: {field} was replaced{overlap_note}, and the store still generates it as {stored.patterns[field]}; "
            "`safe rotate` rotates it, and --generate with --rotate-every changes the pattern"
        )


@click.command("put", cls=parsing.ValueCommand, sections=VALUE_SECTIONS)
@options.secret_argument
@source_options
@options.grants_option("Grant it to this workload. Repeatable: list every workload. Default: the grants are unchanged.")
@click.option(
    "--if-version",
    type=click.IntRange(min=0),
    metavar="N",
    help="Only if the current version is N; 0: only if it does not exist yet.",
)
@times.attribute_options
@click.option("--keep-window", is_flag=True, help="Keep the bounds of the validity window that are not given.")
@options.canary_option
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
    **sources: Any,
) -> None:
    """Create a secret, or replace all its fields with a new version.

    At a terminal, it prompts twice for the value without showing it. Otherwise the value is standard input, byte for
    byte (a trailing newline is kept), or comes from files or a pattern. It is never an argument. Avoid `echo VALUE |
    safe put` too: the shell keeps that line in its history.

    \b
      safe put payments/db --for payments/api            prompts
      safe put payments/db < password.txt
      safe put payments/db --generate                    32 random letters and digits
      safe put web/cookie --generate key=bytes:32 --rotate-every 30d --overlap 1h
      safe put web/tls --from-file tls.crt=c.pem --from-file tls.key=k.pem --for web/nginx --expires 90d
      safe put web/env --from-env-file .env              one field for each line

    Without --not-before and --expires the new version is always valid; --keep-window keeps the previous validity
    window. An empty value is refused without --allow-empty, because it usually comes from a command that failed.
    Connected pods that are granted the secret get it moments after this command returns, unless it waits for a canary,
    an applier or --not-before. To wait for them, run `safe rollout status NAME --wait`.
    """
    _require_canary_for_pause(canary=canary, pause=pause)
    # Create the client before the prompt, so that nobody types a value and then learns that a setting is missing.
    client = click.get_current_context().with_resource(options.client(timeout))
    if grants:
        _require_grants_kept(client, name, grants)
    stored = _read_for_warnings(client, name, sources, canary=canary, if_version=if_version)
    values, listing = _read_values(
        client, stored, sources, in_store=attributes.rotates(change), canary=canary, is_patch=False
    )
    body = requests.Put(
        fields=values.data,
        grants=tuple(dict.fromkeys(grants)) or None,
        if_version=if_version,
        keep_window=keep_window,
        canary=canary,
        pause=pause,
        **attributes.with_patterns(change, values.patterns, canary).given(),
    )
    pattern_level.check(client, name, body.patterns)
    if body.patterns and not canary:
        write_warnings.warn_of_lost_canary(
            stored or write_warnings.read_for_put(client, name, canary=False), "--canary"
        )
    takeover_warnings.check_put(client, name, change, values.given_patterns)
    answer = emptied_fields.send(client, routes.PUT_SECRET, name, body, values.blank)
    cluster_notes.warn_of_reverts(client, [name], wrote_fields=True, without_canary=() if canary else [name])
    cluster_notes.warn_of_readers(client, {name: grants})
    _note_what_put_removed(name, body, answer)
    _warn_about_applier(client, name, change, answer)
    times.note_resolved(name)
    if answer.version > 1:
        effects.warn_of_later_start(answer, change, canary=canary)
    if body.rotate_every:
        rotation_warnings.warn_with_stored(client, name, change)
        takeover_warnings.warn_of_secret_users(client, [name])
    values.show(answer, f"{effects.describe_outcome(answer)} ({values.summary})", as_json)
    history = _history_after_put(client, name, answer.version) if answer.version > 1 and not as_json else None
    if history is not None:
        removal_notes.note_put(client, answer, history.versions, canary=canary)
    if canary and not answer.undone:
        consumers = write_warnings.consumers_after(listing, body, body.grants)
        _note_canary(client, name, answer, history, consumers, with_plan=not as_json)
    if answer.version == 1 and not grants and not as_json:
        output.note(f"no workload gets it yet; next: safe grant {name} NAMESPACE/SERVICEACCOUNT")


def _note_what_put_removed(name: str, body: requests.Put, answer: Written) -> None:
    if answer.pruned:
        answers.note_pruned(name)
    if ending := effects.describe_rotation_end(answer, canary=body.canary):
        output.note(f"note: {ending} {name}; `safe patch` would have kept that")
    # With an applier, the store keeps the values in use, so the note does not apply.
    if body.overlap and answer.version > 1 and not (answer.in_progress and answer.in_progress.applier):
        output.note(f"note: put replaces generated values without overlap; to rotate them: safe rotate {name}")
    if answer.window_cleared:
        output.note(f"note: this put removed the validity window of {name}; --keep-window keeps it")


@click.command("patch", cls=parsing.ValueCommand, sections=VALUE_SECTIONS)
@options.secret_argument
@source_options
@click.option("--remove", multiple=True, metavar="FIELD", help="Remove this field. Repeatable.")
@options.if_version_option
@times.attribute_options
@options.canary_option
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
    **sources: Any,
) -> None:
    """Change or remove single fields of a secret without sending the others, or change its validity window.

    \b
      safe patch payments/db --field password --generate
      safe patch payments/db --field password --canary
      safe patch payments/db --field user < user.txt
      safe patch payments/db --remove old-password --expires never

    Values come from the same sources as for `safe put`. Concurrent changes by others are not lost. Changing only the
    validity window creates no new version. With --rotate-every or --overlap, a field of --generate keeps the value
    that it has until its first rotation.
    """
    _require_canary_for_pause(canary=canary, pause=pause)
    client = click.get_current_context().with_resource(options.client(timeout))
    # Without any option, the command reads a value from the prompt or from standard input, as `put` does.
    takes_values = any(sources.values()) or not (remove or change.given())
    # With rotation settings, the store generates the values of --generate. Otherwise this command does.
    in_store = attributes.rotates(change) and bool(sources["generate"] or sources["generate_default"])
    stored = None
    if in_store:  # the request replaces all patterns, so the others must be known
        stored = answers.read_before_change(client, name)
    elif takes_values or attributes.rotates(change):
        stored = _read_if_visible(client, name)
    values, listing = None, None
    if takes_values:
        _require_field_name(stored, sources)
        values, listing = _read_values(client, stored, sources, in_store=in_store, canary=canary, is_patch=True)
    if stored is not None and values is not None and in_store:
        kept_patterns = {field: pattern for field, pattern in stored.patterns.items() if field not in remove}
        change = attributes.with_patterns(change, kept_patterns | values.patterns, canary)
    elif stored is not None:
        _require_generated_field(name, stored, change)

    body = replace(_build_patch(values, remove, if_version, change, canary=canary), pause=pause)
    pattern_level.check(client, name, body.patterns)
    generated, blank = (values.given_patterns, values.blank) if values else ((), ())
    takeover_warnings.check_patch(stored, change, generated)
    answer = emptied_fields.send(client, routes.PATCH_SECRET, name, body, blank)
    untried = [name] if body.fields and not canary else []
    cluster_notes.warn_of_reverts(client, [name], wrote_fields=bool(body.fields), without_canary=untried)

    text = f"{effects.describe_outcome(answer)} ({_describe_patch(values, remove, change)})"
    _warn_about_applier(client, name, change, answer)
    _note_patched_attributes(client, name, change)
    effects.warn_of_later_start(answer, change, canary=canary)
    if stored is not None:
        _note_patched_fields(name, stored, body)
    if values is not None:
        _note_generated_once(name, stored, body, values)
        values.show(answer, text, as_json)
    else:
        effects.warn(answer)
        answers.show(answer, as_json, text)
    removal_notes.note_patch(client, answer, remove, canary=canary)
    _note_patch_on_trial(client, body, answer, write_warnings.consumers_after(listing, body), with_plan=not as_json)


def _note_patch_on_trial(
    client: Client, body: requests.Patch, answer: Written, consumers: Consumers | None, *, with_plan: bool
) -> None:
    """Warn as a put does, if the patched fields are now on trial."""
    has_joined = answer.in_progress and answer.in_progress.canary == "joined"
    if body.fields and (body.canary or has_joined) and not answer.undone:
        _note_canary(client, answer.name, answer, None, consumers, with_plan=with_plan and not has_joined)


def _read_for_warnings(
    client: Client, name: str, sources: dict[str, Any], *, canary: bool, if_version: int | None
) -> Secret | None:
    """Return the secret that a put replaces, or None. A plain value has no field name to mistype, and needs none."""
    if not (canary or any(sources[option] for option in NAMING_OPTIONS)):
        return None
    return write_warnings.read_for_put(client, name, canary=canary, if_version=if_version)


def _read_values(
    client: Client, stored: Secret | None, sources: dict[str, Any], *, in_store: bool, canary: bool, is_patch: bool
) -> tuple[FieldValues, write_warnings.Listing | None]:
    """Read the values from the source options, and warn of fields that no pod reads. `stored` is None if unknown.

    With `in_store`, the store generates the fields of --generate, so no value is generated for them here.
    """
    warn = functools.partial(write_warnings.warn_of_fields, client, stored, canary=canary, is_patch=is_patch)
    # If --field names them all, the warning comes before the prompt, where the user can still stop.
    is_named = [option for option in NAMING_OPTIONS if sources[option]] == ["fields"]
    listing = warn(dict.fromkeys(filter(names.is_field, sources["fields"]))) if is_named else None
    values = FieldValues(Sources(**sources), in_store=in_store)
    return values, listing if is_named else warn(values.sizes)


def _require_generated_field(name: str, stored: Secret, change: Attributes) -> None:
    """Raise ClientError if the patch sets a rotation for a secret in which the store generates no field."""
    if not stored.patterns and (change.overlap or change.rotate_every):
        hint = "add --generate FIELD=PATTERN; an existing field keeps its value until its first rotation"
        raise ClientError(f"{name} has no generated field to rotate", code="invalid", exit_code=REFUSED, hint=hint)


def _build_patch(
    values: FieldValues | None, remove: Sequence[str], if_version: int | None, change: Attributes, *, canary: bool
) -> requests.Patch:
    """Build the request, in which a field with the value None is removed. Raises ClientError for a bad --remove."""
    written = {} if values is None else values.data
    if not all(map(names.is_field, remove)):
        raise usage("--remove does not name a field", arguments.FIELD_NAME_RULE)
    if set(remove) & set(written):
        raise usage("a field is both set and removed", "choose one of the two")
    fields: dict[str, bytes | None] = {**written, **dict.fromkeys(remove)}
    return requests.Patch(fields=fields, if_version=if_version, canary=canary, **change.given())


def _describe_patch(values: FieldValues | None, remove: Sequence[str], change: Attributes) -> str:
    """Summarize a patch: the sizes of the written fields, the removed fields and the changed attributes."""
    parts = []
    if values is not None and values.data:
        parts.append(describe_sizes(values.data))
    if remove:
        parts.append(f"without {', '.join(remove)}")
    return "; ".join([*parts, *attributes.changes(change)])


def _note_patched_attributes(client: Client, name: str, change: Attributes) -> None:
    """Print the times that a patch set, and warn about conflicting rotation settings and an expiry in the past."""
    times.note_resolved(name)
    if any(change.given().values()):  # clearing a setting causes no conflict
        rotation_warnings.warn_with_stored(client, name, change)
    if change.rotate_every or change.applier:
        takeover_warnings.warn_of_secret_users(client, [name])
    if change.has_expired(int(time.time() * 1000)):  # the node refuses this in a put
        output.note(f"warning: {name} is now expired: no workload gets it any more")


def _note_patched_fields(name: str, stored: Secret, body: requests.Patch) -> None:
    """Point out changes to fields that the user may not have intended. `stored` is the secret before the patch."""
    written = [field for field, value in body.fields.items() if value is not None]
    _note_new_fields(name, [field.name for field in stored.fields], [*written, *body.patterns])
    _warn_about_layout_change(stored, body)
    _note_replaced_generated_fields(stored, written, has_applier=bool(stored.applier or body.applier))


def _note_generated_once(name: str, stored: Secret | None, body: requests.Patch, values: FieldValues) -> None:
    """Point out the fields of --generate that the secret's rotations will keep, because the store has no pattern.

    `stored` is the secret before the patch, or None if the user may not read it.
    """
    rotating = stored.patterns if stored is not None else {}
    fields = [field for field in values.generated if field not in rotating]
    still_rotates = any(body.fields.get(field, b"") is not None for field in rotating)
    if not fields or (stored is not None and not still_rotates):
        return
    generate = " ".join(f"--generate {shell.quoted(f'{field}={values.given_patterns[field]}')}" for field in fields)
    period = "DURATION" if stored is None else stored.rotate_every or times.NEVER
    condition = ", unless the store already has a pattern for that" if stored is None else ""
    output.note(
        f"note: {', '.join(fields)} will not rotate{condition}; to change this: "
        f"safe patch {name} {generate} --rotate-every {period}"
    )
