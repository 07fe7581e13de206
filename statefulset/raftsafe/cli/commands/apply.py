"""`safe apply -f FILE`: create or update secrets as a file declares them, or preview that.

In a preview, the store's dry run gives the result for each secret. Which fields and grants differ is determined here,
with the user's permissions: only a user who may read a value can see whether it is the same.

A *batch* is the secrets of one atomic request. A *blank* field has no value in its file, as when a template variable
was not set. The store reports `untried` if it skipped a canary, and `undone` if it rolled it back at once. The result
`updated` means a new version, and `changed` means that only grants or attributes changed.
"""

import contextlib
import dataclasses
import enum
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from raftsafe.cli import answers, arguments, batches, blank_fields, effects, following, options, parsing, printing
from raftsafe.cli.advice.write_report import Report, writes_of
from raftsafe.client import attributes, old_store
from raftsafe.client.advice.write import Write, has_added_canary
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import ClientError, Tolerating
from raftsafe.model import durations
from raftsafe.model.api import routes
from raftsafe.model.api.answers_changes import AppliedSecret
from raftsafe.model.api.requests import Declared, Nothing
from raftsafe.model.attributes import NONE, RECIPE, WINDOW_KEPT, Attributes
from raftsafe.terminal import output
lazy from raftsafe.cli.advice import canary_notes
lazy from raftsafe.cli.input import apply_files

if TYPE_CHECKING:
    from raftsafe.client.http import Client

WORKLOAD_PLACEHOLDER = "NAMESPACE/SERVICEACCOUNT"
MAX_NAMES_SHOWN = 10
"""The number of secrets that one note names."""
PERHAPS_UPDATED: Final = "perhaps updated"


class FieldChange(enum.StrEnum):
    """What an apply would do to one field, in the order in which a preview lists them."""

    NEW = "new"
    CHANGED = "changed"
    GONE = "gone"
    PERHAPS_CHANGED = "perhaps changed"
    """The value has the same length as the stored one, which the user may not read."""
    SAME = "the same"


@parsing.command(
    extra_argument_hint="; for several files, use -f DIRECTORY, or -f before each"
)  # the shell expands *.yaml
@click.option(
    "-f",
    "--file",
    "paths",
    type=arguments.PATH,
    required=True,
    multiple=True,
    metavar="PATH",
    help="A file, or a directory for its *.yaml, *.yml and *.json; - is standard input. Repeatable.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Run every check and show what would change, without changing anything. --dry-run=client skips the "
    "store's checks.",
)
@click.option("--dry-run-client", is_flag=True, hidden=True)  # --dry-run=client, see habits.py
@click.option(
    "-n", "--namespace", type=arguments.NAMESPACE, help="The namespace for Kubernetes Secrets that specify none."
)
@options.name_json_and_timeout
def apply(
    paths: tuple[Path, ...], dry_run: bool, dry_run_client: bool, namespace: str | None, as_json: bool, timeout: float
) -> None:
    """Create or update the secrets that a YAML or JSON file declares.

    \b
      secrets:
        payments/db:
          fields:
            user: app                      literal text
            password: {file: db.pw}        a file, relative to this one
            key: {base64: aGVsbG8=}
            salt: {generate: 'bytes:32'}   generated once by the store; see `safe rotate`
          for: [payments/api]              exactly these workloads; default: unchanged
          expires: 2027-01-31              through that day in UTC; or a time, or never; default: unchanged
          always-canary: yes               as with `safe put --always-canary`; default: unchanged
          canary: true                     as with `safe put --canary`
          pause: true                      and with --pause
        payments/token:
          value: s3cret                    short for a single field named value

    Everything is checked before the first write. Up to 256 secrets and 2 MiB of base64 are one batch, applied entirely
    or not at all. More are sent in several batches, and only each batch is atomic: after a failure the table shows
    which secrets were applied.

    It follows the canaries of the secrets without `canary: true` as `safe put` does, and exits with the worst verdict.

    Kubernetes Secrets are accepted too:

    \b
      kubectl get secrets -n shop -o yaml | safe apply -f -

    A secret that already matches the file is not changed, and gets no new version. A value whose canary was undone is
    tried again. A file with values in it is itself a secret: keep it in memory (/dev/shm), or refer to other files
    from it.
    """
    secrets = apply_files.read_secrets(paths, namespace or "")
    secret_batches = batches.split(secrets)
    if len(secret_batches) > 1:
        output.note(
            f"note: {len(secrets)} secrets need {len(secret_batches)} batches; "
            "each batch is atomic, but the whole is not"
        )
    if dry_run or dry_run_client:
        _run_preview(secrets, timeout, ask_store=not dry_run_client, as_json=as_json)
    else:
        _run_apply(secrets, secret_batches, timeout, as_json=as_json)


