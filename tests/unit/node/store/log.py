"""A store with a fake log, which gives each command a new request ID and the next index."""

import itertools
from typing import Any

import msgpack

from raftsafe.node.store import commands as c
from raftsafe.node.store import proposing
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.verdict import Passed, Untried

from ....fakes.plans import passed
from ....fakes.records import built
from ....fakes.stores import new_store

CANARY = b"CANARY-sealed-bytes"


class Log:
    """`do` applies a command and returns its answer, unpacked."""

    def __init__(self, level: int = NEWEST, **limits: int) -> None:
        self.store = new_store(level, **limits)
        self._rids = itertools.count(1)

    def common(self, t: int = 1000) -> dict[str, Any]:
        return {"rid": next(self._rids).to_bytes(16, "big"), "t": t, "actor": "system:serviceaccount:ops:admin"}

    def put(self, name: str = "a/b", t: int = 1000, **more: Any) -> c.Put:
        values = {"fields": (("value", 3),), "generation": 1, "write_id": b"w" * 16, "sealed": CANARY, **more}
        return self.make(c.Put, name, t, **values)

    def make(self, kind: type[Any], name: str = "a/b", t: int = 1000, **more: Any) -> Any:
        return built(kind, name=name, **self.common(t), **more)

    def advancement(self, plan: Plan, name: str = "a/b", t: int = 1000) -> c.Command:
        """Return the command with which the leader stores a plan, at the store's level."""
        return proposing.advancement(self.store.get(name), plan, self.common(t), self.store.level)

    def settlement(self, verdict: Passed | Untried | None = None, name: str = "a/b", t: int = 1000) -> c.Command:
        """Return the command with which the leader ends a canary, by default as passed."""
        return proposing.settlement(
            self.store.get(name), verdict or passed("a/web-0"), self.common(t), self.store.level
        )

    def key(self, generation: int, wrapped: bytes = b"wrapped") -> c.AddKey:
        return c.AddKey(generation=generation, wrapped=wrapped, **self.common())

    def do(self, command: c.Command) -> dict[str, Any]:
        packed = encode(command, NEWEST)  # these tests check a command's effect, not its level
        answer: dict[str, Any] = msgpack.unpackb(self.store.apply(self.store.index + 1, packed))
        return answer

    def version(self, command: c.Command) -> int:
        answer = self.do(command)
        assert answer["ok"], answer
        version: int = answer["version"]
        return version

    def code(self, command: c.Command) -> str:
        """Return the code of a rejection, and check that it changed only the remembered responses."""
        before, size = list(self.store.list()), self.store.stored_bytes
        self.store.drain_changes()
        answer = self.do(command)
        assert set(answer) == {"ok", "code", "message", "hint"} and not answer["ok"] and answer["hint"], answer
        assert self.store.list() == before and self.store.stored_bytes == size and not self.store.drain_changes()
        code: str = answer["code"]
        return code
