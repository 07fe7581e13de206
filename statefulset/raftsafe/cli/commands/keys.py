"""`safe keys`: show and rotate the store's keys.

A key ring has the keys of one kind: the active key, older keys, and during a rotation the next key.
"""

import time
from typing import TYPE_CHECKING, Any, Final

import click
from msgspec import UNSET

from raftsafe.cli import options, parsing, printing
from raftsafe.cli.commands import kms
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import UNAVAILABLE, ClientError, old_store
from raftsafe.model.api import requests, routes
from raftsafe.model.api.answers_cluster import KeyRing, Keys
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client

KINDS: Final = {
    "root": "wraps every other key",
    "data": "encrypts the values",
    "sealing": "decrypts what `safe seal` encrypted",
    "peer-ca": "certificates between nodes",
    "server-ca": "certificates that pods and clients verify",
}
POLL_INTERVAL_SECONDS: Final = 1.0
"""How often the progress of a rotation is polled."""
MS_PER_DAY: Final = 86_400_000
ROTATION_CONTINUES_HINT: Final = "the rotation continues automatically: `safe keys status`"
COPY_IDENTITY_HINT: Final = "take a new copy of the Secret raftsafe-identity"

kind_argument = click.argument("kind", type=click.Choice(list(KINDS)), metavar="|".join(KINDS))
RETIRABLE_KINDS: Final = [kind for kind in KINDS if kind != "sealing"]


