"""`safe apply -f FILE`: create or update secrets as a file declares them, or preview that.

A *batch* is the secrets of one atomic request. The store reports `untried` if it skipped a canary. The result
`updated` means a new version, and `changed` means that only grants or attributes changed.
"""

import contextlib
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

import click
from msgspec.structs import replace

from raftsafe.cli import (
    answers,
    arguments,
    batches,
    effects,
    following,
    options,
    parsing,
    previews,
    printing,
    stored_secrets,
)
from raftsafe.cli.advice import write_report
from raftsafe.client import old_store
from raftsafe.client.advice import write_notes
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import ClientError
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.answers_changes import AppliedSecret
from raftsafe.model.api.requests import Declared
from raftsafe.terminal import output
lazy from raftsafe.cli.advice import canary_notes
lazy from raftsafe.cli.input import apply_files

if TYPE_CHECKING:
    from raftsafe.client.http import Client

MAX_NAMES_SHOWN = 10
"""The number of secrets that one note names."""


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
    "store's checks. Without the role raftsafe-revealer, a value of the same length is shown as perhaps changed.",
)
@click.option("--dry-run-client", is_flag=True, hidden=True)  # --dry-run=client, see option_forms.py
@click.option(
    "-n", "--namespace", type=arguments.NAMESPACE, help="The namespace for Kubernetes Secrets that specify none."
)
@options.allow_suspicious_option
@options.name_json_and_timeout
def apply(
    paths: tuple[Path, ...],
    dry_run: bool,
    dry_run_client: bool,
    namespace: str | None,
    as_json: bool,
    timeout: float,
    allow_suspicious: bool,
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
          allow-suspicious: true           as with --allow-suspicious, which here also accepts "" in place of a value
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

    A secret that you remove from the file stays in the store. To detect drift, read the output of --dry-run --json,
    which exits with 0 even if it finds differences.
    """
    secrets = apply_files.read_secrets(paths, namespace or "")
    if allow_suspicious:
        secrets = [replace(secret, allow_suspicious=True) for secret in secrets]
    secret_batches = batches.split(secrets)
    if dry_run or dry_run_client:
        _run_preview(secrets, timeout, ask_store=not dry_run_client, as_json=as_json)
    else:
        _run_apply(secrets, secret_batches, timeout, as_json=as_json)


def _run_preview(secrets: list[Declared], timeout: float, *, ask_store: bool, as_json: bool) -> None:
    """Show what an apply would change. With `ask_store`, the store runs its checks in a dry run too."""
    with options.client(timeout) as client:
        predicted = _check_with_store(client, batches.split(secrets), dry_run=True) if ask_store else None
        _show_preview(client, secrets, predicted, as_json)


def _run_apply(secrets: list[Declared], secret_batches: list[batches.Batch], timeout: float, *, as_json: bool) -> None:
    """Send the batches of these secrets, and show the result. Raises ClientError unless all were applied.

    Several batches are not atomic together, so a dry run checks all of them before the first write.
    """
    if not secret_batches:
        _show_success(batches.ApplyOutcome(), as_json)
        return
    client = click.get_current_context().with_resource(options.client(timeout))
    old_store.refuse_for_patterns(client, (each for secret in secrets for each in secret.patterns.values()))
    if len(secret_batches) > 1:
        _check_with_store(client, secret_batches, dry_run=False)
    stored = stored_secrets.read(client, [secret.name for secret in secrets if not secret.canary])
    outcome = batches.send(client, secret_batches)
    for secret, answer in zip(secrets, outcome.applied, strict=False):  # after an error, the rest is not applied
        write_report.after(client, secret, answer, secret.patterns)
    results = ((secret.name, secret.result, secret) for secret in outcome.applied)
    _note_canaries(client, secrets, results, is_dry_run=False)
    if not as_json:
        for answer in outcome.applied:
            effects.note(answer)
    if outcome.error is not None:
        if len(secret_batches) > 1:
            _show_partial(outcome, as_json)
        raise outcome.error
    repeated = {answer.name for answer in outcome.applied if _is_on_trial(stored.get(answer.name), answer)}
    with following.then_follow(client, outcome.applied, repeated):
        _show_success(outcome, as_json)


def _is_on_trial(stored: Secret | None, answer: AppliedSecret) -> bool:
    """A pipeline that is run again changes nothing, and must not succeed while the canary of its first run waits."""
    canary = stored.canary if stored is not None else None
    if canary is None or canary.state != "running" or canary.is_rotation:
        return False
    return canary.version == answer.version


def _show_success(outcome: batches.ApplyOutcome, as_json: bool) -> None:
    if as_json:
        output.say_json({"index": outcome.index, "secrets": list(map(to_json, outcome.applied))})
    else:
        _show_table(outcome)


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
    for name, result, entry in results:
        if name not in with_canary:
            continue
        if entry is not None and (entry.undone or entry.nothing_to_try):
            continue
        if entry is not None and entry.untried:
            skipped.append(name)
        elif result == "updated":
            started.append(name)
    if skipped:
        answers.note_canary_skipped(output.few(skipped, MAX_NAMES_SHOWN))
    if started:
        canary_notes.note_applied(client, started, is_dry_run=is_dry_run)


def _show_preview(
    client: Client, secrets: list[Declared], predicted: list[AppliedSecret] | None, as_json: bool
) -> None:
    """Print what would change in each secret. `predicted` is the result of the store's dry run, if there was one."""
    stored = stored_secrets.read(client, [secret.name for secret in secrets])
    entries = previews.build(client, secrets, predicted, stored)
    for secret in secrets:
        write_report.warn(secret.name, write_notes.about_patterns(secret.patterns))
    for answer in predicted or ():
        write_report.warn(answer.name, write_notes.about_answer(answer))
    results = [(entry.name, entry.result, entry.predicted) for entry in entries]
    _note_canaries(client, secrets, results, is_dry_run=True)
    if as_json:
        output.say_json({"dry_run": True, "secrets": [entry.as_json() for entry in entries]})
        return
    rows = [(entry.name, entry.result, previews.describe(entry)) for entry in entries]
    printing.table(("NAME", "WOULD BE", "FIELDS"), rows)
