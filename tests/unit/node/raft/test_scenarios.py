"""The classic Raft scenarios, with manually connected cores and every message visible."""

from typing import Any

import pytest

from raftsafe.node.raft import codec, replication
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import Accepted, Timing
from raftsafe.node.raft.log import Log
from raftsafe.node.raft.membership_manager import act, next_step

from ....fakes.manual_clock import ManualClock
from .rig import Machine, NoSnapshots


class Stage:
    """Cores a, b, c, ... with instant disks. Nothing moves but what a scene moves: `stand`, `talk`, `propose`."""

    def __init__(self, count: int) -> None:
        self.clock = ManualClock(0.0, longest_jitter=True)
        self.members = [f"{letter}.1" for letter in "abcde"[:count]]
        self.post: list[tuple[str, str, dict[str, Any]]] = []
        self.cores: dict[str, Core] = {}
        for member in self.members:
            self.cores[member] = self.make(member)
            self.cores[member].bootstrap(tuple(self.members))
        for member in self.members:
            self.meet(member)
            self.settle(member)

    def make(self, member: str) -> Core:
        return Core(member, Log(), Machine(), NoSnapshots(), self.clock, Timing(election_min=1000, election_max=2000))

    def __getitem__(self, letter: str) -> Core:
        return next(core for member, core in self.cores.items() if member[0] == letter)

    def meet(self, member: str) -> None:
        for other in self.cores:
            if other != member:
                self.cores[member].peer_connected(other)
                self.cores[other].peer_connected(member)

    def settle(self, member: str) -> None:
        core = self.cores[member]
        for _ in range(4):
            core.tick()
            ready = core.take_ready(disk_free=True)
            self.post += [(member, to, message) for to, message in ready.messages]
            if ready.ops:
                core.durable(ready.lsn)
            core.apply()

    def talk(self, *letters: str, rounds: int = 30) -> None:
        """Deliver what these say to each other until they have nothing more to say; the rest is lost."""
        among = {member for member in self.cores if member[0] in letters}
        for _ in range(rounds):
            self.clock.seconds += 0.06
            for member in sorted(among):
                self.settle(member)
            post, self.post = self.post, []
            for sender, to, message in post:
                if sender in among and to in among:
                    self.cores[to].receive(sender, codec.unpack(codec.pack(message)))

    def stand(self, letter: str, *voters: str) -> None:
        """letter stands for election and only these hear of it."""
        core = self[letter]
        core.become_candidate(transfer=True)
        among = {letter, *voters}
        for _ in range(3):
            for each in sorted(among):
                self.settle(f"{each}.1")
            post, self.post = self.post, []
            for sender, to, message in post:
                if sender[0] in among and to[0] in among and "vote" in message["type"]:
                    self.cores[to].receive(sender, message)
        assert core.state.leading, f"{letter} was not elected"

    def propose(self, letter: str, command: bytes) -> int:
        core = self[letter]
        core.propose(command, None)
        self.settle(core.member)
        return core.log.last_index

    def log(self, letter: str) -> list[tuple[int, bytes]]:
        """(term, command) of the client's entries."""
        return [(term, data[1:]) for data, _, term in self[letter].log.entries if data[:1] == b"\0" and data]


