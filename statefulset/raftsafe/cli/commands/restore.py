"""`safe backup restore`: restore secrets from a backup.

The backup is uploaded twice: first to verify it, and then to restore it. With --replace, the first upload also gives
the plan that the user confirms.

A result lists secrets by action. A `regranted` secret gets back only its grants. A `kept` one differs from the backup
and is left unchanged, and a `skipped` one could not be restored.
"""

import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click
from msgspec import UNSET, structs

from raftsafe.cli import arguments, backup_file, options, parsing
from raftsafe.client import attributes
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import REFUSED, ClientError, old_store
from raftsafe.model import quota
from raftsafe.model.api import routes
from raftsafe.model.api.answers_cluster import Contents, RestoreChange, Restored
from raftsafe.model.api.queries import RestoreQuery
from raftsafe.model.attributes import NONE
from raftsafe.terminal import output
from raftsafe.version import DOCS
lazy from raftsafe.cli import recovery

if TYPE_CHECKING:
    from raftsafe.cli.backup_file import Backup
    from raftsafe.client.http import Client

HINTS: Final = {
    "conflict": "run the restore again to see a new plan",
    "too_large": "purge secrets that are not needed, then run the restore again",
}
MAX_NAMES_SHOWN: Final = 10
"""The number of names in one line."""
_NEWER_VALUES_WARNING: Final = (
    "warning: this backup is from another store, whose running pods can lose what was written after the backup\n"
    "their files may be the last copies, so copy any newer values from the pods first"
)


@parsing.command(short_help="Restore secrets from a backup.")
@click.argument("file", type=arguments.PATH, metavar="FILE|-")
@options.key_option
@click.option(
    "--secret", "secrets", multiple=True, type=arguments.SECRET, metavar="NAMESPACE/NAME", help="Only this secret."
)
@click.option(
    "--namespace", "spaces", multiple=True, type=arguments.NAMESPACE, metavar="NAME", help="Only this namespace."
)
@click.option("--replace", is_flag=True, help="Also replace what differs, and delete what is not in the backup.")
@click.option("--dry-run", is_flag=True, help="Only show what would be done.")
@options.yes_option
@options.json_and_timeout
def restore(
    file: Path,
    key_file: Path | None,
    secrets: tuple[str, ...],
    spaces: tuple[str, ...],
    replace: bool,
    dry_run: bool,
    yes: bool,
    as_json: bool,
    timeout: float,
) -> None:
    """Restore every secret of a backup that the store does not have, with its grants and validity window.

    In a store that is newer than the backup, the first restore also replaces values that `safe apply` or a SafeSecret
    generated, and adds the backup's grants to recreated secrets. Other existing secrets are unchanged. Pods of a lost
    store take the backup's values, and lose the secrets that this store lacks.

    Nothing is deleted from the store. --replace makes the store match the backup, and asks before it replaces or
    deletes anything. --secret and --namespace, both repeatable, select a part. A secret that was deleted since the
    backup is restored only with --secret or --replace.

    The whole backup is verified before anything is changed. To finish an interrupted restore, run it again. Exit code
    1, also for a dry run: the named secrets were skipped, and all others are restored.
    """
    backup = click.get_current_context().with_resource(backup_file.open_backup(file))
    only = ",".join([*secrets, *(f"{namespace}/*" for namespace in spaces)])
    with options.client(timeout) as client:
        key = None
        if key_file is not None:
            # The recovery key stays here. Only this backup's own key is sent, encrypted for the store.
            backup_key = recovery.decrypt_backup_key(backup.header, key_file)
            key = recovery.seal_for_store(backup_key, client.get(routes.SEALING_KEY, patient=True).data.key)
        query = RestoreQuery(replace=replace, only=only or None, key=key)
        needs_plan = dry_run or replace
        result = _plan(client, backup, query) if needs_plan else _verify(client, backup, query)
        is_destructive = replace and result.replaced + result.removed > 0
        if dry_run or (is_destructive and not yes):
            _show_plan(file, result, replace, as_json)
        if needs_plan:
            show_notes(result)
            _warn_of_shared(result)
        if not dry_run:
            if is_destructive and not yes:
                question = f"Replace {output.counted(result.replaced, 'secret')} and delete {result.removed}?"
                options.confirm(question, "secrets would be replaced or deleted,", "nothing was changed")
            result = _execute_plan(client, backup, query, result)
            # The store has changed, so lost output must not fail the command.
            options.Changes.record()
            if not needs_plan:
                show_notes(result)
                _warn_of_shared(result)
    if as_json:
        output.say_json({"file": str(file), **to_json(result), "replace": replace})
    elif not dry_run:
        output.advise(format_report(str(file), result, replace))
    _note_recovery_key(result)
    if result.skipped:
        raise _skipped_error(result)


