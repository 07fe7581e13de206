"""What one core does if its own volume, or that of a peer, was restored from a copy."""

import pytest

from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import SnapshotMeta, Timing

from .rig import NoSnapshots, Rig, append

ENTRIES = [(b"\0x", index, 1) for index in range(2, 10)]


@pytest.fixture(params=[0, 6, 9], ids="compacted to {}".format)
def ahead(rig: Rig, request: pytest.FixtureRequest) -> Rig:
    rig.receive("b.1", **append(1, (1, 0), ENTRIES, commit=9))
    rig.step(flush=True)
    rig.core.log.compact_to(request.param)
    return rig


@pytest.mark.parametrize(
    "message",
    [
        append(2, (3, 1), [(b"\1", 4, 2)]),
        append(2, (3, 1), [(b"\0y", index, 2) for index in range(4, 12)]),
        append(2, (7, 2), [(b"\0y", 8, 2)]),
        append(2, (9, 2), [(b"\0y", 10, 2)]),
        {"type": "install_snapshot", "term": 2, "seq": 1, "meta": SnapshotMeta(5, 2, b"", 1, b"").packed()},
    ],
)
def test_it_keeps_its_entries_and_falls_silent_instead_of_following(ahead: Rig, message: dict) -> None:
    ahead.receive("c.1", **message)
    ahead.receive("c.1", type="heartbeat", term=2, seq=2, commit=0)
    assert ahead.core.restores.has_diverged and not ahead.core.has_quorum
    assert (ahead.core.log.last_index, ahead.core.log.last_term) == (9, 1)
    assert ahead.step(flush=True) + ahead.idle(2.0) == []


def test_entries_that_it_has_committed_may_be_sent_again(ahead: Rig) -> None:
    ahead.receive("c.1", **append(2, (1, 0), ENTRIES[:2]))
    ahead.receive("c.1", **append(2, (1, 0), [*ENTRIES, (b"\1", 10, 2)]))
    assert ahead.core.log.last_index == 10


def test_a_leader_from_before_its_snapshot_does_not_stop_it(rig: Rig) -> None:
    rig.core.snapshot_installed(SnapshotMeta(5, 2, rig.core.membership.config.packed(), 1, b""), None)
    rig.receive("b.1", **append(1, (5, 1), [(b"\0y", 6, 1)]))
    assert rig.core.log.last_index == 5


def test_only_the_first_leader_after_a_full_stop_skips_terms(rig: Rig) -> None:
    rig.receive("b.1", **append(1, (1, 0), ENTRIES))
    core = Core("a.1", rig.core.log, rig.machine, NoSnapshots(), rig.clock, Timing())
    core.become_candidate(transfer=False)
    first = core.state.term
    core.become_leader()
    core.become_follower(first)
    core.become_candidate(transfer=False)
    assert first > 1000 and core.state.term == first + 1


def restarted(rig: Rig, *, is_copy: bool = False, gather: float = 0.0) -> Rig:
    """The member has committed entry 9 of term 1, and starts again without any connection."""
    rig.receive("b.1", **append(1, (1, 0), ENTRIES, commit=9))
    rig.step(flush=True)
    rig.core = Core("a.1", rig.core.log, rig.machine, NoSnapshots(), rig.clock, Timing(gather=gather))
    rig.core.restores.resume(is_copy=is_copy, diverged=(), term_starts=())
    return rig


def supports_an_election(rig: Rig) -> bool:
    """Whether it campaigns, which it does exactly if it also supports a candidate with the same log."""
    campaigns = "pre_vote" in rig.kinds(rig.idle(0.6))
    rig.receive("b.1", type="pre_vote", term=2, last_index=9, last_term=1)
    assert any(message.get("granted") for _, message in rig.step()) == campaigns
    return campaigns


@pytest.mark.parametrize(
    ("count", "peers", "takes_part"),
    [
        (3, [{}, {}], False),
        (3, [{"copy": True}], True),
        (3, [{"new": True}], True),
        (5, [{"copy": True}, {}, {}], False),
        (5, [{"copy": True}, {"copy": True}], True),
        (2, [{}], True),
    ],
)
def test_a_copy_takes_part_only_if_the_originals_are_no_majority(count: int, peers: list, takes_part: bool) -> None:
    rig = restarted(Rig(count), is_copy=True)
    for letter, greeting in zip("bcde", peers, strict=False):
        rig.core.peer_connected(f"{letter}.1", greeting)
    assert supports_an_election(rig) == takes_part


@pytest.mark.parametrize(("acknowledged", "is_copy"), [(9, False), (10, True)])
def test_a_peer_knows_that_it_has_acknowledged_more(rig: Rig, acknowledged: int, is_copy: bool) -> None:
    restarted(rig).core.peer_connected("b.1", {"acknowledged": {"a.1": acknowledged, "c.1": 50}})
    assert supports_an_election(rig) != is_copy


@pytest.mark.parametrize(("committed", "may_set_aside"), [(None, True), ((1, 9), True), ((1, 8), False)])
def test_a_copy_is_given_up_only_for_a_confirmed_leader_that_has_its_entries(
    rig: Rig, committed, may_set_aside
) -> None:
    """A leader of 0.11.0 does not say what it has committed."""
    restarted(rig, is_copy=True).core.peer_connected("b.1", {"committed": committed})
    rig.receive("b.1", type="heartbeat", term=2, seq=1, commit=0)
    rig.receive("b.1", type="outcome", id=0, outcome="refused", value=None)
    assert rig.kinds(rig.step(flush=True)) == ["read_index"] and not rig.core.restores.may_set_aside
    rig.receive("b.1", type="outcome", id=0, outcome="read", value=12)
    assert rig.core.restores.may_set_aside == may_set_aside != rig.core.restores.must_greet_again


def test_no_election_passes_over_a_connected_voter_that_has_committed_more(rig: Rig) -> None:
    restarted(rig).core.peer_connected("c.1", {"committed": (1, 10)})
    assert not supports_an_election(rig)
    rig.core.peer_disconnected("c.1")
    assert supports_an_election(rig)


@pytest.mark.parametrize("is_complete", [False, True])
def test_after_a_start_it_waits_briefly_for_all_voters(rig: Rig, is_complete: bool) -> None:
    restarted(rig, gather=1.0)
    for member in ("b.1", "c.1")[: 1 + is_complete]:
        rig.core.peer_connected(member)
    assert supports_an_election(rig) == is_complete
    rig.idle(0.5)
    assert supports_an_election(rig)


def test_a_candidate_skips_the_terms_that_a_restarted_peer_may_have_forgotten(ahead: Rig) -> None:
    ahead.core.peer_connected("c.1", {"restarted": True})
    ahead.core.become_candidate(transfer=False)
    assert ahead.core.state.term > 1000