def test_figure_8_an_entry_of_an_older_term_is_not_committed_by_counting() -> None:
    """a leads and reaches only b with x; e leads without x and reaches nobody; a leads again and copies x to c: x is
    on a majority now, yet not committed, because e could still be elected and overwrite it."""
    stage = Stage(5)
    stage.stand("a", "b", "c")
    stage.talk("a", "b", "c", "d", "e")
    index = stage.propose("a", b"x")
    stage.talk("a", "b")
    assert stage.log("b")[-1][1] == b"x"

    stage.stand("e", "c", "d")  # e never saw x
    stage.propose("e", b"y")
    stage.post.clear()

    stage["a"].become_follower(stage["e"].state.term)
    stage.stand("a", "b", "c")
    # Only the old entry reaches c: its message ends before a's own first entry.
    stage.post.clear()
    leader, c = stage["a"], stage["c"]
    progress = leader.replication.progress["c.1"]
    previous = index - 1
    while c.log.term_at(previous) != leader.log.term_at(previous):
        previous -= 1
    message, _, _ = leader.replication._append_message(previous + 1)
    message["entries"] = [entry for entry in message["entries"] if entry[1] <= index]
    c.receive("a.1", message)
    stage.settle("c.1")
    for sender, to, answer in stage.post:
        if (sender, to) == ("c.1", "a.1"):
            leader.receive(sender, answer)
    stage.post.clear()
    assert progress.match == index and leader.replication.progress["b.1"].match <= index
    leader.replication.progress["b.1"].match = index  # b holds it since the first reign
    leader.replication.advance_commit()
    assert leader.state.commit_index < index, "an old term's entry was committed by counting copies"

    # Once an entry of its own term is on a majority, x is committed with it.
    stage.talk("a", "b", "c")
    assert leader.state.commit_index > index
    assert stage["b"].machine.applied == [b"x"]


def test_returning_leader_discards_its_uncommitted_entries() -> None:
    stage = Stage(3)
    stage.stand("a", "b")
    stage.talk("a", "b", "c")
    stage.propose("a", b"kept")
    stage.talk("a", "b", "c")
    for ghost in (b"ghost-1", b"ghost-2", b"ghost-3"):
        stage.propose("a", ghost)  # cut off: nobody hears
    stage.post.clear()

    stage.stand("b", "c")
    stage.propose("b", b"new")
    stage.talk("b", "c")
    assert stage["b"].machine.applied == [b"kept", b"new"]

    stage.talk("a", "b", "c")
    assert not stage["a"].state.leading and stage["a"].state.leader == "b.1"
    assert stage["a"].machine.applied == [b"kept", b"new"]
    assert stage.log("a") == stage.log("b")


def test_stale_leader_is_answered_with_the_newer_term() -> None:
    stage = Stage(3)
    stage.stand("a", "b")
    stage.talk("a", "b", "c")
    stage.stand("b", "c")
    stage.post.clear()
    stage.clock.seconds += 0.06
    stage.settle("a.1")
    heard = [message for sender, to, message in stage.post if (sender, to) == ("a.1", "c.1")]
    stage.post.clear()
    stage["c"].receive("a.1", heard[0])
    stage.settle("c.1")
    (answer,) = [message for sender, to, message in stage.post if (sender, to) == ("c.1", "a.1")]
    assert answer == {"type": "newer_term", "term": stage["b"].state.term}
    stage["a"].receive("c.1", answer)
    assert not stage["a"].state.leading


def test_an_empty_node_rejoins_as_a_new_member() -> None:
    stage = Stage(3)
    stage.stand("a", "b")
    for number in range(50):
        stage.propose("a", b"n%d" % number)
    stage.talk("a", "b", "c")
    del stage.cores["c.1"]  # its disk is lost; what comes back under the name is another member
    for core in stage.cores.values():
        core.peer_disconnected("c.1")
    stage.cores["c.2"] = stage.make("c.2")
    stage.meet("c.2")
    stage.talk("a", "b", "c")
    assert stage["c"].membership.blank and stage["c"].machine.applied == []

    while (
        change := next_step(
            stage["a"].membership.config, stage["a"].state.connected | {"a.1"}, {"c.2"}, {"a", "b", "c"}
        )
    ) is not None:
        assert stage["a"].propose_config(change) == Accepted()
        stage.talk("a", "b", "c")
    assert stage["c"].machine.applied == [b"n%d" % number for number in range(50)]
    assert stage["c"].membership.config == stage["a"].membership.config
    assert stage["c"].membership.config.voters == ("a.1", "b.1", "c.2")


