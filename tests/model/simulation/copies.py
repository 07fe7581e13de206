"""Puts old copies of volumes back, and simulates how a pod handles that.

The usual checks apply: every leader has every committed entry, and the history is linearizable. `World.after_step` adds
that no member diverges, and that no original is taken for a copy. test_copies.py has the copies that show no sign.
"""

from typing import Any

from . import damage


class Copy:
    """A snapshot of a pod's disk, as a power loss would leave it."""

    def __init__(self, node: Any) -> None:
        self._node = node
        self._files = {name: node.files.durable.get(name, b"") for name in sorted(node.files.synced_names)}
        self._snapshots, self._term_starts = list(node.snapshots.files), node.term_starts

    def restore(self, *, shows: bool) -> None:
        """Stop the pod, and replace its disk. `shows`: the file `origin` tells the next start that it is a copy."""
        node = self._node
        node.crash()
        node.files.durable, node.files.synced_names = dict(self._files), set(self._files)
        node.files.cache = {name: bytearray(data) for name, data in self._files.items()}
        node.snapshots.files, node.term_starts = list(self._snapshots), self._term_starts
        node.is_copy, node.has_forgotten, node.best_hard = shows, True, (0, None)


def serve(node: Any) -> None:
    """After each step, as node/raftsafe/node/raft/{stepper,peers,disk}.py do."""
    world, restores, epoch = node.world, node.core.restores, node.epoch
    node.is_copy, node.diverged, node.term_starts = restores.is_copy, restores.diverged, node.core.log.term_starts

    def rejoin() -> None:
        if node.epoch == epoch:
            node.crash(power=False)
            damage.begin_again(node)

    if restores.may_set_aside:
        world.at(0.001, rejoin)
    if restores.must_greet_again:
        restores.must_greet_again = False
        for other in world.nodes:
            if world._links.get((node.name, other)):
                world.close_link(node.name, other, tell_b=0.001, tell_a=0.0)


def forget_writes(campaign: Any, *, shows: bool = True, holders_back: float | None = 1.5) -> float:
    """One disk forgets writes that a bare majority has. With those that missed them, it is a majority too.

    The others that have the writes stop, and return after `holders_back` seconds. With None, they keep running.
    """
    world, rng = campaign.world, campaign.world.rng
    restored = world.nodes[rng.choice(campaign.base)]
    if not campaign.may_lose(restored):
        return 0.1
    others = [node for node in campaign.wanted() if node is not restored]
    absent = rng.sample(others, len(others) // 2)
    copy, generation = Copy(restored), restored.generation
    for node in absent:
        node.crash()

    def strike() -> None:
        if restored.generation == generation and not restored.vanished and world.now < campaign.duration:
            damage.count(world, "old copies")
            campaign.wiped = restored
            copy.restore(shows=shows)
            for node in others if holders_back is not None else ():
                campaign.kill(node, holders_back)
        for node in (restored, *absent):
            node.start()

    world.at(1.0, strike)
    return 1.2 + (holders_back or 0.0)


def move_all(campaign: Any) -> float:
    """All pods stop, and get copies of their disks, as with another storage class. One of them may start late."""
    world = campaign.world
    nodes = campaign.wanted()
    if not campaign.may_lose(None) or len(nodes) != len(campaign.base):
        return 0.1
    damage.count(world, "all moved")
    campaign.wiped = late = world.rng.choice(nodes)
    for node in nodes:
        campaign.kill(node, world.rng.choice((0.05, 1.2)) if node is late else 0.05)
        node.is_copy = True
    return 1.5
