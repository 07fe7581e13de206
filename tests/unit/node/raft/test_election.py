"""Voting and candidacy. A vote is not sent before it is durable."""

import pytest

from raftsafe.model.errors import Fatal
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import Timing
from raftsafe.node.raft.log import Log
from raftsafe.node.raft.status import role_of

from ....fakes.manual_clock import ManualClock
from .rig import Machine, NoSnapshots, Rig


def test_candidate_requests_votes_only_after_its_own_vote_is_durable(rig: Rig) -> None:
    assert set(rig.kinds(rig.idle(0.4))) == {"pre_vote"}
    rig.receive("b.1", type="pre_vote_response", term=1, granted=True, current=0)
    assert rig.kinds(rig.step()) == [] and rig.core.state.term == 1
    rig.core.durable(rig.at_disk.pop())
    assert set(rig.kinds(rig.step())) == {"request_vote"}


def test_vote_is_granted_once_and_sent_only_when_durable(rig: Rig) -> None:
    rig.idle(0.3)
    asked = {"type": "request_vote", "term": 5, "last_index": 9, "last_term": 4, "transfer": False}
    rig.receive("b.1", **asked)
    assert "vote_response" not in rig.kinds(rig.step())
    rig.receive("c.1", **asked)
    rig.core.durable(rig.at_disk.pop())
    answers = {to: m["granted"] for to, m in rig.step(flush=True) if m["type"] == "vote_response"}
    assert answers == {"b.1": True, "c.1": False}


def test_repeated_vote_response_counts_once(rig: Rig) -> None:
    rig = Rig.__new__(Rig)
    rig.clock, rig.machine, rig.at_disk = ManualClock(100.0), Machine(), []
    rig.core = Core("a.1", Log(), rig.machine, NoSnapshots(), rig.clock, Timing())
    members = ("a.1", "b.1", "c.1", "d.1", "e.1")
    rig.core.bootstrap(members)
    for member in members[1:]:
        rig.core.peer_connected(member)
    rig.idle(0.4)
    for member in ("b.1", "c.1"):
        rig.receive(member, type="pre_vote_response", term=1, granted=True, current=0)
    rig.step(flush=True)
    for _ in range(3):
        rig.receive("b.1", type="vote_response", term=1, granted=True, current=1)
    rig.receive("stranger.1", type="vote_response", term=1, granted=True, current=1)
    assert not rig.core.state.leading
    rig.receive("c.1", type="vote_response", term=1, granted=True, current=1)
    assert rig.core.state.leading


def test_blank_disk_neither_votes_nor_campaigns() -> None:
    clock = ManualClock(100.0)
    core = Core("a.2", Log(), Machine(), NoSnapshots(), clock, Timing())
    core.peer_connected("b.1")
    clock.seconds += 5
    core.receive("b.1", {"type": "request_vote", "term": 5, "last_index": 9, "last_term": 4, "transfer": True})
    core.receive("b.1", {"type": "pre_vote", "term": 5, "last_index": 9, "last_term": 4})
    core.tick()
    ready = core.take_ready(disk_free=True)
    assert [m["granted"] for _, m in ready.messages] == [False] and role_of(core) == "blank"
    with pytest.raises(Fatal, match="not among"):
        core.bootstrap(("a.1", "b.1"))


def test_election_starts_early_on_a_closed_connection_and_at_the_timeout_on_silence(rig: Rig) -> None:
    rig.receive("b.1", type="heartbeat", term=1, seq=1, commit=0)
    rig.step(flush=True)
    began = rig.clock.seconds
    while "pre_vote" not in rig.kinds(rig.step()):
        rig.clock.seconds += 0.01
    assert rig.clock.seconds - began >= rig.core.state.timing.election_min

    rig.receive("b.1", type="heartbeat", term=1, seq=2, commit=0)
    rig.step(flush=True)
    rig.core.peer_disconnected("b.1")
    began = rig.clock.seconds
    while "pre_vote" not in rig.kinds(rig.step()):
        rig.clock.seconds += 0.01
    assert rig.clock.seconds - began < rig.core.state.timing.election_min / 2
