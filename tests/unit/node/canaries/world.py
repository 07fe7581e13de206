"""A real store whose log is applied at once, and the Raft of its three nodes."""

import json
from types import SimpleNamespace
from typing import Any

import msgpack

from raftsafe.model.errors import Retry
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store

from ....fakes.records import built

NODES = ("safe-0", "safe-1", "safe-2")
NAME = "shop/db"


class World:
    def __init__(self, level: int = NEWEST) -> None:
        self.now = 1000.0
        self.store = Store()
        self.clock: Any = SimpleNamespace(now=lambda: self.now, wall_ms=lambda: self.wall_ms, token=self.token)
        self.announcements: dict[str, dict[str, Any]] = {}
        self.leader = NODES[0]
        self.gone: set[str] = set()
        self.stale: set[str] = set()
        self.quorum = True
        self.answers_lost = False
        """Commands are applied, and their proposer is not told."""
        self.raise_level(level)

    @property
    def wall_ms(self) -> int:
        return int(self.now * 1000)

    @property
    def record(self) -> Record:
        return self.secret(NAME)

    def secret(self, name: str) -> Record:
        found = self.store.get(name)
        assert found is not None
        return found

    def token(self, size: int) -> bytes:
        return self.store.index.to_bytes(size, "big")

    def origin(self) -> Any:
        return {"rid": self.token(16), "actor": "me", "t": self.wall_ms}

    def do(self, kind: Any, **fields: Any) -> dict[str, Any]:
        return self.apply(built(kind, **self.origin() | fields))

    def apply(self, command: Any) -> dict[str, Any]:
        answer: dict[str, Any] = msgpack.unpackb(self.store.apply(self.store.index + 1, encode(command, NEWEST)))
        return answer

    def raise_level(self, level: int) -> None:
        self.do(commands.RaiseLevel, level=level, release=RELEASES[level])


class Raft:
    def __init__(self, world: World, name: str) -> None:
        self._world = world
        self._name = name

    @property
    def leading(self) -> bool:
        return self._world.leader == self._name

    @property
    def has_quorum(self) -> bool:
        return self._world.quorum

    @property
    def stale(self) -> bool:
        return self._name in self._world.stale

    def status(self) -> Any:
        return SimpleNamespace(connected=[name for name in NODES if name not in self._world.gone])

    def announce(self, **parts: Any) -> None:
        own = self._world.announcements.setdefault(self._name, {})
        own.update(msgpack.unpackb(msgpack.packb(parts), use_list=False))

    def announcements(self) -> dict[str, Any]:
        return {name: self._world.announcements.get(name, {}) for name in NODES}

    async def propose(self, command: bytes, timeout: float) -> bytes:
        if not self._world.quorum:
            raise Retry("no quorum")
        result = self._world.store.apply(self._world.store.index + 1, command)
        if self._world.answers_lost:
            raise Retry("the leader has changed").unsure()
        return result


def content(fields: dict[str, str]) -> dict[str, Any]:
    """Return the part of a Put that has these fields, unencrypted."""
    sealed = json.dumps(fields).encode()
    sizes = tuple(sorted((field, len(text)) for field, text in fields.items()))
    return {"fields": sizes, "generation": 1, "sealed": sealed}


def open_value(name: str, generation: int, write_id: bytes, sealed: bytes) -> dict[str, bytes]:
    return {field: value.encode() for field, value in json.loads(sealed).items()}