def _run_preview(secrets: list[Declared], timeout: float, *, ask_store: bool, as_json: bool) -> None:
    """Show what an apply would change. With `ask_store`, the store runs its checks in a dry run too."""
    with options.client(timeout) as client:
        secrets = blank_fields.check_declared(client, secrets, preview=True, ask_store=ask_store)
        predicted = _check_with_store(client, batches.split(secrets), dry_run=True) if ask_store else None
        _show_preview(client, secrets, predicted, as_json)


def _run_apply(secrets: list[Declared], secret_batches: list[batches.Batch], timeout: float, *, as_json: bool) -> None:
    """Send the batches of these secrets, and show the result. Raises ClientError unless all were applied.

    Several batches are not atomic together, so a dry run checks all of them before the first write.
    """
    if not secret_batches:
        _show_success(secrets, batches.ApplyOutcome(), as_json)
        return
    client = click.get_current_context().with_resource(options.client(timeout))
    old_store.refuse_for_patterns(client, (each for secret in secrets for each in secret.patterns.values()))
    if any(secret.blank_fields for secret in secrets):
        secret_batches = batches.split(blank_fields.check_declared(client, secrets, preview=False, ask_store=True))
    if len(secret_batches) > 1:
        _check_with_store(client, secret_batches, dry_run=False)
    report = Report(client)
    writes = writes_of(client, secrets, is_dry_run=False)
    report.before(writes)
    outcome = batches.send(client, secret_batches)
    report.after(list(zip(writes, outcome.applied, strict=False)))  # after an error, the rest is not applied
    results = ((secret.name, secret.result, secret) for secret in outcome.applied)
    _note_canaries(client, secrets, results, is_dry_run=False)
    if not as_json:
        for secret in outcome.applied:
            effects.note(secret)
    if outcome.error is not None:
        if len(secret_batches) > 1:
            _show_partial(outcome, as_json)
        raise outcome.error
    applied = zip(writes, outcome.applied, strict=True)
    repeated = {write.name for write, answer in applied if _is_on_trial(write, answer)}
    with following.then_follow(client, outcome.applied, repeated):
        _show_success(secrets, outcome, as_json)


def _is_on_trial(write: Write, answer: AppliedSecret) -> bool:
    """A pipeline that is run again changes nothing, and must not succeed while the canary of its first run waits."""
    canary = write.stored.canary if write.stored is not None else None
    if canary is None or canary.state != "running" or canary.is_rotation or write.request.canary:
        return False
    return canary.version == answer.version


def _show_success(secrets: list[Declared], outcome: batches.ApplyOutcome, as_json: bool) -> None:
    """Show the result for each secret, and suggest a grant if a new secret has none."""
    if as_json:
        output.say_json({"index": outcome.index, "secrets": list(map(to_json, outcome.applied))})
        return
    _show_table(outcome)
    created = {secret.name for secret in outcome.applied if (secret.result, secret.version) == ("created", 1)}
    if ungranted := [secret.name for secret in secrets if secret.name in created and secret.grants is None]:
        output.note(
            "new secrets without `for` are not granted to any workload yet; "
            f"next: safe grant {ungranted[0]} {WORKLOAD_PLACEHOLDER}"
        )


