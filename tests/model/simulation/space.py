"""Full volumes, whose members delete their files and write them again (node/raftsafe/node/raft/reclaim.py)."""

from typing import Any

from raftsafe.node.raft import reclaim

from .damage import count

# A run lasts 12 s. A short range also makes members pause at the same time.
reclaim._DELAY_SECONDS = (0.1, 0.3)
PLENTY = 1 << 30


def no_reserve(campaign: Any) -> float:
    """On any number of members. One that has deleted its files may die before it has rewritten them."""
    world, rng = campaign.world, campaign.world.rng
    nodes = [node for node in campaign.wanted() if node.up and not (node.vanished or node.damaged)]
    chosen = rng.sample(nodes, min(len(nodes), rng.choice((1, 1, 2, 5))))
    for node in chosen:
        node.full = rng.random() < 0.5
        # If its own state is too large, only a snapshot from the leader helps.
        own_size = PLENTY + 1 if node.full and rng.random() < 0.5 else 0
        node.core.reclaim.shortage = reclaim.Shortage(node.full, True, node.full, own_size, PLENTY)
        world.at(2.0, lambda node=node: _end_shortage(node))
    if len(chosen) == 1 and campaign.may_lose(chosen[0]) and rng.random() < 0.5:
        _kill_while_rewriting(campaign, chosen[0], until=world.now + 2.0)
    elif rng.random() < 0.5:
        world.at(rng.uniform(0.0, 0.4), rng.choice((campaign.kill_leader, campaign.partition, campaign.hand_over)))
    return 2.1


def _end_shortage(node: Any) -> None:
    node.full = False
    if node.up:
        node.core.reclaim.shortage = reclaim.Shortage(largest_snapshot=PLENTY)


def _kill_while_rewriting(campaign: Any, node: Any, until: float) -> None:
    world = campaign.world
    if node.up and node.core.reclaim.rewriting and (node.writing_anew or world.rng.random() < 0.05):
        campaign.wiped = node
        campaign._kill(node, 0.3, power=world.rng.random() < 0.5)
        count(world, "died reclaiming")
    elif world.now < until:
        world.at(0.001, lambda: _kill_while_rewriting(campaign, node, until))


def discard(node: Any) -> None:
    """As `Disk.discard`, once the write at the disk has ended or failed."""
    world, epoch = node.world, node.epoch
    node.wal.prepare_discard()

    def delete() -> None:
        if node.epoch != epoch:
            return
        if node.busy:
            world.at(0.001, delete)
            return
        world.witness.discards(node.core, world.committed)
        count(world, "reclaimed for a transfer" if node.core.receiver.offered else "reclaimed")
        node.vanished = True
        node.snapshots.vanish()
        node.core.disk_checked(node.wal.discard())
        node.core.reclaim.deleted()
        _end_shortage(node)
        node._look()

    world.at(world.rng.uniform(0.0, 0.05), delete)
