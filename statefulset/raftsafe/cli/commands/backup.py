"""`safe backup`: save the whole store as one encrypted file, and verify such a file.

The store holds only the public half of the recovery key. With --local, a backup is one node's own copy, which is
available without a quorum but may be *stale*, or out of date.
"""

import base64
import json
import os
import stat
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

import click

from raftsafe.cli import arguments, backup_file, options, parsing
from raftsafe.cli.backup_file import Backup, disk_errors, new_file, with_progress
from raftsafe.cli.commands.restore import restore, show_notes
from raftsafe.client.decoding import decode, to_json
from raftsafe.client.errors import INTERRUPTED, REFUSED, UNAVAILABLE, ClientError, Tolerating, conflict, usage
from raftsafe.install.installation import RECOVERY_KEY
from raftsafe.model import quota, shell
from raftsafe.model.api import queries, requests, routes
from raftsafe.model.api.answers_cluster import Contents
from raftsafe.model.errors import HINT, NODE_ERROR
from raftsafe.terminal import output, signals
lazy from raftsafe.cli import recovery

if TYPE_CHECKING:
    from raftsafe.client.http import Client

MAX_NAMES_SHOWN: Final = 10
"""The number of names in one line."""
OWN_SECRETS_NOTE: Final = f"the store's own, such as {RECOVERY_KEY}"
"""Explains why a backup has more secrets than users have stored."""


@click.group("backup", cls=parsing.Group)
def backup() -> None:
    """Save, verify and restore the whole store as one encrypted file.

    \b
      safe backup keygen recovery.key      once; then move recovery.key to a safe place
      safe backup save monday.backup
      safe backup verify monday.backup
      safe backup restore monday.backup    into a new store, after the loss of the old one
    """


@backup.command("keygen", short_help="Create the recovery key.")
@click.argument("file", type=arguments.OUTPUT, metavar="FILE|-")
@click.option("--replace", is_flag=True, help="Replace the existing key. Older backups still need the old one.")
@options.timeout_option
def keygen(file: Path, replace: bool, timeout: float) -> None:
    """Create the key that decrypts backups when the store is lost, and write it to FILE or a pipe.

    The store gets only the public key, as the secret raftsafe/recovery-key. Keep FILE in two places, away from the
    cluster and the backups: without it, only the store that created a backup can decrypt it.
    """
    text, public_key, key_id = recovery.generate_key()
    piped = backup_file.is_pipe(file)
    body = requests.Put(fields={"value": base64.b64encode(public_key)}, if_version=None if replace else 0)
    with options.client(timeout) as client:
        # The key is written first: the store must never use a key that nobody holds.
        if piped:
            _write_key_to_pipe(client, file, text, replace=replace)
        else:
            with new_file(file) as out, disk_errors():
                out.write(text.encode())
        try:
            client.send(routes.PUT_SECRET, RECOVERY_KEY, body)
        except ClientError as error:
            failure = _key_exists_error() if error.code == "conflict" else error
            if error.exit_code not in (UNAVAILABLE, INTERRUPTED):  # otherwise the store may have accepted the key
                if piped:
                    failure.message += "; discard the key that was written to the pipe, because it decrypts nothing"
                else:
                    file.unlink()
            elif not piped:
                failure.hint = f"{failure.hint}; the key file is kept, in case the store has accepted the key"
            raise failure from None
    if piped:
        output.note(f"recovery key {key_id} was written to the pipe; keep it in two safe places outside the cluster")
    else:
        output.say(f"recovery key {key_id} is in {file}; move it off this machine, to two safe places")


def _key_exists_error() -> ClientError:
    hint = "--replace creates a new one; keep the old file as long as you keep the backups that it decrypts"
    return conflict("this store already has a recovery key", hint)


def _write_key_to_pipe(client: Client, file: Path, text: str, *, replace: bool) -> None:
    """Write the private key to a pipe. Raises ClientError.

    What a pipe has received cannot be taken back, so without `replace` this first checks that the store has no recovery
    key. The check is skipped for a user who may not read that secret; the caller's put still refuses to replace a key.
    """
    with backup_file.open_pipe(file) as write:
        if backup_file.is_stdout(file) and stat.S_ISCHR(os.fstat(sys.stdout.fileno()).st_mode):
            raise usage("standard output is a device, where the key would be lost", "specify a file, or use a pipe")
        with Tolerating("not_found", "forbidden"):
            if not replace and not client.get(routes.GET_SECRET, RECOVERY_KEY, patient=True).data.deleted:
                raise _key_exists_error()
        write(text.encode())