@pytest.mark.parametrize("window", [replication.WINDOW_ENTRIES, 20], ids=["young log", "log longer than the window"])
def test_follower_with_a_longer_stale_log_is_repaired_in_few_messages(
    window: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replication, "WINDOW_ENTRIES", window)
    stage = Stage(3)
    stage.stand("a", "b")
    for number in range(100):
        stage.propose("a", b"shared-%d" % number)
    stage.talk("a", "b", "c")
    for number in range(200):
        stage.propose("a", b"stale-%d" % number)
    stage.post.clear()
    stage.stand("b", "c")
    stage.propose("b", b"fresh")
    sent = 0
    for _ in range(6):
        stage.clock.seconds += 0.06
        for member in stage.members:
            stage.settle(member)
        post, stage.post = stage.post, []
        sent += len(post)
        for sender, to, message in post:
            stage.cores[to].receive(sender, codec.unpack(codec.pack(message)))
    assert stage.log("a") == stage.log("b") and sent < 60


def test_a_returning_node_does_not_depose_a_healthy_leader() -> None:
    """c was cut off for many elections; it only ever asked, so its term is what it was, and the leader stays."""
    stage = Stage(3)
    stage.stand("a", "b")
    stage.talk("a", "b", "c")
    term = stage["a"].state.term
    for _ in range(40):
        stage.clock.seconds += 300.0  # beyond an election timeout of this stage in no time
        for core in stage.cores.values():
            core.tick_due = stage.clock.seconds
        for member in stage["a"].replication.progress.values():
            member.responded_at = stage.clock.seconds
        stage["b"].election.record_leader_contact("a.1")
        stage.settle("c.1")
    assert [m["type"] for s, _, m in stage.post if s == "c.1"].count("pre_vote") >= 4
    stage.post = [item for item in stage.post if item[0] == "c.1"]
    stage.talk("a", "b", "c")
    assert stage["a"].state.leading and {core.state.term for core in stage.cores.values()} == {term}
    assert stage["c"].state.leader == "a.1"


def test_node_partitioned_only_from_the_leader_does_not_depose_it() -> None:
    stage = Stage(3)
    stage.stand("a", "b")
    stage.talk("a", "b", "c")
    term = stage["a"].state.term
    for _ in range(40):
        stage.clock.seconds += 300.0
        for letter in "ab":
            stage[letter].tick_due = stage.clock.seconds
        for member in stage["a"].replication.progress.values():
            member.responded_at = stage.clock.seconds
        stage["b"].election.record_leader_contact("a.1")
        stage.talk("b", "c")
    assert stage["c"].election.pre_votes == {"c.1"}, "it asked, and b said no"
    assert stage["a"].state.term == stage["b"].state.term == stage["c"].state.term == term


def test_handover_to_a_member_that_cannot_take_over_times_out() -> None:
    """d is scaled away and hands over to c, the first choice, which is connected and level but does not answer (its
    disk hangs): d takes writes again after a second, and asks another one."""
    stage = Stage(4)
    stage.stand("d", "a", "b")
    stage.talk("a", "b", "c", "d")
    asked = set()
    for _ in range(10):
        act(stage["d"], {"a", "b", "c"})
        if stage["d"].handover.target is not None:
            asked.add(stage["d"].handover.target)
        stage.talk("a", "b", "d", rounds=8)
    assert asked == {"c.1", "b.1"}
    assert stage["b"].state.leading and not stage["d"].state.leading


def test_slightly_lagging_learner_is_promoted_during_writes() -> None:
    """Its disk is slower than those of the majority: it always holds only what was committed a moment ago."""
    stage = Stage(3)
    stage.stand("a", "b")
    stage.talk("a", "b", "c")
    del stage.cores["c.1"]
    stage["a"].peer_disconnected("c.1")
    stage["a"].peer_connected("c.2")
    leader = stage["a"]
    for _ in range(6):
        act(leader, {"a", "b", "c"}, new={"c.2"})
        held = leader.state.commit_index
        for _ in range(3):
            stage.propose("a", b"more")
            stage.talk("a", "b", rounds=4)
        leader.replication.progress["c.2"].match = held
    assert leader.membership.config.voters == ("a.1", "b.1", "c.2")
