"""Crashes nodes at moments that random faults rarely hit, such as between an acknowledgement and its disk write.

A node that acknowledges too early is caught only if it dies at once. So these faults slow down the disks, watch the
outgoing messages, and crash the node just after one. A correct node loses nothing. They use only the calls that a
node's driver may make.
"""

from typing import Any

from raftsafe.node.raft.interfaces import NOOP
from raftsafe.node.raft.state import READ

# More entries than a snapshot leaves in the log, and a lone leader's tail that is longer than what the others write.
SOME, MANY = 30, 100
PROMISES = ("vote_response", "request_vote", "append_response")


def slow(node: Any, delay: float, lasting: float) -> None:
    """A disk that takes this long for a batch, for a while."""
    node.disk_delay = delay

    def recover() -> None:
        node.disk_delay = 0.001

    node.world.at(lasting, recover)


def after_a_promise(campaign: Any) -> float:
    """Slow disks, an election, and whoever promises something dies right after the message has left."""
    world, rng = campaign.world, campaign.world.rng
    kind, delay = rng.choice(PROMISES), rng.choice((0.02, 0.1))
    left = rng.randint(1, 2)

    def sent(node: Any, message: dict[str, Any]) -> None:
        nonlocal left
        if message["type"] == kind and message.get("granted", True) and left and node.up:
            left -= 1
            epoch = node.epoch
            world.at(
                rng.uniform(0.0001, 0.003), lambda: campaign.kill(node) if node.epoch == epoch and node.up else None
            )

    world.ambush = sent
    for node in world.nodes.values():
        slow(node, delay, 1.2)
    leader = world.leader()
    if kind != "append_response" and leader is not None:
        if rng.random() < 0.5:
            leader.core.handover.begin()
        else:
            campaign.kill(leader)

    def end() -> None:
        world.ambush = None

    world.at(1.2, end)
    return 1.2


def followers(world: Any, leader: Any) -> list[Any]:
    """The other voters that run, in any order."""
    found = [
        n for n in world.nodes.values() if n.up and n is not leader and n.member in leader.core.membership.config.voters
    ]
    world.rng.shuffle(found)
    return found


def leader_with_those_who_heard(campaign: Any) -> float:
    """Only just enough followers hear the leader, whose disk is slow; then leader and listeners lose power together.
    The leader is back at once and decides with those who heard nothing."""
    world, rng = campaign.world, campaign.world.rng
    leader = world.leader()
    if leader is None:
        return 0.1
    voters = followers(world, leader)
    listeners = voters[: leader.core.membership.config.quorum - 1]
    deaf = voters[len(listeners) :]
    slow(leader, rng.choice((0.2, 0.4)), 0.6)
    pairs = [(leader.name, node.name) for node in deaf]
    world.faults.cut.update(pairs)

    def strike() -> None:
        world.faults.cut.difference_update(pairs)
        for node in (leader, *listeners):
            if node.up:
                campaign.kill(node, back=0.03 if node is leader else 1.5)

    world.at(rng.uniform(0.05, 0.18), strike)
    return 1.7


def those_who_heard(campaign: Any) -> float:
    """Enough followers to commit without the leader have slow disks, and lose power together with it. They are back
    first and decide: what they had only in memory must not have counted."""
    world, rng = campaign.world, campaign.world.rng
    leader = world.leader()
    if leader is None:
        return 0.1
    voters = followers(world, leader)
    listeners = voters[: leader.core.membership.config.quorum]
    for node in listeners:
        slow(node, rng.choice((0.2, 0.4)), 0.6)

    def strike() -> None:
        for node in (*listeners, leader):
            if node.up:
                campaign.kill(node, back=1.5 if node is leader else 0.03)

    world.at(rng.uniform(0.05, 0.18), strike)
    return 1.7


def laggard_campaigns(campaign: Any) -> float:
    """A follower misses some commits. It is back when the leader dies, and is the first to ask for votes."""
    world = campaign.world
    leader = world.leader()
    if leader is None or not (voters := followers(world, leader)):
        return 0.1
    laggard = voters[0]
    world.faults.cut.add((leader.name, laggard.name))
    write(leader, SOME)

    def strike() -> None:
        world.faults.cut.discard((leader.name, laggard.name))
        campaign.kill(leader, back=0.4)
        world.at(0.002, time_out)

    def time_out() -> None:
        if laggard.up and not laggard.paused:
            laggard.core.election.reset_timer(0.0, 0.0)
            laggard.step()

    world.at(0.1, strike)
    return 0.5


def process_then_power(campaign: Any) -> float:
    """A process dies with its last batch in the page cache alone, goes on from there, and then the power fails."""
    world = campaign.world
    node = campaign._leader_or_some()
    slow(node, 0.1, 0.2)
    world.at(0.1, lambda: campaign.kill(node, back=0.02, power=False))
    world.at(0.1 + world.rng.uniform(0.05, 0.3), lambda: campaign.kill(node))
    return 0.5