@backup.command("save", short_help="Save the whole store.")
@click.argument("file", type=arguments.OUTPUT, metavar="FILE|-", required=False)
@click.option(
    "--into",
    type=arguments.FOLDER,
    metavar="FOLDER",
    help="Instead of FILE: create a file in this directory, with a timestamp in its name.",
)
@click.option(
    "--verify",
    "prove",
    is_flag=True,
    help="Verify the backup before giving it its final name, and record that in the store.",
)
# The backup CronJob of 0.11.0 says --prove, and must keep working when only its image is changed.
@click.option("--prove", "prove", is_flag=True, hidden=True)
@click.option(
    "--keep", type=click.IntRange(min=1), metavar="N", help="Then remove all but the newest N backups in FOLDER."
)
@options.local_option
@options.json_and_timeout
def save(
    file: Path | None, into: Path | None, prove: bool, keep: int | None, local: bool, as_json: bool, timeout: float
) -> None:
    """Save all secrets as they are at one moment, with their history and grants, to FILE or a pipe.

    FILE appears only when it is complete, and only its owner can read it. Its values are encrypted: the store or the
    recovery key decrypts them. `safe backup verify` checks that it can be restored.

    \b
    For a nightly job:
      safe backup save --into /backups --verify --keep 14
    From the last node, before `safe recover`; it may lack the latest changes:
      safe backup save last.backup --local --verify
    """
    file = _choose_destination(file, into, prove=prove, keep=keep)
    if backup_file.is_pipe(file):
        _save_to_pipe(file, timeout, local=local)
        return
    with new_file(file) as out, options.client(timeout) as client:

        def write_backup(chunks: Iterator[bytes]) -> None:
            with disk_errors():  # a retry starts the download again
                out.seek(0)
                out.truncate()
            for chunk in with_progress(chunks):
                with disk_errors():
                    out.write(chunk)

        stale = _download(client, write_backup, local=local)
        saved = _reopen_from_disk(out)
        if prove:
            _verify_in_store(client, saved, local=local)
    removed: list[str] = []
    if keep is not None and stale:
        output.note("note: no older backup was removed, because this one may be out of date")
    elif keep is not None:
        with disk_errors("removed"):
            removed = backup_file.remove_old_backups(file.parent, file, keep, time.time())
    if as_json:
        header_fields = {
            key: saved.header[key] for key in ("made_ms", "cluster", "store", "index", "secrets", "release")
        }
        results = {"proved": prove, "removed": removed, "stale": stale}
        output.say_json({"file": str(file), "bytes": saved.size, **header_fields, **results})
    else:
        verify = shell.quoted("safe", "backup", "verify", str(file))
        proof = "every value in it can be decrypted" if prove else f"`{verify}` checks it"
        secrets = output.counted(saved.header["secrets"], "secret")
        output.advise(f"{file}: {secrets} (including {OWN_SECRETS_NOTE}), {output.size(saved.size)}; {proof}")
        if removed:
            output.say(f"removed {first_few(removed)}")


def _choose_destination(file: Path | None, into: Path | None, *, prove: bool, keep: int | None) -> Path:
    """Return the path to save the backup to. Raises ClientError for options that conflict."""
    if (file is None) == (into is None):
        raise usage("give exactly one destination for the backup", "FILE, - for a pipe, or --into FOLDER")
    if keep is not None and (into is None or not prove):
        raise usage(
            "--keep removes older backups from a directory", "so it needs --into FOLDER, and --verify for the new one"
        )
    if into is not None:
        if not os.path.isdir(into):
            raise usage("--into is not a directory", "create the directory first")
        return backup_file.timestamped_path(into, time.time())
    assert file is not None
    if prove and backup_file.is_pipe(file):
        raise usage("a pipe cannot be read back", "`safe backup verify FILE` verifies the saved file")
    return file


def _download(client: Client, consume: Callable[[Iterator[bytes]], None], *, local: bool) -> bool:
    """Stream a backup to `consume`, and return whether it may be stale. Raises ClientError."""
    answer = client.download(routes.SAVE_BACKUP, consume, queries.ReadQuery(consistency=options.consistency(local)))
    if answer.stale:
        output.note(f"warning: {answer.server} has no quorum or is lagging, so this backup may be stale")
    elif local:
        output.note(f"note: this is the copy on {answer.server}; it may lack the most recent changes")
    return answer.stale


def _reopen_from_disk(out: BinaryIO) -> Backup:
    """Flush the file and evict it from the page cache, so that verification reads the disk. Raises ClientError."""
    with disk_errors():
        out.flush()
        os.fsync(out.fileno())
        if hasattr(os, "posix_fadvise"):
            os.posix_fadvise(out.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    return Backup(out)


def _verify_in_store(client: Client, saved: Backup, *, local: bool) -> None:
    """Have the store decrypt every value of the backup, and record the verification. Raises ClientError.

    Recording needs a quorum and free space. Failing to record is tolerated with --local, or if the store is full.
    """
    contents = client.upload(routes.VERIFY_BACKUP, saved.upload())
    show_notes(contents)
    if contents.noted:  # the store has recorded the verification; otherwise `not_noted` is the error code
        return
    if contents.not_noted == "too_large":
        output.note(
            "warning: the backup is verified, but the store is full and cannot record that; see `safe quota list`"
        )
        return
    if not local:
        hint = "run it again; `safe status` shows whether there is a quorum"
        message = "the backup is intact, but the store could not record it"
        raise ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint=hint)
    output.note("note: the backup is verified, but the store cannot record that without a quorum")


