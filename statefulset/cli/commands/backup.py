"""`safe backup`: save the whole store as one encrypted file, and verify such a file."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import click

from statefulset import output
from statefulset.cli import options, parsing
from statefulset.cli.backup_file import disk_errors, new_file, part_of, shown, upload
from statefulset.cli.commands.restore import restore
from statefulset.client.errors import REFUSED, UNAVAILABLE, ClientError, usage

if TYPE_CHECKING:
    from statefulset.client.http import Client

NAMED: Final = 10
"""Names in one line."""


@click.group("backup", cls=parsing.Group)
def backup() -> None:
    """The whole store as one sealed file.

    \b
      safe backup keygen recovery.key      once; then take recovery.key away from here
      safe backup save monday.backup
      safe backup verify monday.backup
      safe backup restore monday.backup    into a new store, after the loss of the old one
    """


@backup.command("keygen", short_help="Make the recovery key.")
@click.argument("file", type=click.Path(path_type=Path), metavar="FILE")
@click.option("--replace", is_flag=True, help="Though there is one. Older backups open with the older key only.")
@options.timeout_option
def keygen(file: Path, replace: bool, timeout: float) -> None:
    """Make the key that opens backups when the store is lost, and write it to FILE.

    The store gets the public half only, as the secret raftsafe/recovery-key. Keep FILE away from the cluster and from
    the backups, in two places: without it a backup is worth as much as the store that made it.
    """
    from statefulset.cli import recovery

    text, public, name = recovery.new()
    body = {"fields": {"value": base64.b64encode(base64.b64encode(public)).decode()}}
    body |= {} if replace else {"if_version": 0}  # type: ignore[dict-item]
    with options.client(timeout) as client:
        with new_file(file) as out:
            out.write(text.encode())
        try:
            client.change("PUT", f"/v1/secrets/{recovery.NAME}", body=body)
        except ClientError as error:
            if error.exit_code != UNAVAILABLE:  # else the store may have it, and this file alone opens what follows
                file.unlink()
            if error.code == "conflict":
                error.message = "this store has a recovery key already"
                error.hint = "--replace makes another one; keep the old file as long as the backups it opens"
            raise
    output.say(f"recovery key {name} is in {file}; take it away from here, to two safe places")


@backup.command("save", short_help="Save the whole store.")
@click.argument("file", type=click.Path(path_type=Path, allow_dash=True), metavar="FILE|-", required=False)
@click.option(
    "--into",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    metavar="FOLDER",
    help="Instead of FILE: a new file in this folder, named by the time.",
)
@click.option("--prove", is_flag=True, help="Open every value in it; it gets its name only then, and the store knows.")
@click.option(
    "--keep", type=click.IntRange(min=1), metavar="N", help="Then remove all but the newest N backups in FOLDER."
)
@options.json_and_timeout
def save(file: Path | None, into: Path | None, prove: bool, keep: int | None, as_json: bool, timeout: float) -> None:
    """Save all secrets as they are at one moment, with their history and grants, to FILE or a pipe.

    FILE appears when it is whole, and only its owner can read it. The values in it are sealed: the store opens it, and
    elsewhere the recovery key. `safe backup verify` proves that it can be used.

    \b
    For a nightly job:
      safe backup save --into /backups --prove --keep 14
    """
    file = _target(file, into, prove=prove, keep=keep)
    if str(file) == "-":
        _save_to_pipe(timeout)
        return
    from statefulset.cli import backup_folder, recovery

    with new_file(file) as out, options.client(timeout) as client:

        def take(pieces: Iterator[bytes]) -> None:
            with disk_errors():
                out.seek(0)
                out.truncate()
            for piece in shown(pieces):
                with disk_errors():
                    out.write(piece)

        client.download("/v1/backup", take)
        if prove:
            _prove(client, out, part_of(file))
    removed: list[str] = []
    if keep is not None:
        with disk_errors("removed"):
            removed = backup_folder.tidy(file.parent, file, keep, time.time())
    size, found = file.stat().st_size, recovery.header(file)
    if as_json:
        facts = {key: found[key] for key in ("made_ms", "cluster", "store", "index", "secrets", "release")}
        output.say_json({"file": str(file), "bytes": size, **facts, "proved": prove, "removed": removed})
    else:
        proof = "every value in it opens" if prove else f"`safe backup verify {file}` proves it"
        output.say(f"{file}: {found['secrets']} secrets, {output.size(size)}; {proof}")
        if removed:
            output.say(f"removed {first_few(removed)}")


def _target(file: Path | None, into: Path | None, *, prove: bool, keep: int | None) -> Path:
    """Raises ClientError for options that do not go together."""
    if (file is None) == (into is None):
        raise usage("name one place for the backup", "FILE, - for a pipe, or --into FOLDER")
    if keep is not None and (into is None or not prove):
        raise usage(
            "--keep removes older backups of a folder", "so it needs --into FOLDER, and --prove for the new one"
        )
    if into is not None:
        from statefulset.cli import backup_folder

        return backup_folder.next_file(into, time.time())
    assert file is not None
    if prove and str(file) == "-":
        raise usage(
            "what went into a pipe cannot be read again", "`safe backup verify FILE` proves what came out of it"
        )
    return file


def _prove(client: Client, out: BinaryIO, part: Path) -> None:
    """Has the store read the file from the disk and open every value. Raises ClientError."""
    with disk_errors():
        out.flush()
        os.fsync(out.fileno())
        if hasattr(os, "posix_fadvise"):  # or it would be read from memory
            os.posix_fadvise(out.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    if not client.upload("/v1/backup/verify", upload(part)).data.get("noted"):
        hint = "run it again; `safe status` shows whether there is a quorum"
        message = "the backup is whole, but the store could not note it"
        raise ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint=hint)


def _save_to_pipe(timeout: float) -> None:
    if sys.stdout is None or sys.stdout.isatty():
        raise usage("a backup is nothing for a terminal", "name a file, or a pipe behind this command")
    begun = False

    def take(pieces: Iterator[bytes]) -> None:
        nonlocal begun
        if begun:
            hint = "begin again: what came out of the pipe so far is no backup, as `safe backup verify` would say"
            raise ClientError("the connection broke", code="unavailable", exit_code=UNAVAILABLE, hint=hint)
        for piece in shown(pieces):
            begun = True
            try:
                output.say_bytes(piece)
            except output.OutputLostError:  # none of the connection's: it would be tried again
                hint = "is there room, and does the program behind the pipe read to its end?"
                message = "standard output cannot be written"
                raise ClientError(message, code="output", exit_code=REFUSED, hint=hint) from None

    with options.client(timeout) as client:
        client.download("/v1/backup", take)


@backup.command("verify", short_help="Is a backup whole, and what is in it?")
@click.argument("file", type=click.Path(path_type=Path), metavar="FILE")
@options.key_option
@options.json_and_timeout
def verify(file: Path, key_file: Path | None, as_json: bool, timeout: float) -> None:
    """Read a whole backup, open every value in it, and say how old it is and what it holds.

    The store that made it opens it, and remembers when. With the recovery key no store is needed. Exit code 1:
    the backup is damaged, or it does not open.
    """
    from statefulset.cli import recovery

    recovery.header(file)  # what is no backup at all is not sent
    if key_file is not None:
        found = _proved(file, recovery.backup_key(file, key_file))
    else:
        with options.client(timeout) as client:
            try:
                found = client.upload("/v1/backup/verify", upload(file)).data
            except ClientError as error:
                if error.exit_code == UNAVAILABLE:
                    error.hint = f"{error.hint}; with the recovery key no store is needed: --key FILE".lstrip("; ")
                raise
    if as_json:
        output.say_json({"ok": True, "file": str(file), **found})
        return
    spaces = ", ".join(f"{name} {count}" for name, count in found["namespaces"].items())
    output.say(f"{file} is whole, and every value in it opens")
    rows = [
        ("made", f"{output.when(found['made_ms'])}, {output.ago(time.time() - found['made_ms'] / 1000)}"),
        ("by", f"store {found['store']} ({found['cluster']}), version {found['release']}, at index {found['index']}"),
        ("secrets", f"{found['secrets']} in {len(found['namespaces'])} namespaces: {spaces or '-'}"),
        ("besides", f"{found['versions'] - found['secrets']} older versions and deleted secrets"),
        ("opens with", f"its store, or recovery key {' or '.join(found['recovery_keys'])}"),
    ]
    output.say(output.pairs(rows))


backup.add_command(restore)


def _proved(file: Path, key: bytes) -> dict[str, Any]:
    """By the node's own code, in a process of its own. Raises ClientError."""
    command = [sys.executable, "-m", "node", "verify-backup", str(file)]
    done = subprocess.run(command, input=key.hex(), capture_output=True, text=True, check=False)
    if done.returncode == 0:
        found: dict[str, Any] = json.loads(done.stdout)
        return found
    message, _, hint = done.stderr.strip().partition("\nhint: ")
    message = message.rpartition("safe-node: ")[2] or "it could not be verified"
    raise ClientError(message, code="invalid", exit_code=REFUSED, hint=hint)


def first_few(names: list[str]) -> str:
    return ", ".join(names[:NAMED]) + (", ..." if len(names) > NAMED else "")
