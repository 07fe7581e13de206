"""Puts and purges secrets. Whenever a node reports a purge as complete, its disk is searched for the value."""

import functools
from typing import Any

import msgpack

from raftsafe.node.raft.state import APPLIED
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode

from .machine import put_command
from .pod import SimNode
from .world import World


class Purger:
    """`purged`: value -> log index of its purge. The simulated cipher leaves values readable."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.stopped = False
        self.purged: dict[bytes, int] = {}
        self._serial = 0
        # Some runs are quiet, so that followers also catch up from a long log.
        self._pace = world.rng.choice((0.5, 2.0, 8.0))
        world.erase_every = world.rng.choice((0.2, 1.0, 4.0))
        world.erased = self.search

    def next(self) -> None:
        world = self.world
        if self.stopped:
            return
        world.at(world.rng.uniform(0.0, self._pace), self.next)
        for node in world.nodes.values():
            if node.core is not None:
                self.search(node)
                if world.rng.random() < 0.1:
                    node.core.erasure.expedite(node.machine.erased)
                node.core.erasure.short_of_space |= world.rng.random() < 0.05  # as on a volume that is nearly full
        self._serial += 1
        key, value = f"gone-{self._serial}", b"<purge me %d>" % self._serial
        purge = commands.Purge(rid=b"purge %10d" % self._serial, t=0, actor="purger", name=f"sim/{key}")
        later = functools.partial(self._propose, purge, functools.partial(self._answered, value))
        self._propose(put_command(b"put %12d" % self._serial, key, value), lambda *_: None)
        world.at(world.rng.uniform(0.0, 1.0), later)

    def _propose(self, command: commands.Command, answered: Any) -> None:
        node = self.world.leader()
        if node is not None and node.core is not None and not self.stopped:
            node.core.propose(encode(command), answered)
            node.step()

    def _answered(self, value: bytes, outcome: str, result: Any) -> None:
        if outcome == APPLIED and (answer := msgpack.unpackb(result))["ok"]:
            self.purged[value] = answer["index"]

    def search(self, node: SimNode) -> None:
        """In the page cache, in what a power loss would bring back, in snapshots, and in the log in memory, which may be
        written again."""
        files = [*node.files.cache.values(), *node.files.durable.values(), *node.snapshots.contents()]
        files += [data for data, _, _ in node.core.log.entries]
        held, done = b"".join(files), node.core.erasure.done
        left = [value for value, index in self.purged.items() if index <= done and value in held]
        assert not left, f"{node.name} has erased up to {done}, and its disk holds {left}"

    def check(self, nodes: list[SimNode]) -> None:
        """At the end: without another write, every purged value leaves every disk."""
        erased = self.world.run(120.0, until=lambda: all(n.up and not n.core.erasure.pending for n in nodes))
        assert erased, f"purged values stay on the disks: {self.world.describe()}"
        for node in nodes:
            assert node.core.erasure.done >= max(self.purged.values(), default=0), f"{node.name} missed a purge"
            self.search(node)
