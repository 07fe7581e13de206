"""`safe backup restore`: put back what a backup holds."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from statefulset import output
from statefulset.cli import arguments, backup_file, options, parsing
from statefulset.cli.restore_report import report, show_notes
from statefulset.client.errors import REFUSED, ClientError

if TYPE_CHECKING:
    from statefulset.cli.backup_file import Backup
    from statefulset.client.http import Client

MAX_INDEX: Final = (1 << 53) - 1
HINTS: Final = {
    "conflict": "run the restore again to see a new plan",
    "too_large": "purge secrets that are not needed, then run the restore again",
}


@parsing.command(short_help="Put back what a backup holds.")
@click.argument("file", type=arguments.PATH, metavar="FILE|-")
@options.key_option
@click.option(
    "--secret", "secrets", multiple=True, type=arguments.SECRET, metavar="NAMESPACE/NAME", help="Only this one."
)
@click.option(
    "--namespace", "spaces", multiple=True, type=arguments.NAMESPACE, metavar="NAME", help="Only its secrets."
)
@click.option("--replace", is_flag=True, help="Also replace what differs, and delete what the backup has not.")
@click.option("--dry-run", is_flag=True, help="Only say what would be done.")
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
    """Put back every secret of a backup that the store does not have, with its grants and its window of validity.

    What the store has already stays as it is, and nothing is deleted. --replace takes the store back to the backup;
    before it replaces or deletes anything it asks. --secret and --namespace, which may be repeated, choose a part.

    The whole backup is verified before anything is changed. A restore that broke off is finished by running it again.
    Exit code 1, also of a dry run: some secrets were skipped, which are named; all others are restored.
    """
    from statefulset.cli import recovery

    backup = click.get_current_context().with_resource(backup_file.opened(file))
    params = {"replace": "true"} if replace else {}
    if secrets or spaces:
        params["only"] = ",".join([*secrets, *(f"{space}/*" for space in spaces)])
    with options.client(timeout) as client:
        if key_file is not None:
            params["key"] = recovery.for_store(
                recovery.backup_key(backup.header, key_file), client.read("/v1/sealing-key", patient=True).data["key"]
            )
        found = _sent(client, backup, {**params, "dry_run": "true"})
        loses = found["replaced"] + found["removed"] > 0
        if not as_json and (dry_run or (loses and not yes)):
            output.say(report(str(file), found))
        show_notes(found)
        if not dry_run:
            if loses and not yes:
                question = f"Replace {found['replaced']} secrets and delete {found['removed']}?"
                options.confirm(question, "secrets would be replaced or deleted,", "nothing was changed")
            found = _restored(client, backup, params, found)
            options.Changes.record()
    if as_json:
        output.say_json({"file": str(file), **found})
    elif not dry_run:
        output.say(report(str(file), found))
    if found.get("skipped"):
        raise _incomplete(found)


def _sent(client: Client, backup: Backup, params: dict[str, str]) -> dict[str, Any]:
    return {**client.upload("/v1/backup/restore", backup.upload(), params).data, "replace": "replace" in params}


def _restored(client: Client, backup: Backup, params: dict[str, str], plan: dict[str, Any]) -> dict[str, Any]:
    """What was done. Nobody has agreed to replace what was changed since the plan was made."""
    params = {**params, "as_of": str(plan["as_of"])}
    if "skipped" in plan:
        try:
            return _sent(client, backup, {**params, "partial": "true"})
        except ClientError as error:
            if not error.is_unknown_query:
                raise
    found = _sent(client, backup, params)
    if not found["replace"]:
        return found
    # A node older than 0.3.0 does not say what it has skipped.
    again = _sent(client, backup, {**params, "dry_run": "true", "as_of": str(MAX_INDEX)})
    names = [name for key in ("restored", "replaced", "removed") for name in again[f"{key}_names"]]
    kept = [name for name in found["kept_names"] if name not in names]
    why = {"action": "skipped", "code": "conflict", "reason": "it was changed after the plan was made"}
    skipped = {"skipped": len(names), "skipped_names": names, "changes": [{"name": name, **why} for name in names]}
    return found | skipped | {"kept": again["kept"], "kept_names": kept}


def _incomplete(found: dict[str, Any]) -> ClientError:
    first = next(change for change in found["changes"] if change["action"] == "skipped")
    verb = "would be" if found["dry_run"] else "were"
    message = f"{found['skipped']} secrets {verb} skipped; the first is {first['name']}: {first['reason']}"
    hint = HINTS.get(first["code"], "restore it from another backup, or put it again")
    return ClientError(message, code=first["code"], exit_code=REFUSED, hint=hint)