class RetirableKind(click.Choice):  # type: ignore[type-arg]  # not generic before click 8.2
    """Offers the kinds of keys that can be retired. It also accepts `sealing`, so that the store says why it cannot."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return value if value in KINDS else super().convert(value, param, ctx)


@click.group("keys", cls=parsing.Group)
def keys() -> None:
    """Show and rotate the store's keys while it runs.

    \b
      safe keys status
      safe keys rotate root       create a new key; the old one is kept
      safe keys retire root       then permanently remove the old one
    """


keys.add_command(kms.kms)


@keys.command("status", short_help="List the keys and their ages.")
@printing.headers_option
@printing.output_option("name: print only the kinds of key.")
@options.json_and_timeout
def status(as_json: bool, timeout: float) -> None:
    """Show the ID and age of each key, its older keys, and the progress of a rotation."""
    with options.client(timeout) as client:
        store_keys = client.get(routes.KEYS, patient=True).data
    if as_json:
        output.say_json(to_json(store_keys))
        return
    head = ("KEY", "ID", "IN USE SINCE", "AGE", "OLDER", "WHAT IT DOES")
    rows = [_row(ring) for ring in store_keys.keys]
    printing.table(head, rows)
    for ring in store_keys.keys:
        if text := _describe_progress(ring):
            printing.caption(f"{ring.kind}: {text}")
        if erasing := ring.erasing:
            printing.caption(f"{ring.kind}: a retired key may still be in files: {'; '.join(erasing)}")
    for line in kms.describe(store_keys) if store_keys.kms else ():
        output.advise(line)


def _row(ring: KeyRing) -> tuple[str, ...]:
    since = ring.since_ms
    age = output.counted(round((time.time() * 1000 - since) / MS_PER_DAY), "day") if since else "-"
    older = ", ".join(key.id for key in ring.older) or "-"
    return ring.kind, ring.id, output.when(since or None), age, older, KINDS.get(ring.kind, "")


def _describe_progress(ring: KeyRing) -> str:
    """Describe what a rotation is waiting for, or the user's next step; "" if there is neither.

    Retiring older sealing keys is not suggested, because existing manifests may still be encrypted for them.
    """
    blockers = "; ".join(ring.waits_for)
    if ring.next is not None:
        return f"{ring.next.id} becomes active when every node has it" + (f": {blockers}" if blockers else "")
    if ring.older and ring.kind != "sealing":
        return blockers or f"nothing needs the old key: `safe keys retire {ring.kind}` removes it"
    return ""


@keys.command("rotate", short_help="Create a new key and start using it.")
@kind_argument
@click.option("--no-wait", is_flag=True, help="Return once the rotation has started.")
@options.custom_timeout_option("How long to wait before giving up with exit code 3.")
def rotate(kind: Any, no_wait: bool, timeout: float) -> None:
    """Create a new key and start using it on every node, while the store runs.

    The old key is kept until `safe keys retire`. This command only waits: the rotation continues if it is interrupted
    or a node fails. After --timeout it exits with code 3 and names what blocks the rotation.
    """
    deadline = time.monotonic() + timeout
    with options.client(timeout) as client:
        ring = _find_ring(client.send(routes.CHANGE_KEY, body=requests.KeyChange(key=kind, action="rotate")), kind)
        if not no_wait:
            ring = _wait_for_rotation(client, kind, deadline)
    if ring.next is not None:
        output.advise(f"{kind}: {_describe_progress(ring)}")
        return
    output.say(f"{kind}: {ring.id} is in use")
    if text := _describe_progress(ring):
        output.advise(text)
    if kind != "data":
        output.note(f"next: {COPY_IDENTITY_HINT}")


@keys.command("retire", short_help="Remove an old key that is no longer needed.")
@click.argument("kind", type=RetirableKind(RETIRABLE_KINDS), metavar="|".join(RETIRABLE_KINDS))
@options.timeout_option
def retire(kind: Any, timeout: float) -> None:
    """Permanently remove the old key. This is refused while a node, a file or a value may need it.

    Exit code 0 means that no file on any node has the key. Exit code 3 after --timeout names the nodes that may still
    have it; they erase it automatically, and running this again confirms it.

    Old volumes, volume snapshots, backups and copies of the Secret raftsafe-identity can still have the key, so delete
    those yourself. Freed disk blocks are not overwritten. To make those unreadable, rotate and retire the root key
    afterwards.
    """
    with options.client(timeout) as client:
        store_keys = client.send(routes.CHANGE_KEY, body=requests.KeyChange(key=kind, action="retire"))
    ring = _find_ring(store_keys, kind)
    if _is_first_key(ring):
        output.say(f"{kind}: {ring.id} is the only one; it was never rotated, so there is nothing to retire")
        return
    if ring.erasing is UNSET:
        raise old_store()  # it cannot confirm that the key has left its files
    output.say(f"{kind}: {ring.id} is the only one")
    if kind != "data":
        older = "; older backups can be decrypted only with the recovery key" if kind == "root" else ""
        output.note(f"next: {COPY_IDENTITY_HINT} and destroy the old one{older}")


def _is_first_key(ring: KeyRing) -> bool:
    """Return whether the ring's key has never been rotated.

    Data keys are numbered from 1. Of the other kinds, only the first key was in use from the moment of its creation.
    """
    return ring.id == "1" if ring.kind == "data" else ring.since_ms == ring.made_ms


def _find_ring(store_keys: Keys, kind: str) -> KeyRing:
    return next(ring for ring in store_keys.keys if ring.kind == kind)


def _wait_for_rotation(client: Client, kind: str, deadline: float) -> KeyRing:
    """Wait until the new key is active and no value needs re-encryption, and return the ring.

    Print what the rotation waits for whenever that changes. Raises ClientError, also at `deadline` (monotonic seconds).
    """
    last_printed = ""
    while True:
        try:
            ring = _find_ring(client.get(routes.KEYS, patient=True).data, kind)
        except ClientError as error:
            if error.exit_code == UNAVAILABLE:
                error.hint = ROTATION_CONTINUES_HINT
            raise
        if ring.next is None and ring.left == 0:  # `left` counts the values that still need re-encryption
            return ring
        blockers = "; ".join(ring.waits_for)
        seconds_left = deadline - time.monotonic()
        if seconds_left <= 0:
            message = f"the new {kind} key is not in use everywhere yet: {blockers or 'the nodes are loading it'}"
            raise ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint=ROTATION_CONTINUES_HINT)
        if blockers and blockers != last_printed:
            output.note(blockers)
            last_printed = blockers
        time.sleep(min(POLL_INTERVAL_SECONDS, seconds_left))