def _plan(client: Client, backup: Backup, query: RestoreQuery) -> Restored:
    """Verify the backup, and return what a restore would do."""
    plan = client.upload(routes.RESTORE, backup.upload(), structs.replace(query, dry_run=True))
    if plan.recovery_keys_in_use is UNSET:
        raise old_store()
    return plan


def _show_plan(file: Path, plan: Restored, replace: bool, as_json: bool) -> None:
    """Print what the user should read before agreeing to the restore."""
    if not as_json:
        output.advise(format_report(str(file), plan, replace))
    if plan.from_lost_store:
        output.note(_NEWER_VALUES_WARNING)


def _warn_of_shared(result: Restored) -> None:
    """Name the secrets that this store and the backup's would both change."""
    if (shared := result.shared) is UNSET:
        return
    lines = ["warning: if the other store, which saved this backup, still runs, only one of the two may change a login"]
    if shared.scheduled:
        names = output.some(shared.scheduled_names, shared.scheduled)
        lines.append(f"a scheduled rotation in one store leaves the other with old values of {names}")
        lines.append("  pause it in both: remove rotateEvery, or run `safe patch NAME --rotate-every never`")
    if shared.applied:
        names = output.some(shared.applied_names, shared.applied)
        lines.append(f"an applier ends every login that its own store lacks, so run it in only one cluster for {names}")
    output.note("\n".join([*lines, f"the steps: {DOCS}/new-cluster.md"]))


def _verify(client: Client, backup: Backup, query: RestoreQuery) -> Restored:
    """Verify the backup without planning the restore, which takes much longer."""
    return client.upload(routes.RESTORE, backup.upload(), structs.replace(query, dry_run=True, verify_only=True))


def _execute_plan(client: Client, backup: Backup, query: RestoreQuery, plan: Restored) -> Restored:
    """Carry out the plan, and return the result.

    Secrets that were modified after the plan was made are skipped, because the user has not agreed to replace them.

    `as_of` tells the store when that was. With `partial`, the store lists those secrets in its response.
    """
    return client.upload(routes.RESTORE, backup.upload(), structs.replace(query, as_of=plan.as_of, partial=True))


def _skipped_error(result: Restored) -> ClientError:
    """Return the error for a restore that skipped secrets, with the reason for the first one."""
    first = next(change for change in result.changes if change.action == "skipped")
    message = (
        f"{_count_phrase(result.skipped, 'secret', result.dry_run)} skipped; the first is {first.name}: {first.reason}"
    )
    code = first.code or "conflict"
    hint = HINTS.get(code, "restore it from another backup, or put it again")
    return ClientError(message, code=code, exit_code=REFUSED, hint=hint)


def _count_phrase(count: int, noun: str, dry_run: bool) -> str:
    """Return the subject and verb of a report line, such as "1 secret is" or "2 secrets would be"."""
    return f"{output.counted(count, noun)} {'would be' if dry_run else 'is' if count == 1 else 'are'}"


def format_report(file: str, result: Restored, replace: bool) -> str:
    """Format the result of a restore or of its dry run.

    A dry run names every secret. A real run names only those whose grants or attributes changed, or that were skipped.
    """
    dry_run = result.dry_run
    changes = {change.name: change for change in result.changes}
    lines = [f"{file} was taken at {output.when(result.made_ms)}, {output.ago(time.time() - result.made_ms / 1000)}"]
    # With `always_named`, a real run also lists the secrets that have details to show.
    for action, count, names, always_named in (
        ("restored", result.restored, result.restored_names, False),
        ("replaced", result.replaced, result.replaced_names, True),
        (
            f"given {'its' if result.regranted == 1 else 'their'} grants back",
            result.regranted,
            result.regranted_names,
            True,
        ),
        ("deleted", result.removed, result.removed_names, False),
        ("skipped", result.skipped, result.skipped_names, True),
    ):
        if count or action == "restored":
            lines.append(f"{_count_phrase(count, 'secret', dry_run)} {action}")
        if dry_run or always_named:
            for name in names:
                details = _describe_change(changes[name]) if name in changes else []
                lines += [f"  {name}", *(f"    {text}" for text in details)] if details or dry_run else []
            if count > len(names):
                lines.append(f"  and {count - len(names)} more; a dry run with --namespace lists a subset")
    if result.same:
        lines.append(output.counted(result.same, "already exists", "already exist"))
    lines += _describe_kept(result, changes, replace)
    if result.quotas:
        lines.append(f"{_count_phrase(result.quotas, 'namespace limit', dry_run)} restored too")
    return "\n".join([*lines, *_describe_undo(result)])


