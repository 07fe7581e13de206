"""One process, many nodes: virtual time, a faulty network and crashing disks around the real raft core and store.

Every choice comes from one seeded generator, events are ordered by (time, sequence number), nothing reads a clock: the
same seed gives the same run, byte for byte (`World.trace` hashes every message and every durable batch).
"""

import dataclasses
import hashlib
import heapq
import random
from collections.abc import Callable
from typing import Any

from raftsafe.node.raft import codec
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import MEMBERSHIP
from raftsafe.node.raft.membership import Config
from raftsafe.node.raft.status import role_of

from .pod import SimNode
from .witness import Witness

# Steps between two comparisons of all logs: every one would cost more than the rest of a run.
MATCH_EVERY = 100


@dataclasses.dataclass
class Faults:
    """What the network does to a pair of nodes, by (from, to)."""

    cut: set[tuple[str, str]] = dataclasses.field(default_factory=set)
    delay: dict[tuple[str, str], float] = dataclasses.field(default_factory=dict)
    loss: float = 0.0
    # Chance that a message is delivered twice, and that it overtakes others: what two connections of one pair, one
    # dying and one new, may do.
    duplicate: float = 0.0
    reorder: float = 0.0


class World:
    """Nodes, network, clients' requests, and the checks after every step."""

    def __init__(
        self,
        seed: int,
        names: list[str],
        machine_factory: Callable[[], Any],
        *,
        core_factory: Callable[..., Core] = Core,
        honest_sync: bool = True,
    ) -> None:
        self.seed = seed
        self.rng = random.Random(seed)
        self.now = 0.0
        self.machine_factory = machine_factory
        self.core_factory = core_factory
        self.honest_sync = honest_sync
        self.segment_bytes = 4096
        self.snapshot_bytes = 6_000
        self.erase_every = 1.0
        # Told when a node says that its disk holds nothing that was erased up to an index.
        self.erased: Callable[[SimNode], None] = lambda node: None
        # SAFE_PEERS of every pod, also of those that come later; and the pods there are to be.
        self.configured = frozenset(names)
        self.wanted_names = frozenset(names)
        self.faults = Faults()
        # Told of every message that leaves a node: a fault that waits for its moment.
        self.ambush: Callable[[SimNode, dict[str, Any]], None] | None = None
        self.counts: dict[str, int] = {"membership": 0, "snapshots": 0, "installs": 0, "messages": 0, "steps": 0}
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._sequence = 0
        self._hash = hashlib.sha256()
        self._links: dict[tuple[str, str], int] = {}  # generation of the connection from a to b, 0 when down
        self._link_serial = 0
        self._fifo: dict[tuple[str, str], float] = {}
        self.leaders: dict[int, str] = {}
        self.committed: dict[int, tuple[int, bytes]] = {}
        self.witness = Witness()
        # Member id -> key in `nodes`. A second pod of a name has the key "safe-1~2".
        self.pods: dict[str, str] = {}
        self.nodes = {name: SimNode(self, name) for name in names}

    def add(self, name: str) -> SimNode:
        """A pod that was not there before, with a blank disk; not started."""
        self.nodes[name] = SimNode(self, name)
        return self.nodes[name]

    # -- time ----------------------------------------------------------------------------------------------------
    def at(self, delay: float, action: Callable[[], None]) -> None:
        self._sequence += 1
        heapq.heappush(self._events, (self.now + delay, self._sequence, action))

    def run(self, duration: float, until: Callable[[], bool] | None = None) -> bool:
        end = self.now + duration
        while self._events and self._events[0][0] <= end:
            self.now, _, action = heapq.heappop(self._events)
            action()
            if until is not None and until():
                return True
        self.now = end
        return until is not None and until()

    def trace(self, *parts: Any) -> None:
        self._hash.update(repr((round(self.now, 9), *parts)).encode())

    @property
    def digest(self) -> str:
        return self._hash.hexdigest()

    def bootstrap(self, names: list[str]) -> None:
        voters = tuple(self.nodes[name].member for name in names)
        for name in names:
            core = self.nodes[name].core
            assert core is not None
            core.bootstrap(voters)

    # -- network -------------------------------------------------------------------------------------------------
    def redial(self, a: str, b: str) -> None:
        """Establish the connection of a pair when both live and neither direction is cut; else try again."""
        self.at(self.rng.uniform(0.005, 0.1), lambda: self._dial(a, b))

    def _dial(self, a: str, b: str) -> None:
        one, two = self.nodes[a], self.nodes[b]
        if not (one.up and two.up) or self._links.get((a, b)) or one.pod_name == two.pod_name:
            return
        if (a, b) in self.faults.cut or (b, a) in self.faults.cut or one.paused or two.paused:
            self.redial(a, b)
            return
        assert one.core is not None and two.core is not None
        greetings = {one: one.greeting(), two: two.greeting()}
        # Each of them dials, so each sees the other's greeting even if it is refused.
        refusals = [here.refuses(there.member, greetings[there]) for here, there in ((one, two), (two, one))]
        if any(refusals):
            self.counts["refused peers"] = self.counts.get("refused peers", 0) + 1
            self.at(0.5, lambda: self._dial(a, b))
            return
        self._link_serial += 1
        self._links[a, b] = self._links[b, a] = self._link_serial
        for here, there in ((one, two), (two, one)):
            assert here.core is not None
            # The connection of a disk that this pod had before has fallen silent.
            for old in sorted(here.core.state.connected - {there.member}):
                if self.pods[old] == there.name:
                    here.core.peer_disconnected(old)
            here._manager.greeted(there.member, new=there.core.membership.new)
            here.greetings[there.member] = greetings[there]
            here.core.peer_connected(there.member, greetings[there])
        one.step()
        two.step()

    def network_down(self, name: str) -> None:
        """A process died: its kernel closes its connections; reachable ends see it at once, others when silent."""
        for other in self.nodes:
            if other != name and self._links.get((name, other)):
                heard = (name, other) not in self.faults.cut
                self.close_link(name, other, tell_b=0.001 if heard else 3.0)

    def close_link(self, a: str, b: str, tell_b: float, tell_a: float | None = None) -> None:
        self._links[a, b] = self._links[b, a] = 0
        member_a, member_b = self.nodes[a].member, self.nodes[b].member

        def tell(node: SimNode, epoch: int, member: str) -> None:
            if node.epoch == epoch and node.core is not None and not self._links.get((a, b)):
                node.core.peer_disconnected(member)
                node.step()

        one, two = self.nodes[a], self.nodes[b]
        two_epoch, one_epoch = two.epoch, one.epoch
        self.at(tell_b, lambda: tell(two, two_epoch, member_a))
        if tell_a is not None:
            self.at(tell_a, lambda: tell(one, one_epoch, member_b))
        self.redial(a, b)

    def send(self, sender: SimNode, member: str, message: dict[str, Any]) -> None:
        to = self.pods.get(member, "")
        self._note_promise(sender, member, message)
        if self.ambush is not None:
            self.ambush(sender, message)
        link = self._links.get((sender.name, to), 0)
        if not link or self.nodes[to].member != member:
            return
        pair = (sender.name, to)
        if pair in self.faults.cut or self.rng.random() < self.faults.loss:
            return
        data = codec.pack(message)
        base = self.faults.delay.get(pair, 0.0005)
        arrival = self.now + base * self.rng.uniform(0.5, 3.0)
        if self.rng.random() < self.faults.reorder:
            arrival += self.rng.uniform(0.0, 0.1)
        else:
            arrival = self._fifo[pair] = max(arrival, self._fifo.get(pair, 0.0) + 1e-7)
        self.counts["messages"] += 1
        target, source = self.nodes[to], sender.member
        epoch = target.epoch

        def deliver() -> None:
            if target.epoch != epoch or target.core is None or self._links.get(pair) != link:
                return
            if target.paused:
                self.at(0.01, deliver)
                return
            self.trace(source, member, message["type"], len(data))
            target.receive(source, codec.unpack(data))

        self.at(arrival - self.now, deliver)
        if self.rng.random() < self.faults.duplicate:
            self.at(arrival - self.now + self.rng.uniform(0.0, 0.05), deliver)

    @staticmethod
    def _note_promise(sender: SimNode, member: str, message: dict[str, Any]) -> None:
        """Whoever was told of a term or a vote may rely on it, so the sender's disk must remember it."""
        kind = message["type"]
        if kind in ("out_of_space", "read_index", "outcome") or (kind == "snapshot_response" and not message["done"]):
            return  # these count toward no election, commit or read
        if kind == "request_vote":
            sender.promise(message["term"], sender.member)
        elif kind == "vote_response" and message["granted"]:
            sender.promise(message["term"], member)
        elif not kind.startswith("pre_vote"):
            sender.promise(message["current"] if "current" in message else message["term"])

    # -- requests ------------------------------------------------------------------------------------------------
    def answer(self, token: Any, outcome: str, value: Any) -> None:
        token(outcome, value)

    # -- invariants ----------------------------------------------------------------------------------------------
    def check_restart(self, node: SimNode) -> None:
        core = node.core
        assert core is not None
        term, vote = node.best_hard
        assert core.state.term >= term, f"{node.name} went back from term {term} to {core.state.term}"
        if core.state.term == term and vote is not None:
            assert core.state.voted_for == vote, f"{node.name} forgot its vote for {vote} in term {term}"
        if not node.has_forgotten:
            self.witness.restarted(core)

    def after_step(self, node: SimNode) -> None:
        """At most one leader a term; what is committed never changes; applied prefixes are equal; a promise that was
        sent is on the disk."""
        core = node.core
        assert core is not None
        self.counts["steps"] += 1
        restores = core.restores
        assert not restores.diverged, f"{node.name} finds that {min(restores.diverged)} has writes that are lost"
        assert not restores.is_copy or node.is_copy or node.has_forgotten, f"{node.name} is taken for a copy"
        if core.state.leading:
            if core.state.term not in self.leaders:
                self.witness.leads(core)
            known = self.leaders.setdefault(core.state.term, core.member)
            assert known == core.member, f"two leaders in term {core.state.term}: {known} and {core.member}"
        if self.counts["steps"] % MATCH_EVERY == 0:
            self.check_log_matching()
            self.witness.follows_its_log(core)
        epoch, term, commit = node.seen
        if epoch == node.epoch:
            assert core.state.term >= term and core.state.commit_index >= commit, (
                f"{node.name}: term or commit index went back"
            )
            if core.state.leading and core.state.commit_index > commit:
                self.witness.commits(core)
        node.seen = (node.epoch, core.state.term, core.state.commit_index)
        log = core.log
        if log.durable_lsn >= log.hard_lsn:
            node.promise(core.state.term, core.state.voted_for)
            assert node.best_hard[1] == core.state.voted_for, f"{node.name} forgot its vote in term {core.state.term}"
        assert core.state.last_applied <= core.state.commit_index <= log.last_index, (
            f"{node.name}: applied {core.state.last_applied} commit {core.state.commit_index} last {log.last_index}"
        )
        done = getattr(node, "_checked", (0, 0))
        start = done[1] if done[0] == node.epoch else 0
        for data, index, term in log.slice(
            max(start, log.base_index) + 1, core.state.commit_index - max(start, log.base_index)
        ):
            if index not in self.committed and data[:1] == MEMBERSHIP:
                self.witness.configs[index] = Config.parse(data)
            known = self.committed.setdefault(index, (term, data))
            assert known == (term, data), f"{node.name}: committed entry {index} changed from term {known[0]} to {term}"
        node._checked = (node.epoch, core.state.commit_index)  # type: ignore[attr-defined]
        if core.state.leading and core.membership.config_index > core.state.commit_index:
            self.witness.changes(core)

    def check_log_matching(self) -> None:
        """Two logs with the same term at an index are equal up to it (sampled over all pairs)."""
        live = [node.core.log for node in self.nodes.values() if node.core is not None]
        for position, one in enumerate(live):
            for two in live[position + 1 :]:
                low = max(one.base_index, two.base_index) + 1
                index = min(one.last_index, two.last_index)
                while index >= low and one.term_at(index) != two.term_at(index):
                    index -= 1
                if index >= low:
                    count = index - low + 1
                    assert one.slice(low, count) == two.slice(low, count), "log matching broken"

    def leader(self) -> SimNode | None:
        found = [n for n in self.nodes.values() if n.core is not None and not n.paused and n.core.state.leading]
        return max(found, key=lambda n: n.core.state.term) if found else None  # type: ignore[union-attr]

    def describe(self) -> list[str]:
        out = []
        for node in self.nodes.values():
            core = node.core
            if core is None:
                out.append(f"{node.name} down")
                continue
            state, log = core.state, core.log
            out.append(
                f"{core.member} {role_of(core)} term {state.term} leader {state.leader} commit {state.commit_index} "
                f"applied {state.last_applied} log {log.base_index}..{log.last_index} durable {log.durable_index} "
                f"busy {node.busy} connected {sorted(state.connected)} config {core.membership.config}"
            )
        return out