def only_listener_wiped(campaign: Any) -> float:
    """One of two followers hears the leader, and loses its disk just before the leader loses power. What both had is
    now on the leader's disk alone: the new disk and the deaf follower must not decide without it."""
    world, rng = campaign.world, campaign.world.rng
    leader, nodes = world.leader(), campaign.wanted()
    if leader not in nodes or len(nodes) != 3 or campaign.wiped_recently(leader.core.membership.config):
        return 0.1
    listener, deaf = rng.sample([node for node in nodes if node is not leader], 2)
    world.faults.cut.add((leader.name, deaf.name))

    def strike() -> None:
        world.faults.cut.discard((leader.name, deaf.name))
        if not (leader.up and leader.core.state.leading and listener.up and deaf.up):
            return
        campaign.wipe(listener, back=0.0)
        campaign.kill(leader, back=1.5)

    world.at(rng.uniform(0.1, 0.3), strike)
    return 2.0


def write(node: Any, count: int) -> None:
    """Entries that change nothing, in one batch if the node leads and nothing is under way."""
    for _ in range(count):
        node.core.propose(b"", None, NOOP)
    node.step()


def left_alone(campaign: Any) -> float:
    """A leader whom no majority hears any more writes on, and changes the members. The others elect another at once,
    and all that is cut while it is at the disk, or makes way for a snapshot that ends in the middle of it. Then the
    first one is to lead again."""
    world, rng = campaign.world, campaign.world.rng
    leader = world.leader()
    if leader is None:
        return 0.1
    config = leader.core.membership.config
    near = {leader.name, *(node.name for node in followers(world, leader)[: config.quorum - 2])}
    far = [name for name in world.nodes if name not in near]
    pairs = [pair for a in near for b in far for pair in ((a, b), (b, a))]
    world.faults.cut.update(pairs)
    for name in far:
        if world._links.get((leader.name, name)):
            world.close_link(leader.name, name, tell_b=0.001, tell_a=3.0)
    slow(leader, 0.4, 0.6)
    write(leader, MANY)
    # Nobody of this name is wanted: should the entry survive, the next leader takes it back.
    leader.core.propose_config(config.with_(learners={*config.learners, "safe-9.none"}))
    leader.step()

    def go_on(snapshot: bool) -> None:
        other = world.leader()
        if snapshot and other not in (None, leader):
            write(other, SOME)
            world.at(0.03, lambda: other.core.compaction.request() if other.up else None)

    def again() -> None:
        other = world.leader()
        if other not in (None, leader) and leader.up:
            for node in world.nodes.values():
                slow(node, 0.02, 0.5)
            other.core.handover.begin(leader.member)

    world.at(0.2, lambda: go_on(rng.random() < 0.5))
    world.at(rng.uniform(0.3, 0.4), lambda: world.faults.cut.difference_update(pairs))
    world.at(0.8, again)
    return 1.2


def overtaken_install(campaign: Any) -> float:
    """A follower has the whole of a snapshot and is slow to load it. Meanwhile its leader dies, and the next one still
    has the entries themselves: the log has gone on beyond the snapshot when that is loaded."""
    world, rng = campaign.world, campaign.world.rng
    leader = world.leader()
    if leader is None or len(voters := followers(world, leader)) < leader.core.membership.config.quorum:
        return 0.1
    late = voters[0]
    pairs = [pair for name in world.nodes for pair in ((name, late.name), (late.name, name)) if name != late.name]
    world.faults.cut.update(pairs)
    write(leader, SOME)

    def sent(node: Any, message: dict[str, Any]) -> None:
        if node is late and message["type"] == "snapshot_response" and message["offset"] == message["meta"][3]:
            # All of its bytes are there. Loading them has to wait for the thread.
            world.ambush = None
            late._snapshots_until = world.now + rng.uniform(0.3, 0.6)
            world.at(0.001, lambda: campaign.kill(leader, back=0.6))

    def end() -> None:
        world.ambush = None

    world.ambush = sent
    world.at(0.05, lambda: leader.core.compaction.request() if leader.up else None)
    world.at(0.15, lambda: world.faults.cut.difference_update(pairs))
    world.at(0.6, end)
    return 1.2


def frozen_after_a_broadcast(campaign: Any) -> float:
    """A leader freezes when it has just sent something to all, and is replaced. When it goes on, the answers to that
    are the first that it hears, and somebody wants to read: they say nothing about who leads now."""
    world = campaign.world
    leader = world.leader()
    if leader is None:
        return 0.1
    others = [name for name in world.nodes if name != leader.name]
    pairs = [pair for name in others for pair in ((name, leader.name), (leader.name, name))]

    def sent(node: Any, message: dict[str, Any]) -> None:
        if node is leader and message["type"] in ("heartbeat", "append_entries"):
            world.ambush = None
            leader.paused = True
            world.at(0.02, lambda: world.faults.cut.update(pairs))

    def go_on() -> None:
        world.ambush = None
        leader.paused = False
        newest = next(reversed(world.committed), 0)

        def answered(outcome: str, value: Any) -> None:
            assert outcome != READ or value >= newest, f"{leader.name} lets read at {value}, {newest} was committed"

        if leader.up:
            leader.core.read(answered)

    world.ambush = sent
    world.at(0.8, go_on)
    world.at(0.9, lambda: world.faults.cut.difference_update(pairs))
    return 1.0


def full_disk(campaign: Any) -> float:
    """No room: records wait, snapshots fail. Room comes back after a while."""
    world, rng = campaign.world, campaign.world.rng
    node = campaign._leader_or_some()
    node.full = True

    def room() -> None:
        node.full = False

    world.at(rng.uniform(0.3, 2.5), room)
    world.counts["full disks"] = world.counts.get("full disks", 0) + 1
    return 0.5