def _check_with_store(
    client: Client, secret_batches: list[batches.Batch], *, dry_run: bool
) -> list[AppliedSecret] | None:
    """Run the store's checks in a dry run, and return the result that each secret would have. Raises ClientError.

    Return None if this is a preview and the user may not write.

    `dry_run` is true if the user asked for a preview, and false if this check precedes a real apply.
    """
    try:
        return batches.predict(client, secret_batches)
    except ClientError as error:
        if dry_run and error.code == "forbidden":  # a preview by a read-only user, as in a pull request
            output.note(f"warning: the real run would be refused, and the store's checks were skipped: {error.message}")
            return None
        if not dry_run:
            error.message += "; nothing was applied"
        raise


def _show_table(outcome: batches.ApplyOutcome) -> None:
    rows = [
        (secret.name, str(secret.version), "undone" if secret.undone else secret.result) for secret in outcome.applied
    ]
    rows += [(name, "-", "unknown") for name in outcome.unknown]
    rows += [(name, "-", "not applied") for name in outcome.not_applied]
    printing.table(("NAME", "VERSION", "RESULT"), rows, (secret.name for secret in outcome.applied))


def _show_partial(outcome: batches.ApplyOutcome, as_json: bool) -> None:
    """Print each secret's result after some batches failed, and add the counts to the error."""
    assert outcome.error is not None
    unknown = f", {len(outcome.unknown)} may have been" if outcome.unknown else ""
    applied = output.counted(len(outcome.applied), "secret was", "secrets were")
    outcome.error.message += (
        f"; {applied} applied{unknown}, {output.counted(len(outcome.not_applied), 'was', 'were')} not"
    )
    retry_hint = "the same command applies the rest and leaves the others unchanged"
    outcome.error.hint = (
        f"{outcome.error.hint}; then {retry_hint}" if outcome.error.hint and not outcome.unknown else retry_hint
    )
    with contextlib.suppress(output.OutputLostError):  # the exit code is that of the error
        if as_json:
            rest = {"unknown": outcome.unknown, "not_applied": outcome.not_applied}
            output.say_json({"index": outcome.index, "secrets": list(map(to_json, outcome.applied)), **rest})
        else:
            _show_table(outcome)


def _note_canaries(
    client: Client,
    secrets: list[Declared],
    results: Iterable[tuple[str, str, AppliedSecret | None]],
    *,
    is_dry_run: bool,
) -> None:
    """Report the canaries that start without being followed, and those that are skipped for lack of an earlier value.

    `results` has each secret's name, result, and the store's entry if there is one.
    """
    with_canary = {secret.name for secret in secrets if secret.canary}
    skipped = []
    started = []
    added = []
    for name, result, entry in results:
        if is_dry_run and entry is not None and has_added_canary(entry):
            added.append(name)
        elif name not in with_canary:
            continue
        if entry is not None and (entry.undone or entry.nothing_to_try):
            continue
        if entry is not None and entry.untried:
            skipped.append(name)
        elif result == "updated":
            started.append(name)
    if skipped:
        answers.note_canary_skipped(output.few(skipped, MAX_NAMES_SHOWN))
    if added:
        output.note(f"note: a canary would try the new value of {output.few(added, MAX_NAMES_SHOWN)}")
    if started:
        canary_notes.note_applied(client, started, is_dry_run=is_dry_run)


