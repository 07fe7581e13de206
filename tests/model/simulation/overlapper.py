"""Rotations with overlap in the simulated store. Any node that believes it leads decides the next step from its own
copy. All versions that any node has held must form one history, in which adjacent versions accept each other.
"""

import itertools
import random

import msgpack
from msgspec.structs import replace

from raftsafe.model.attributes import NONE
from raftsafe.model.levels import Level
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.records import Record
from raftsafe.node.writes.generated import steps

from .world import World

NAME = "sim/overlapping"
RECIPE = replace(NONE, generate={"key": "bytes:8"}, overlap="1s")


class Overlapper:
    """It does not wait for answers, so some steps come late or twice. It is also the keyring and the clock."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.stopped = False
        self._rng = random.Random(0)
        self._serial = itertools.count(1)
        self._seen: dict[int, Record] = {}

    def wall_ms(self):
        return next(self._serial)

    def token(self, size):
        return b"overlap" + next(self._serial).to_bytes(size - 7, "big")

    def seal_value(self, name, write_id, fields):
        return 1, msgpack.packb(fields)

    def open_value(self, name, generation, write_id, sealed):
        return msgpack.unpackb(sealed)

    def next(self) -> None:
        world = self.world
        if self.stopped:
            return
        world.at(self._rng.uniform(0.0, 0.6), self.next)
        self._look()
        for node in world.nodes.values():
            if (
                node.core is not None
                and node.core.state.leading
                and not node.paused
                and node.machine.level >= Level.SECRET_ROTATION
            ):
                node.core.propose(encode(self._command(node.machine.get(NAME)), node.machine.level), lambda *_: None)
                node.step()

    def _command(self, record: Record | None) -> commands.Command:
        origin = commands.new_origin(self, "overlapper")
        if record is not None:
            return steps.next_step(
                self, self, self, origin, record, make=lambda _: {"key": self._rng.randbytes(8)}
            ).command
        fields = dict.fromkeys(("key", "key.next", "key.previous"), bytes(8))
        content = {"generation": 1, "write_id": origin["rid"], "sealed": msgpack.packb(fields), "if_version": 0}
        return commands.Put(
            **origin, name=NAME, fields=tuple((each, 8) for each in fields), attributes=RECIPE, **content
        )

    def _look(self) -> None:
        for node in self.world.nodes.values():
            if node.core is not None and (record := node.machine.get(NAME)) is not None:
                known = self._seen.setdefault(record.index, record)
                assert record == known, f"{node.name} has another rotation at index {record.index}: {record}, {known}"

    def check(self) -> None:
        """At the end."""
        self._look()
        for record in self._seen.values():
            step = ("", "next", "previous")[(record.version - 1) % 3]
            assert record.rotation.step == step, f"a step was skipped or taken twice: {record}, {record.rotation}"
            self.world.counts["rotation steps"] = self.world.counts.get("rotation steps", 0) + 1
            rows = [msgpack.unpackb(one.sealed) for one in (*record.history[-1:], record.content())]
            for one, other in itertools.permutations(rows, 2):
                assert one["key"] in other.values(), f"version {record.version} and the one before reject each other"
