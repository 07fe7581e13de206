"""Clients of the simulated store. Each runs puts and gets in sequence, and records the responses."""

from typing import TYPE_CHECKING, Any

from raftsafe.node.raft.state import APPLIED, READ

from .history import Operation
from .machine import get, put, version_of

if TYPE_CHECKING:
    from .campaign import Campaign

KEYS = 4


class Client:
    """Puts and gets one after the other, retrying with the same request id wherever a leader may be."""

    def __init__(self, campaign: Campaign, number: int) -> None:
        self.campaign, self.number = campaign, number
        self.serial = 0
        self.stopped = False
        self.attempts = 0

    def next(self) -> None:
        world = self.campaign.world
        if self.stopped:
            return
        self.serial += 1
        key = f"k{world.rng.randrange(KEYS)}"
        kind = "put" if world.rng.random() < 0.6 else "get"
        # A put is known by its value.
        self.rid = f"{self.number}:{self.serial}".encode()
        self.operation = Operation(self.number, kind, key, self.rid if kind == "put" else b"", world.now)
        self.deadline = world.now + 4.0
        self.campaign.history.append(self.operation)
        self.attempt()

    def attempt(self) -> None:
        world, operation = self.campaign.world, self.operation
        if world.now > self.deadline:
            # The outcome stays unknown: it may take effect at any later time.
            world.at(world.rng.uniform(0.0, 0.1), self.next)
            return
        # What is asked of a frozen process is the first thing that it hears when it goes on.
        frozen = world.rng.random() < 0.2
        up = [n for n in world.nodes.values() if n.core is not None and (frozen or not n.paused)]
        leading = [n for n in up if n.core is not None and n.core.state.leading]
        choice = leading if leading and world.rng.random() < 0.9 else up
        if not choice:
            world.at(0.05, self.attempt)
            return
        node = world.rng.choice(choice)
        assert node.core is not None
        asked = (operation, self.rid)
        self.attempts += 1
        attempt = self.attempts
        request, newest = (node.name, node.epoch, self.number, attempt), next(reversed(world.committed), 0)
        self.campaign.open.add(request)

        def answered(outcome: str, value: Any) -> None:
            self.campaign.open.remove(request)  # a second answer raises
            assert outcome != READ or value >= newest, (
                f"read at {value}, when {newest} was committed before it was asked"
            )
            if (self.operation, self.rid) != asked or operation.end is not None:
                return
            if outcome == APPLIED:
                self.finish(version_of(value), operation.value)
            elif outcome == READ:
                self.read_at(node, node.epoch, value)
            else:
                world.at(world.rng.uniform(0.01, 0.05), lambda: self.again(asked, attempt))

        if operation.kind == "put":
            node.core.propose(put(self.rid, operation.key, operation.value), answered)
        else:
            node.core.read(answered)
        epoch = node.epoch
        # The answer may never come (a message lost, the node cut off): ask elsewhere.
        world.at(1.0, lambda: self.again(asked, attempt))
        world.at(0.0, lambda: node.step() if node.epoch == epoch and not node.paused else None)

    def again(self, asked: Any, attempt: int) -> None:
        """Only the newest attempt is followed by another: each has two reasons to, and seconds without a leader would
        make thousands of them."""
        current = (self.operation, self.rid) == asked and self.attempts == attempt
        if current and self.operation.end is None and not self.stopped:
            self.attempt()

    def read_at(self, node: Any, epoch: int, index: int) -> None:
        asked, operation = (self.operation, self.rid), self.operation
        world = self.campaign.world

        def look() -> None:
            if (self.operation, self.rid) != asked or operation.end is not None or node.epoch != epoch:
                return
            if node.core.state.last_applied < index:
                world.at(0.005, look)
                return
            version, value = get(node.machine, operation.key)
            self.finish(version, value)

        look()

    def finish(self, version: int, value: bytes) -> None:
        world = self.campaign.world
        self.operation.version, self.operation.value, self.operation.end = version, value, world.now
        world.at(world.rng.uniform(0.0, 0.06), self.next)
