"""The real store as the simulation's state machine, and the commands that clients send to it."""

import hashlib

import msgpack

from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.commands import RID_SIZE
from raftsafe.node.store.store import Store


def _request_id(rid: bytes) -> bytes:
    return hashlib.sha256(rid).digest()[:RID_SIZE]


def put(rid: bytes, key: str, value: bytes) -> bytes:
    return encode(put_command(_request_id(rid), key, value))


def put_command(rid: bytes, key: str, value: bytes, canary: bool = False) -> commands.Put:
    """A put whose sealed bytes are the value itself: the store never looks into them."""
    return commands.Put(
        rid=rid,
        t=0,
        actor="client",
        name=f"sim/{key}",
        fields=(("value", len(value)),),
        generation=1,
        write_id=rid,
        sealed=value,
        grants=("sim/web",),
        canary=canary,
    )


def version_of(result: bytes) -> int:
    answer = msgpack.unpackb(result)
    assert answer["ok"], answer
    return int(answer["version"])


def get(machine: Store, key: str) -> tuple[int, bytes]:
    record = machine.get(f"sim/{key}")
    return (0, b"") if record is None else (record.version, record.sealed)


def retried(machine: Store, rid: bytes) -> int:
    """The version that a retry of this put would be told; 0 if it would be done again."""
    result = machine.answered(_request_id(rid))
    return 0 if result is None else version_of(result)
