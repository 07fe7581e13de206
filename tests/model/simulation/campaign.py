"""One seeded run: clients write and read while faults come and go; then everything heals and the history is checked."""

import dataclasses
from collections.abc import Callable
from typing import Any

from raftsafe.node.raft import replication, snapshot_transfer
from raftsafe.node.raft.state import APPLIED
from raftsafe.node.store.store import Store

from . import ambush, copies, damage, space
from .client import KEYS, Client
from .history import Operation, check
from .machine import get, retried
from .overlapper import Overlapper
from .purger import Purger
from .rotator import Rotator
from .world import World

CLIENTS = 5


@dataclasses.dataclass
class Report:
    """What a run did; an idle one is rejected."""

    seed: int
    acknowledged: int
    reads: int
    digest: str
    counts: dict[str, int]


class Campaign:
    """Builds the world from the seed and drives it."""

    def __init__(self, seed: int, duration: float = 12.0, **world: Any) -> None:
        names = ["safe-0", "safe-1", "safe-2"] if seed % 3 else [f"safe-{i}" for i in range(5)]
        self.world = World(seed, names, world.pop("machine_factory", Store), **world)
        self.duration = duration
        self.base = names
        self.size = 0
        self.wiped: Any = None
        self.history: list[Operation] = []
        self.clients = [Client(self, number) for number in range(CLIENTS)]
        self.rotator = Rotator(self.world)
        self.overlapper = Overlapper(self.world)
        self.purger = Purger(self.world)
        # Requests that a running process has not answered yet: (node, epoch of the process, client, attempt).
        self.open: set[tuple[str, int, int, int]] = set()
        self.world.snapshot_bytes = self.world.rng.choice((8_000, 40_000))
        # Small pieces make many messages, and with them the moments between two of them.
        replication.BATCH_ENTRIES = self.world.rng.choice((2048, 5, 1))
        # A log that is longer than the window, as every log is after a day.
        replication.WINDOW_ENTRIES = 8192 if replication.BATCH_ENTRIES == 2048 else 50
        snapshot_transfer.PIECE_BYTES = self.world.rng.choice((256 << 10, 700))
        snapshot_transfer.WINDOW_BYTES = 4 * snapshot_transfer.PIECE_BYTES

    def run(self) -> Report:
        world = self.world
        for node in world.nodes.values():
            node.start()
        world.bootstrap(self.base)
        for client in (*self.clients, self.rotator, self.overlapper, self.purger):
            world.at(0.3, client.next)
        self.plan_faults()
        world.run(self.duration)
        self.heal()
        settled = world.run(30.0, until=self.settled)
        assert settled, f"stuck after healing: {world.describe()}"
        world.check_log_matching()
        check(self.history)
        self.final_state()
        self.rotator.check()
        self.overlapper.check()
        self.purger.check(self.wanted())
        puts = sum(1 for op in self.history if op.kind == "put" and op.end is not None)
        reads = sum(1 for op in self.history if op.kind == "get" and op.end is not None)
        assert puts >= 20 and reads >= 10, f"idle run: {puts} puts and {reads} reads prove nothing"
        return Report(world.seed, puts, reads, world.digest, dict(world.counts))

    @property
    def names(self) -> list[str]:
        return list(self.world.nodes)

    def wanted(self) -> list[Any]:
        return [self.world.nodes[name] for name in sorted(self.world.wanted_names)]

    # -- faults --------------------------------------------------------------------------------------------------
    def plan_faults(self) -> None:
        rng, world = self.world.rng, self.world
        kinds: list[Callable[[], float]] = [
            self.kill_one, self.kill_leader, self.kill_all, self.partition, self.ring, self.isolate_leader, self.one_way,
            self.pause_one, self.slow_disk, self.slow_network, self.hand_over, self.clock_jump, self.cut_links,
            self.lossy, self.wipe_one, self.two_connections, self.scale, self.stuck_disk,
            self.delete_files, self.delete_files_and_kill,
            *[lambda: damage.one_disk(self)] * 5, lambda: damage.most_disks(self),
            *[lambda: space.no_reserve(self)] * 3,
            lambda: ambush.full_disk(self), lambda: ambush.only_listener_wiped(self),
            lambda: ambush.leader_with_those_who_heard(self), lambda: ambush.those_who_heard(self),
            lambda: ambush.after_a_promise(self), lambda: ambush.after_a_promise(self),
            lambda: ambush.process_then_power(self), lambda: ambush.left_alone(self),
            lambda: ambush.overtaken_install(self), lambda: ambush.frozen_after_a_broadcast(self),
            lambda: ambush.laggard_campaigns(self),
            *[lambda: copies.forget_writes(self)] * 2, lambda: copies.move_all(self),
        ]  # fmt: skip

        def strike() -> None:
            if world.now < self.duration:
                lasting = rng.choice(kinds)()
                world.at(lasting + rng.uniform(0.05, 1.0), strike)

        world.at(rng.uniform(0.8, 1.5), strike)

    def _some(self) -> Any:
        return self.world.rng.choice(list(self.world.nodes.values()))

    def _leader_or_some(self) -> Any:
        return self.world.leader() or self._some()

    def _later(self, delay: float, action: Callable[[], None]) -> float:
        self.world.at(delay, action)
        return delay

    def kill(self, node: Any, back: float | None = None, *, power: bool = True) -> float:
        if not node.up or node.vanished:
            return 0.0
        return self._kill(node, back, power=power)

    def _kill(self, node: Any, back: float | None, *, power: bool) -> float:
        node.crash(power=power)
        epoch = node.epoch
        return self._later(
            self.world.rng.choice((0.05, 0.4, 1.5)) if back is None else back,
            lambda: node.start() if node.epoch == epoch and not node.up else None,
        )

    def kill_one(self) -> float:
        return self.kill(self._some(), power=self.world.rng.random() < 0.5)

    def kill_leader(self) -> float:
        return self.kill(self._leader_or_some())

    def kill_all(self) -> float:
        return max(self.kill(node) for node in self.world.nodes.values())

    def _cut(self, pairs: list[tuple[str, str]]) -> float:
        cut = self.world.faults.cut
        cut.update(pairs)
        return self._later(self.world.rng.uniform(0.3, 2.5), lambda: cut.difference_update(pairs))

    def partition(self) -> float:
        names = list(self.names)
        self.world.rng.shuffle(names)
        size = self.world.rng.randint(1, len(names) - 1)
        one, two = names[:size], names[size:]
        return self._cut([(a, b) for a in one for b in two] + [(b, a) for a in one for b in two])

    def ring(self) -> float:
        """Each reaches its two neighbours only; with three nodes, two of them do not reach each other."""
        names = list(self.names)
        self.world.rng.shuffle(names)
        near = set(zip(names, names[1:] if len(names) == 3 else names[1:] + names[:1], strict=False))
        return self._cut([(a, b) for a in names for b in names if a != b and not near & {(a, b), (b, a)}])

    def isolate_leader(self) -> float:
        world, name = self.world, self._leader_or_some().name
        rest = [n for n in self.names if n != name]
        if world.rng.random() < 0.5:
            # The others see their connections close and elect at once, while the leader still believes in itself.
            for other in rest:
                if world._links.get((name, other)):
                    world.close_link(name, other, tell_b=world.rng.uniform(0, 0.02), tell_a=3.0)
        return self._cut([(name, b) for b in rest] + [(b, name) for b in rest])

    def one_way(self) -> float:
        a, b = self.world.rng.sample(self.names, 2)
        return self._cut([(a, b)])

    def pause_one(self) -> float:
        node = self._leader_or_some() if self.world.rng.random() < 0.5 else self._some()
        node.paused = True

        def resume() -> None:
            node.paused = False

        return self._later(self.world.rng.choice((0.2, 0.6, 2.0)), resume)

    def slow_disk(self) -> float:
        node = self._some()
        node.disk_delay = self.world.rng.choice((0.02, 0.2, 1.5))

        def recover() -> None:
            node.disk_delay = 0.001

        return self._later(self.world.rng.uniform(0.5, 3.0), recover)

    def slow_network(self) -> float:
        delay = self.world.faults.delay
        a, b = self.world.rng.sample(self.names, 2)
        delay[a, b] = self.world.rng.choice((0.02, 0.1, 0.4))
        return self._later(self.world.rng.uniform(0.3, 2.0), lambda: delay.pop((a, b), None) and None)

    def hand_over(self) -> float:
        node = self.world.leader()
        if node is not None and node.core is not None:
            node.core.handover.begin()
        return 0.1

    def clock_jump(self) -> float:
        node = self._some()
        before = node.clock.now()
        node.clock.rate = self.world.rng.uniform(0.9, 1.1)
        node.clock.offset += before - node.clock.now() + self.world.rng.choice((0.0, 0.3, 5.0))
        return 0.1

    def cut_links(self) -> float:
        """Connections are reset: what was in flight is lost, both ends see it."""
        world = self.world
        name = self._leader_or_some().name
        for other in self.names:
            if other != name and world._links.get((name, other)):
                world.close_link(name, other, tell_b=world.rng.uniform(0, 0.02), tell_a=world.rng.uniform(0, 0.02))
        return 0.1

    def lossy(self) -> float:
        self.world.faults.loss = self.world.rng.choice((0.01, 0.1))

        def recover() -> None:
            self.world.faults.loss = 0.0

        return self._later(self.world.rng.uniform(0.3, 1.5), recover)

    def two_connections(self) -> float:
        """Messages come twice and overtake each other, as over an old and a new connection at once."""
        faults = self.world.faults
        faults.duplicate, faults.reorder = self.world.rng.choice(((0.2, 0.0), (0.0, 0.2), (0.1, 0.1)))

        def recover() -> None:
            faults.duplicate = faults.reorder = 0.0

        return self._later(self.world.rng.uniform(0.3, 1.5), recover)

    def stuck_disk(self) -> float:
        """A disk that does not answer at all for longer than a leader may wait for it."""
        node = self._leader_or_some()
        node.disk_delay = 2.0

        def recover() -> None:
            node.disk_delay = 0.001

        return self._later(0.5, recover)

    def scale(self) -> float:
        """3 -> 5 -> 3 pods while all else goes on. Pods that are scaled away go at once or after a moment."""
        world = self.world
        if len(self.base) != 3:
            return 0.1
        if len(world.wanted_names) == 5 and not self.replaced():
            return 0.1  # two pods less and a disk gone are three votes of five: a majority lost for good
        more = ["safe-3", "safe-4"]
        if len(world.wanted_names) == 3:
            world.wanted_names = frozenset(self.base + more)
            for name in more:
                (world.nodes.get(name) or world.add(name)).start()
        else:
            world.wanted_names = frozenset(self.base)
            for name in more:
                world.at(world.rng.choice((0.0, 1.5)), lambda name=name: self.let_go(name))
        self.size = len(world.wanted_names)
        if world.rng.random() < 0.4:
            # Whoever leads next is asked before it has committed anything.
            for node in world.nodes.values():
                ambush.slow(node, 0.1, 1.0)
            self.kill_leader()
        self.resize(self.size)
        world.counts["scaled"] = world.counts.get("scaled", 0) + 1
        return 1.0

    def let_go(self, name: str) -> None:
        """A pod that was scaled away, unless it has been wanted again since (seed 2350)."""
        if self.world.nodes[name].vanished:
            self.world.at(0.5, lambda: self.let_go(name))
        elif name not in self.world.wanted_names:
            self.world.nodes[name].crash()

    def resize(self, size: int) -> None:
        """The controller: asks whoever leads until the log has decided."""
        if size != self.size:
            return
        leader = self.world.leader()

        def answered(outcome: str, value: Any) -> None:
            if outcome != APPLIED:
                self.world.at(0.2, lambda: self.resize(size))

        if leader is None or leader.core is None:
            self.world.at(0.02, lambda: self.resize(size))
        else:
            leader.core.resize(size, answered)
            # The answer may get lost with the leader.
            self.world.at(2.0, lambda: self.resize(size) if not self.decided(size) else None)

    def decided(self, size: int) -> bool:
        """Committed: what a leader has in its log alone may go with it, and nobody would ask again."""
        leader = self.world.leader()
        core = leader.core if leader is not None else None
        return (
            core is not None
            and core.membership.config.size == size
            and core.membership.config_index <= core.state.commit_index
        )

    def wipe_one(self) -> float:
        """A volume is lost for good: only while every other voter is up, as no cluster survives losing a majority."""
        world = self.world
        node = world.rng.choice(self.wanted())
        return self.wipe(node, back=0.3) if self.may_lose(node) else 0.1

    def may_lose(self, node: Any) -> bool:
        """Whether the disk of this node is one that the others can do without."""
        config = next(
            (
                n.core.membership.config
                for n in self.world.nodes.values()
                if n.core is not None and n.core.state.leading
            ),
            None,
        )
        others = [n for n in self.wanted() if n is not node]
        return config is not None and all(n.up for n in others) and not self.wiped_recently(config)

    def delete_files(self) -> float:
        """Under one running node or all of them. They notice, and write everything anew; then all lose power."""
        world = self.world
        nodes = [node for node in world.nodes.values() if node.up]
        for node in world.rng.sample(nodes, world.rng.randint(min(1, len(nodes)), len(nodes))):
            node.vanish(everything=world.rng.random() < 0.7)
            if world.rng.random() < 0.5:
                node._look_later(0.001)  # by its next regular look, compaction may have replaced those files
        world.counts["deleted"] = world.counts.get("deleted", 0) + 1
        return self._later(world.rng.uniform(1.3, 2.0), self.kill_all) + 0.5

    def delete_files_and_kill(self) -> float:
        """Under one node, which dies before it has noticed, while it writes them anew, or just after."""
        world = self.world
        node = world.rng.choice(self.wanted())
        if not self.may_lose(node):
            return 0.1

        in_the_middle = world.rng.random() < 0.5
        until = world.now + (3.0 if in_the_middle else world.rng.uniform(0.0, 1.5))

        def strike() -> None:
            if world.now < until and not (in_the_middle and node.writing_anew):
                world.at(0.01, strike)
            elif node.up:
                self.wiped = node
                self._kill(node, 0.3, power=world.rng.random() < 0.3)

        node.vanish(everything=world.rng.random() < 0.7)
        ambush.slow(node, 0.2 if in_the_middle else 0.001, 3.0)
        strike()
        return 3.5 if in_the_middle else 2.0

    def wipe(self, node: Any, back: float) -> float:
        node.crash()
        node.new_disk()
        self.wiped = node
        self.world.counts["wiped"] = self.world.counts.get("wiped", 0) + 1
        return self._later(back, lambda: node.start() if not node.up else None)

    def wiped_recently(self, config: Any) -> bool:
        """The previous replacement must be complete: every current disk is a voter and committed as such."""
        leader = self.world.leader()
        if (
            leader is None
            or leader.core is None
            or any(node.vanished or node.damaged or node.is_copy for node in self.world.nodes.values())
            or leader.core.membership.config_index > leader.core.state.commit_index
        ):
            return True
        return not all(n.up for n in self.wanted()) or {n.member for n in self.wanted()} != set(config.voters)

    def replaced(self) -> bool:
        """The disk last wiped among those that stay has its vote again, committed."""
        if self.wiped is None or self.wiped.name not in self.base:
            return True
        cores = [node.core for node in self.world.nodes.values() if node.core is not None]
        return not (self.wiped.damaged or self.wiped.is_copy) and any(
            core.membership.config_index <= core.state.commit_index
            and self.wiped.member in core.membership.config.voters
            for core in cores
        )

    # -- the end -------------------------------------------------------------------------------------------------
    def heal(self) -> None:
        world = self.world
        world.faults.cut.clear()
        world.faults.delay.clear()
        world.faults.loss = world.faults.duplicate = world.faults.reorder = 0.0
        world.ambush = None
        for client in (*self.clients, self.rotator, self.overlapper, self.purger):
            client.stopped = True
        for node in world.nodes.values():
            node.paused = node.full = False
            node.disk_delay = 0.001
        for node in self.wanted():
            node.start()

    def settled(self) -> bool:
        """One leader, everyone a voter of its configuration, every log applied to the same end, no request forgotten."""
        cores = [node.core for node in self.wanted()]
        leader = self.world.leader()
        if leader is None or leader.core is None or any(core is None for core in cores):
            return False
        end = leader.core.log.last_index
        voters = {node.member for node in self.wanted()}
        return (
            leader.core.membership.config.size == self.size
            and set(leader.core.membership.config.voters) == voters
            and all(
                core is not None and core.state.last_applied == end and core.state.term == leader.core.state.term
                for core in cores
            )
            and not any(self.world.nodes[name].epoch == epoch for name, epoch, _, _ in self.open)
            and not any(node.vanished or node.damaged or node.is_copy for node in self.wanted())
        )

    def final_state(self) -> None:
        """All nodes hold the same map, every acknowledged write is in it or under a newer one, and its retry would get
        the same answer anywhere."""
        machines = [node.machine for node in self.wanted()]
        for key in range(KEYS):
            found = {get(machine, f"k{key}") for machine in machines}
            assert len(found) == 1, f"nodes disagree on k{key}: {found}"
            version = found.pop()[0]
            newest = max((op.version or 0 for op in self.history if op.key == f"k{key}" and op.end), default=0)
            assert version >= newest, f"k{key} ends at version {version}, acknowledged was {newest}"
        for op in self.history:
            if op.kind == "put" and op.end is not None:
                again = {retried(machine, op.value) for machine in machines}
                assert again == {op.version}, f"{op} would be answered with {again} if it was asked again"
        snapshots = {b"".join(machine.capture()) for machine in machines}
        assert len(snapshots) == 1, "states differ"