def _show_preview(
    client: Client, secrets: list[Declared], predicted: list[AppliedSecret] | None, as_json: bool
) -> None:
    """Print what would change in each secret. `predicted` is the result of the store's dry run, if there was one."""
    entries = _build_previews(client, secrets, predicted)
    report = Report(client)
    writes = writes_of(client, secrets, is_dry_run=True)
    report.before(writes)
    expected = predicted or [_as_answer(entry) for entry in entries]
    report.after(list(zip(writes, expected, strict=True)))
    results = [(entry.name, entry.result, entry.predicted) for entry in entries]
    _note_canaries(client, secrets, results, is_dry_run=True)
    if as_json:
        output.say_json({"dry_run": True, "secrets": [entry.as_json() for entry in entries]})
        return
    rows = [(entry.name, entry.result, _describe_preview(entry)) for entry in entries]
    printing.table(("NAME", "WOULD BE", "FIELDS"), rows)
    if any(
        entry.result == PERHAPS_UPDATED or FieldChange.PERHAPS_CHANGED in entry.fields.values() for entry in entries
    ):
        output.note("note: values of the same length are compared only if you may read them (role raftsafe-revealer)")


@dataclasses.dataclass(frozen=True)
class SecretPreview:
    """The preview of one secret. The field names are keys of `safe apply --dry-run --json`."""

    name: str
    result: str
    """The result that a real apply would report."""
    fields: Mapping[str, FieldChange]
    given: Sequence[str] = ()
    """The grants that would be added."""
    taken: Sequence[str] = ()
    """The grants that would be removed."""
    window: bool = False
    """The validity window would change."""
    rotation: Sequence[str] = ()
    """Descriptions of the changes to the rotation settings and the applier."""
    predicted: AppliedSecret | None = None
    """The entry from the store's dry run, if the store knows the result."""

    def as_json(self) -> dict[str, Any]:
        """Return the store's entry merged with this preview. `rotation` is omitted if it is empty."""
        own = {key: value for key, value in vars(self).items() if key != "predicted" and (value or key != "rotation")}
        return (to_json(self.predicted) if self.predicted else {}) | own


def _as_answer(entry: SecretPreview) -> AppliedSecret:
    """Stand in for the store's dry run. Version 0 is unknown."""
    result = "unknown" if entry.result == PERHAPS_UPDATED else entry.result
    return AppliedSecret(name=entry.name, version=0, result=result)


def _build_previews(
    client: Client, declared: Iterable[Declared], predicted: Sequence[AppliedSecret] | None
) -> list[SecretPreview]:
    """Return the preview of each secret, with the store's prediction if there is one. Raises ClientError."""
    if predicted is None:
        return [_preview_by_comparison(client, secret) for secret in declared]
    return [
        _preview_from_prediction(client, secret, prediction)
        for secret, prediction in zip(declared, predicted, strict=True)
    ]


def _preview_from_prediction(client: Client, secret: Declared, prediction: AppliedSecret) -> SecretPreview:
    """Add the changes of fields and grants to the store's prediction for one secret.

    A new or unchanged secret needs no request, and those make up most of a large file. The result is left empty at
    first, and filled in from the prediction at the end. The store predicts `unknown` if a stored value has the same
    size and the user may not read it.
    """
    if prediction.result == "unchanged":
        entry = SecretPreview(secret.name, "", dict.fromkeys((*secret.fields, *secret.patterns), FieldChange.SAME))
    elif (prediction.result, prediction.version) == ("created", 1):
        entry = SecretPreview(
            secret.name,
            "",
            dict.fromkeys((*secret.fields, *secret.patterns), FieldChange.NEW),
            sorted(secret.grants or ()),
        )
    else:
        try:
            entry = _preview_by_comparison(client, secret)
        except ClientError as error:
            if error.code != "forbidden":  # a user may have permission to write but not to read
                raise
            entry = SecretPreview(secret.name, "", {})
    if prediction.result == "unknown":
        return dataclasses.replace(entry, result=PERHAPS_UPDATED)
    return dataclasses.replace(entry, result=prediction.result, predicted=prediction)


