"""Flips bits and truncates files, and simulates how a pod handles that while running and at startup.

The usual checks apply: the witness detects a member that starts with less than it has acknowledged.
"""

from typing import Any

from raftsafe.model.errors import Damage
from raftsafe.node.raft import end_mark, scrub, wal_reader
from raftsafe.node.raft.files import SEGMENT_SUFFIX, SET_ASIDE_SUFFIX, set_aside
from raftsafe.node.raft.state import READ

from .disk import PlainKeys

LAST_RECORD = 60
"""Bytes: the end of the log is in its last record, or just before it."""


def count(world: Any, what: str) -> None:
    world.counts[what] = world.counts.get(what, 0) + 1


# -- the pod ---------------------------------------------------------------------------------------------------------
def reread(node: Any) -> None:
    """A whole pass of the background check, as node/raftsafe/node/raft/upkeep.py has it. It misses nothing that a start would find."""
    wal, files = node.wal, node.files

    def read(name: str, offset: int, size: int) -> bytes:
        return bytes(files.cache[name][offset : offset + size])

    newest, written = max(wal.written.items())
    name = wal_reader.file_name(newest)
    checks = [*scrub.segment_checks(read, wal.written), (name, scrub.check_zeros(read, name, written.end))]
    for name, what in scrub.ScrubPass(checks).step(1 << 30):
        if (trouble := wal.mark_damaged(name, what)) is not None:
            node.core.disk_checked(trouble)
    if not node.snapshots.verify():
        node.core.rewrite.replace_snapshot()
    elif not wal.needs_rewrite and node.damaged:
        wal_reader.read(files, PlainKeys(node.world.rng))
        node.damaged = False
    assert node.damaged or not wal.needs_rewrite, f"{node.name} calls healthy files damaged"


def delete_set_aside(node: Any, *, voting: bool = True) -> None:
    """Once it votes, and with each erasure."""
    if node.core.membership.is_voter or not voting:
        for name in node.files.names():
            if name.endswith(SET_ASIDE_SUFFIX):
                node.files.unlink(name)
                node.files.sync_names()


def rejoin(node: Any, damage: Damage) -> None:
    """As node/raftsafe/node/raft/rejoin.py: ask a leader that has this member for a read index, again and again."""
    world, epoch = node.world, node.epoch
    assert node.damaged, f"{node.name} calls healthy files damaged: {damage.message}"

    def answered(outcome: str, _: Any) -> None:
        if outcome == READ:
            world.at(0.001, lambda: begin_again(node) if node.epoch == epoch else None)

    def ask() -> None:
        if node.epoch != epoch:
            return
        world.at(0.25, ask)
        leader = world.leader()
        if leader is None or {(node.name, leader.name), (leader.name, node.name)} & world.faults.cut:
            return
        if damage.member in ("", *leader.core.replication.progress):
            leader.core.read(answered)
            leader.step()

    world.at(0.05, ask)


def begin_again(node: Any) -> None:
    set_aside(node.files)
    node.snapshots.files = []
    node.generation += 1
    node.made_ms = round(node.world.now * 1000)
    node.best_hard, node.damaged = (0, None), False
    node.new_origin()
    count(node.world, "set aside")
    node.start()


# -- the faults ------------------------------------------------------------------------------------------------------
def _harm(node: Any, end: int, *, truncate: bool) -> None:
    """One file; half of the time the end of the log, where the records of its newest segment reach to `end`."""
    rng, files = node.world.rng, node.files
    segments = [name for name in files.names() if name.endswith(SEGMENT_SUFFIX)]
    node.damaged, chance = True, rng.random()
    if chance < 0.15 and node.snapshots.files:
        node.snapshots.harm(rng, truncate=truncate)
        return
    name = segments[-1] if chance > 0.5 else rng.choice([*segments, end_mark.NAME])
    size = len(files.cache[name])
    at = rng.randrange(max(0, min(end, size) - LAST_RECORD), min(end, size)) if chance > 0.5 else rng.randrange(size)
    if truncate:
        files.shorten(name, rng.choice((at, at, 0)))
    else:
        files.flip(name, at, rng.randrange(8))


def one_disk(campaign: Any) -> float:
    """While the node is down, or while it runs; then it may die before or during the repair."""
    world, rng = campaign.world, campaign.world.rng
    node, truncate = world.nodes[rng.choice(campaign.base)], rng.random() < 0.5
    if not campaign.may_lose(node):
        return 0.1
    campaign.wiped, end = node, node.wal._size
    count(world, "damaged")
    if rng.random() < 0.5:
        node.crash(power=rng.random() < 0.7)
        _harm(node, end, truncate=truncate)
        world.at(0.2, node.start)
        return 1.0
    _harm(node, end, truncate=truncate)
    # Writing on behind a cut leaves zeros. After a power loss within that second they cannot be told from writes that
    # never arrived (docs/internals/raft.md), so only the process may die until the node has looked.
    node.vanished = truncate
    until = world.now + rng.uniform(0.0, 3.0)

    def notice() -> None:
        """Soon, since segments are dropped within a second here."""
        if node.up and node.busy:
            world.at(0.001, notice)
        elif node.up and not node.wal.needs_rewrite and not node._unnoticed:
            node._look()

    if rng.random() < 0.7:
        world.at(rng.uniform(0.0, 0.05), notice)

    def strike() -> None:
        if node.up and node.damaged and (node.writing_anew or world.now >= until):
            node.crash(power=not node.vanished and rng.random() < 0.5)
            world.at(0.2, node.start)
        elif node.up and node.damaged:
            world.at(0.01, strike)

    if rng.random() < 0.5:
        node.disk_delay = 0.05
        world.at(1.5, lambda: setattr(node, "disk_delay", 0.001))
        strike()
    return 1.5


def most_disks(campaign: Any) -> float:
    """Nobody may confirm anything, and every byte stays: when the bits flip back, the store goes on."""
    world = campaign.world
    wanted = campaign.wanted()
    if not campaign.may_lose(None) or {node.name for node in wanted} != set(campaign.base):
        return 0.1
    victims = world.rng.sample(wanted, len(wanted) // 2 + 1)
    for node in victims:
        node.crash()
    oldest = [min(name for name in node.files.names() if name.endswith(SEGMENT_SUFFIX)) for node in victims]
    if any(len(node.files.cache[name]) <= 40 for node, name in zip(victims, oldest, strict=True)):
        for node in victims:  # the crash has left nothing to damage
            node.start()
        return 0.1
    for node, name in zip(victims, oldest, strict=True):
        node.damaged = True
        node.files.flip(name, 40, 0)
        kept = {each: bytes(data) for each, data in node.files.cache.items()}
        node.start()

        def restore(node: Any = node, name: str = name, kept: Any = kept) -> None:
            assert not node.up and node.files.cache == kept, f"{node.name} has not kept every byte"
            node.files.flip(name, 40, 0)
            node.damaged = False
            node.start()

        world.at(1.0, restore)
    count(world, "most damaged")
    return 1.2