def _describe_kept(result: Restored, changes: Mapping[str, RestoreChange], replace: bool) -> Iterator[str]:
    """Yield lines about the secrets that differ from the backup and were left unchanged, and how to restore them."""
    deleted = dict.fromkeys(name for name in result.kept_names if name in changes and changes[name].deleted)
    if deleted:
        what = output.counted(
            len(deleted), "was deleted since the backup and stays", "were deleted since the backup and stay"
        )
        yield f"{what} deleted: {output.few(list(deleted), MAX_NAMES_SHOWN)}"
        which = "it" if len(deleted) == 1 else "one"
        yield f"to restore {which}, run this command again with --secret {next(iter(deleted))}"
    if count := result.kept - len(deleted):
        different = [name for name in result.kept_names if name not in deleted]
        named = different[:MAX_NAMES_SHOWN]
        what = output.counted(count, "differs from the backup and is", "differ from the backup and are")
        yield f"{what} left unchanged: {output.some(named, count)}"
        for change in (changes[name] for name in named if name in changes):
            if added := output.some(change.grants_added or (), change.grants_added_count or 0):
                yield f"  {change.name}: the backup also grants it to {added}"
        yield from _describe_replace(different, count, replace)


def _describe_replace(different: list[str], count: int, replace: bool) -> Iterator[str]:
    """Yield lines about what --replace does with `count` secrets that differ, of which `different` names the first."""
    own = sum(name.startswith(f"{quota.OWN}/") for name in different)
    if own:
        yield f"secrets in the namespace {quota.OWN} are never replaced"
    if count > own and not replace:
        one, several = ("the other one", "the others") if own else ("it", "them")
        yield f"--replace restores {one if count - own == 1 else several} too"


def _describe_change(change: RestoreChange) -> list[str]:
    """Describe what the restore changes in one secret's grants and attributes, or why it skips the secret."""
    if change.action == "skipped":
        return [f"{change.reason} ({change.code})"]
    if change.action == "removed":
        return []
    added = output.some(change.grants_added or (), change.grants_added_count or 0)
    removed = output.some(change.grants_removed or (), change.grants_removed_count or 0)
    parts = [f"{words} {grants}" for words, grants in (("granted to", added), ("revoked from", removed)) if grants]
    # Map each attribute's label to its text. An end in the past is worded like any other, as "until TIME".
    before, after = (
        {label: text.replace("expired", "until") for label, text in attributes.describe(window or NONE)}
        for window in (change.window_before, change.window)
    )
    for label in after | before:
        if (new := after.get(label, "-")) != (old := before.get(label, "-")):
            parts.append(f"{label} {new}" + (f" instead of {old}" if change.window_before else ""))
    if change.action == "regranted" and change.other_value:
        parts.append("keeps its value, which differs from the backup")
    return parts


def _describe_undo(result: Restored) -> list[str]:
    """Return the lines that explain how to undo the restore."""
    if result.dry_run:
        return []
    lines = []
    if result.replaced:
        lines.append("to undo a replacement: safe rollback NAME --with-grants")
    if result.removed:
        lines.append("to undo a deletion: safe undelete NAME")
    return lines


def _note_recovery_key(result: Restored) -> None:
    """A store that has a recovery key keeps it. A new one takes the backup's, which only its holder can judge."""
    if not result.recovery_keys_in_use:
        output.note("warning: the store has no recovery key, and cannot be backed up; run `safe backup keygen FILE`")
    elif result.recovery_key_restored:
        keys = ", ".join(result.recovery_keys_in_use)
        verb = "would be" if result.dry_run else "are"
        output.note(
            f"note: later backups {verb} encrypted for the backup's recovery key {keys}; if that is not the key that "
            "you keep, run `safe backup keygen FILE --replace`"
        )


def show_notes(contents: Contents) -> None:
    """Print the store's notes on what a restore of this backup does not bring back exactly."""
    notes = contents.notes
    for entry in notes:
        output.note(f"note: {entry.name}: {entry.note}")
    if contents.notes_count > len(notes):
        output.note(f"note: and {contents.notes_count - len(notes)} more")