def _preview_by_comparison(client: Client, secret: Declared) -> SecretPreview:
    """Preview one secret by comparing its declaration with what the user may read from the store."""
    stored = _read_optional(client, routes.GET_SECRET, secret.name, "not_found")
    exists = stored is not None and not stored.deleted
    stored_sizes = {field.name: field.size for field in stored.fields} if stored is not None and exists else {}
    values = None
    # A different size proves a change, so the stored values are read only if a size is equal.
    if any(stored_sizes.get(field) == len(value) for field, value in secret.fields.items()):
        values = _read_optional(client, routes.VALUE, secret.name, "forbidden")
    fields = _compare_fields(secret.fields, stored_sizes, None if values is None else values.fields)
    # A generated field, and its .next and .previous fields (`companions`), keep any value that they already have.
    fields |= {
        field: FieldChange.SAME if field in stored_sizes else FieldChange.NEW
        for field in (*secret.patterns, *secret.companions)
    }
    old_grants = set(stored.grants) if stored is not None else set()
    new_grants = old_grants if secret.grants is None else set(secret.grants)
    # `a.over(b)` is the attributes `b` with the change `a` applied, and NONE has no attribute set. An apply replaces
    # the rotation settings (RECIPE), and keeps the other attributes that it omits (WINDOW_KEPT).
    old_attributes = NONE if stored is None else stored.over(NONE)
    # A duration of equal length keeps its stored spelling, so that 720h is no change of 30d.
    declared_change = durations.spelled_like(secret.over(WINDOW_KEPT), old_attributes)
    new_attributes = old_attributes if stored is None else declared_change.over(old_attributes)
    settings_change = Attributes(
        **{
            name: getattr(new_attributes, name)
            for name in (*RECIPE, "applier", "always_canary")
            if getattr(new_attributes, name) != getattr(old_attributes, name)
        }
    )
    result = (
        _predict_result(
            set(fields.values()), metadata_changes=old_grants != new_grants or new_attributes != old_attributes
        )
        if exists
        else "created"
    )
    return SecretPreview(
        secret.name,
        result,
        fields,
        sorted(new_grants - old_grants),
        sorted(old_grants - new_grants),
        window=new_attributes.window != old_attributes.window,
        rotation=attributes.changes(settings_change),
    )


def _predict_result(field_changes: set[FieldChange], *, metadata_changes: bool) -> str:
    """Return the result for an existing secret. A change of only its grants or attributes creates no version."""
    if field_changes & {FieldChange.NEW, FieldChange.CHANGED, FieldChange.GONE}:
        return "updated"
    if FieldChange.PERHAPS_CHANGED in field_changes:
        return PERHAPS_UPDATED
    return "changed" if metadata_changes else "unchanged"


def _compare_fields(
    declared: Mapping[str, bytes], sizes: Mapping[str, int], values: Mapping[str, bytes] | None
) -> dict[str, FieldChange]:
    """Return how each field would change from the stored secret to the declared values.

    `sizes` and `values` describe the stored fields. `values` is None if they were not read.
    """
    changes = {}
    for field, value in declared.items():
        if field not in sizes:
            changes[field] = FieldChange.NEW
        elif sizes[field] != len(value):
            changes[field] = FieldChange.CHANGED
        elif values is None:
            changes[field] = FieldChange.PERHAPS_CHANGED
        else:
            changes[field] = FieldChange.SAME if values.get(field, b"") == value else FieldChange.CHANGED
    return changes | {field: FieldChange.GONE for field in sizes if field not in declared}


def _describe_preview(entry: SecretPreview) -> str:
    """Summarize a preview for the table, for example `password changed; user the same`."""
    parts = []
    for kind in FieldChange:
        if fields := [field for field, change in entry.fields.items() if change == kind]:
            parts.append(f"{', '.join(fields)} {kind}")
    parts += [f"granted to {', '.join(entry.given)}"] if entry.given else []
    parts += [f"revoked from {', '.join(entry.taken)}"] if entry.taken else []
    parts += ["validity window changed"] if entry.window else []
    return "; ".join((*parts, *entry.rotation))


def _read_optional[Data](
    client: Client, route: routes.Route[Nothing, Any, Data], name: str, tolerated_code: str
) -> Data | None:
    """Send a read request, and return None if it is refused with `tolerated_code`."""
    with Tolerating(tolerated_code):
        return client.get(route, name).data
    return None
