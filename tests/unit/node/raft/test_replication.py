"""What a leader sends, and which acknowledgements it counts."""

from .rig import Rig


def test_acknowledgement_from_another_term_or_a_non_member_is_ignored(rig: Rig) -> None:
    rig.lead()
    rig.core.propose(b"x", "token")
    rig.step(flush=True)
    last = rig.core.log.last_index
    rig.receive("b.1", type="append_response", term=0, seq=1, ok=True, index=last)
    rig.receive("z.1", type="append_response", term=1, seq=99, ok=True, index=last)
    rig.step()
    assert rig.core.state.commit_index < last
    rig.receive("b.1", type="append_response", term=1, seq=99, ok=True, index=last)
    rig.step()
    assert rig.completions == [("token", "applied", b"x")]


def test_leader_counts_only_its_durable_entries(rig: Rig) -> None:
    rig.lead()
    rig.core.propose(b"x", "token")
    rig.step()  # handed to the disk, not finished
    last = rig.core.log.last_index
    rig.receive("b.1", type="append_response", term=1, seq=99, ok=True, index=last)
    rig.step()
    assert rig.core.state.commit_index < last
    rig.core.durable(rig.at_disk.pop(0))
    rig.step()
    assert rig.core.state.commit_index == last


def test_followers_are_sent_a_new_commit_index_in_the_next_step(rig: Rig) -> None:
    rig.lead()
    rig.core.propose(b"x", None)
    rig.step(flush=True)
    last = rig.core.log.last_index
    rig.receive("b.1", type="append_response", term=1, seq=99, ok=True, index=last)
    assert rig.step() == []
    assert rig.core.more_to_do, "the driver must come back by itself"
    told = {to: m["commit"] for to, m in rig.step() if m["type"] == "heartbeat"}
    assert told == {"b.1": last}, "c has not acknowledged yet and hears of it when it has"
    assert not rig.core.more_to_do
    rig.receive("c.1", type="append_response", term=1, seq=99, ok=True, index=last)
    assert rig.step() == []
    assert {to: m["commit"] for to, m in rig.step()} == {"c.1": last}
    assert rig.step() == []


def test_immediate_next_write_carries_the_commit_index_to_followers(rig: Rig) -> None:
    rig.lead()
    rig.core.propose(b"x", None)
    rig.step(flush=True)
    last = rig.core.log.last_index
    rig.receive("b.1", type="append_response", term=1, seq=99, ok=True, index=last)
    rig.step()
    rig.core.propose(b"y", None)
    sent = rig.step(flush=True)
    assert {(to, m["type"], m["commit"]) for to, m in sent} == {
        ("b.1", "append_entries", last), ("c.1", "append_entries", last)
    }  # fmt: skip
    assert not rig.core.more_to_do
    assert rig.step() == []


def test_commit_index_for_a_disconnected_peer_does_not_keep_the_driver_busy(rig: Rig) -> None:
    rig.lead()
    rig.core.propose(b"x", None)
    rig.step(flush=True)
    rig.receive("b.1", type="append_response", term=1, seq=99, ok=True, index=rig.core.log.last_index)
    rig.step()
    assert rig.core.more_to_do
    rig.receive("b.1", type="newer_term", term=2)
    assert not rig.core.more_to_do


def test_reconnected_peer_with_a_slow_disk_is_not_sent_the_same_commit_repeatedly(rig: Rig) -> None:
    rig.lead()
    core = rig.core
    for _ in range(2):
        core.propose(b"x", None)
        rig.step(flush=True)
        rig.receive("b.1", type="append_response", term=1, seq=core.replication.seq, ok=True, index=core.log.last_index)
        rig.step(flush=True)
    core.peer_disconnected("b.1")
    core.peer_connected("b.1")
    end, sent = core.log.last_index, 0
    for _ in range(20):  # answered at once, in no time
        sent += len([to for to, _ in rig.step() if to == "b.1"])
        rig.receive(
            "b.1", type="heartbeat_response", term=1, seq=core.replication.seq, last_index=end, last_term=1, durable=0
        )
    assert sent <= 2


def test_idle_followers_get_their_heartbeats_together(rig: Rig) -> None:
    rig.lead()
    rig.core.propose(b"x", None)
    rig.step(flush=True)
    for member in ("b.1", "c.1"):  # they acknowledge, and are sent the commit index, at different times
        rig.receive(member, type="append_response", term=1, seq=99, ok=True, index=rig.core.log.last_index)
        rig.step()
        rig.step()
        rig.clock.seconds += 0.02
    for _ in range(3):
        rig.step()
        rig.clock.seconds = rig.core.tick_due
        assert [to for to, message in rig.step() if message["type"] == "heartbeat"] == ["b.1", "c.1"]