def _save_to_pipe(file: Path, timeout: float, *, local: bool) -> None:
    """Stream a backup to a pipe. A pipe cannot be rewound, so a retry fails once any data has been written."""
    has_written = False
    with backup_file.open_pipe(file) as write, options.client(timeout) as client:

        def write_backup(chunks: Iterator[bytes]) -> None:
            nonlocal has_written
            if has_written:
                hint = "start again: the output so far is incomplete, and `safe backup verify` would reject it"
                raise ClientError("the connection was lost", code="unavailable", exit_code=UNAVAILABLE, hint=hint)
            for chunk in with_progress(chunks):
                has_written = True
                write(chunk)

        _download(client, write_backup, local=local)


@backup.command("verify", short_help="Verify a backup and show its contents.")
@click.argument("file", type=arguments.PATH, metavar="FILE|-")
@options.key_option
@options.json_and_timeout
def verify(file: Path, key_file: Path | None, as_json: bool, timeout: float) -> None:
    """Read a whole backup, decrypt every value in it, and show its age and contents.

    The store that created it decrypts it and records the verification. With the recovery key, no store is needed. Exit
    code 1: the backup is damaged or cannot be decrypted.
    """
    opened = click.get_current_context().with_resource(backup_file.open_backup(file))
    if key_file is not None:
        contents = _verify_offline(opened, recovery.decrypt_backup_key(opened.header, key_file))
    else:
        with options.client(timeout) as client:
            try:
                contents = client.upload(routes.VERIFY_BACKUP, opened.upload())
            except ClientError as error:
                if error.exit_code == UNAVAILABLE:
                    alternative = "with the recovery key no store is needed: --recovery-key FILE"
                    error.hint = f"{error.hint}; {alternative}".lstrip("; ")
                raise
    show_notes(contents)
    if as_json:
        output.say_json({"ok": True, "file": str(file), **to_json(contents)})
        return
    namespaces = ", ".join(
        f"{name} {count}" + (f" ({OWN_SECRETS_NOTE})" if name == quota.OWN else "")
        for name, count in contents.namespaces.items()
    )
    others = output.counted(
        # A restore writes one version of each secret, and none of the others.
        contents.versions - contents.secrets,
        "older version or deleted secret, which is",
        "older versions and deleted secrets, which are",
    )
    output.say(f"{'the backup' if str(file) == '-' else file} is intact, and every value in it can be decrypted")
    rows = [
        ("made", f"{output.when(contents.made_ms)}, {output.ago(time.time() - contents.made_ms / 1000)}"),
        ("by", f"store {contents.store} ({contents.cluster}), version {contents.release}, at index {contents.index}"),
        (
            "secrets",
            f"{contents.secrets} in {output.counted(len(contents.namespaces), 'namespace')}: {namespaces or '-'}",
        ),
        ("besides", f"{others} not restored"),
        ("decrypts with", f"its store, or recovery key {' or '.join(contents.recovery_keys)}"),
    ]
    output.say(output.pairs(rows))


backup.add_command(restore)


def _verify_offline(opened: Backup, key: bytes) -> Contents:
    """Verify a backup without a store, by running `safe-node verify-backup` with its key. Raises ClientError."""
    descriptor = opened.file.fileno()
    os.lseek(descriptor, 0, os.SEEK_SET)  # on macOS, /dev/fd shares the position
    command = [sys.executable, "-P", "-m", "raftsafe.node", "verify-backup", f"/dev/fd/{descriptor}"]
    with signals.as_interrupt():  # so that the process ends with this one
        process = subprocess.run(
            command, input=key.hex(), capture_output=True, text=True, check=False, pass_fds=[descriptor]
        )
    if process.returncode == 0:
        return decode(json.loads(process.stdout), Contents, "safe-node")
    # The process reports an error as "safe-node: MESSAGE", optionally followed by a line "hint: HINT".
    message, _, hint = process.stderr.strip().partition(f"\n{HINT}")
    message = message.rpartition(NODE_ERROR)[2] or "it could not be verified"
    raise ClientError(message, code="invalid", exit_code=REFUSED, hint=hint)


def first_few(names: Sequence[str]) -> str:
    """Join the first few names, followed by "..." if there are more."""
    return ", ".join(names[:MAX_NAMES_SHOWN]) + (", ..." if len(names) > MAX_NAMES_SHOWN else "")
