"""`safe backup restore`: put back what a backup holds."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any, Final

import click

from statefulset import output
from statefulset.cli import arguments, backup_file, options, parsing

NAMED: Final = 10
"""Names in one line."""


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
        found = client.upload("/v1/backup/restore", backup.upload(), {**params, "dry_run": "true"}).data
        found["replace"] = replace
        loses = found["replaced"] + found["removed"] > 0
        if not as_json and (dry_run or (loses and not yes)):
            output.say(_restored(file, found, "would be"))
        if not dry_run:
            if loses and not yes:
                question = f"Replace {found['replaced']} secrets and delete {found['removed']}?"
                options.confirm(question, "secrets would be replaced or deleted,", "nothing was changed")
            # What was changed since the plan was made is in nobody's plan.
            client.upload("/v1/backup/restore", backup.upload(), {**params, "as_of": str(found["as_of"])})
            options.Changes.record()
            # The plan says what was done: a node that died in the middle has done some, which the next one found.
            found["dry_run"] = False
    if as_json:
        output.say_json({"file": str(file), **found})
    elif not dry_run:
        output.say(_restored(file, found))


ACTIONS: Final = (("restored", "put back"), ("replaced", "replaced"), ("removed", "deleted"))


def _restored(file: Path, found: dict[str, Any], verb: str = "are") -> str:
    age = output.ago(time.time() - found["made_ms"] / 1000)
    lines = [f"{file} was made at {output.when(found['made_ms'])}, {age}"]
    for key, done in ACTIONS:
        if found[key] or key == "restored":
            lines.append(f"{found[key]} secrets {verb} {done}")
            if found["dry_run"]:
                lines += [f"  {name}" for name in found[f"{key}_names"]]
                lines += ["  ..."] if found[key] > len(found[f"{key}_names"]) else []
    if found["same"]:
        lines.append(f"{found['same']} are there already")
    if found["kept"]:
        lines.append(
            f"{found['kept']} differ from the backup and stay as they are: {output.few(found['kept_names'], NAMED)}"
        )
        lines += [] if found["replace"] else ["--replace takes them back too"]
    return "\n".join(lines)
