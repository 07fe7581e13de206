"""`safe audit verify`: check that an audit log is complete and authentic.

It contacts no node, so it works years later and without the cluster.
"""

import dataclasses
from pathlib import Path

import click

from raftsafe.cli import arguments, parsing
from raftsafe.cli.audit.verifier import Verifier
from raftsafe.cli.commands.exposure import exposure
from raftsafe.cli.exposure.logs import EXPORT_HINT
from raftsafe.cli.input import files
from raftsafe.client.errors import reading, usage
from raftsafe.terminal import output

AUDIT_KEY_BYTES = 32


@click.group("audit", cls=parsing.Group)
def audit() -> None:
    """The audit log of the nodes: JSON lines on their standard output, and in SAFE_AUDIT_FILE."""


audit.add_command(exposure)


@audit.command("verify", short_help="Verify that an audit log is complete and authentic.")
@click.argument("log", type=arguments.PATH, metavar="FILE|-")
@click.option(
    "--audit-key", "key_files",
    multiple=True, type=arguments.PATH, metavar="PATH",
    help="File with the audit key, as `safe-node audit-key` prints it. Repeatable, for logs of several stores.",
)  # fmt: skip
@click.option("--rotated", is_flag=True, help="Allow chains that begin in older files.")
@click.option("--json", "as_json", is_flag=True, help="Print the counts as JSON.")
def verify(log: Path, key_files: tuple[Path, ...], rotated: bool, as_json: bool) -> None:
    """Verify the hash chains of an audit log. Exits with 1 at the first line that is missing, changed or forged.

    \b
      kubectl logs -n raftsafe safe-0 | safe audit verify - --rotated
      (umask 077; kubectl -n raftsafe exec safe-0 -- safe-node audit-key /run/raftsafe/identity > audit.new) &&
        mv audit.new audit.key
      safe audit verify audit.log --audit-key audit.key

    The input can be any log or export that `safe audit exposure` reads, if it has the original lines. Without
    --audit-key it detects lost lines, but not forgery by somebody who can write to the log. With it, forging needs the
    root key or the audit key. A log that was truncated shows as a chain without an end, as it does after a kill.

    In a file, each start of a node refers to the last line before it, so a run that is missing or truncated is
    detected. A node cannot read back its standard output, so there each run is verified on its own.
    """
    keys = [_read_audit_key(path) for path in key_files]
    with reading(EXPORT_HINT):
        summary = Verifier(keys, rotated=rotated).verify(log)
    if as_json:
        output.say_json({"ok": True, "genuine": bool(keys), **dataclasses.asdict(summary)})
        return
    counts = f"{output.counted(summary.lines, 'audit line')} in {output.counted(summary.chains, 'chain')}"
    output.say(f"ok: {counts}; within each chain, none is missing or changed")
    output.say("each is authentic under the given key" if keys else "not checked for forgery: no --audit-key was given")
    for count, description in (
        (summary.open, "chains have no end: still being written, killed, or truncated"),
        (summary.begun_before, "chains began before this log"),
        (summary.linked, "chains follow the previous one in the same file"),
        (summary.unlinked, "chains name no previous line: on standard output, in a new file, or rotated away"),
        (summary.left_out, "lines were dropped by the nodes because their queue was full"),
        (summary.counted, "refusals are only counted: their callers were refused repeatedly"),
        (summary.repeated, "lines are duplicates"),
        (summary.unreadable, "lines have only a part of an audit line"),
        (summary.other, "other lines"),
    ):
        if count:
            output.say(f"{count} {description}")


def _read_audit_key(path: Path) -> bytes:
    """Read a hexadecimal audit key from a file. Raises ClientError (usage)."""
    try:
        key = bytes.fromhex(files.read_key_text(path, "the file with the audit key", "--audit-key").strip())
    except ValueError:
        key = b""
    if len(key) != AUDIT_KEY_BYTES:
        raise usage(
            "an --audit-key file does not contain an audit key", "`safe-node audit-key IDENTITY_FOLDER` prints one"
        )
    return key
