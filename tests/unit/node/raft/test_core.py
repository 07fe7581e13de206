"""The Raft core alone: fatal errors, stepping down, and tolerance for stalls."""

import textwrap
from types import SimpleNamespace
from typing import Any

import pytest

from raftsafe.model.errors import Fatal
from raftsafe.node import raft
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import SnapshotMeta, Timing
from raftsafe.node.raft.log import Log

from ....fakes.manual_clock import ManualClock
from .rig import Machine, NoSnapshots, Rig, append


def test_failing_apply_stops_the_node_without_revealing_the_value(rig: Rig) -> None:
    rig.receive("b.1", **append(1, (1, 0), [(b"\1", 2, 1), (b"\0poison", 3, 1)], commit=3))
    with pytest.raises(Fatal, match="the state machine failed at 3: RuntimeError") as caught:
        rig.step()
    assert "hunter2" not in str(caught.value)


def test_slow_commands_are_applied_over_several_steps(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """A batch of 256 secrets takes some ms: after a start all that the log held was applied in one step of seconds."""
    apply = rig.machine.apply

    def slow(index: int, command: bytes) -> bytes:
        rig.clock.seconds += 0.004
        return apply(index, command)

    monkeypatch.setattr(rig.machine, "apply", slow)
    batches = [b"%d" % index + bytes(15 << 10) for index in range(3, 103)]
    entries = [(b"\1", 2, 1), *((b"\0" + batch, index, 1) for index, batch in enumerate(batches, 3))]
    rig.receive("b.1", **append(1, (1, 0), entries, commit=102))
    began, steps = rig.clock.seconds, 0
    while rig.core.more_to_do:
        before = rig.clock.seconds
        rig.core.apply()
        steps += 1
        assert rig.clock.seconds - before < 0.02
    assert rig.clock.seconds - began > 0.3 and steps > 20
    assert rig.machine.applied == batches


def test_leader_with_a_hung_disk_steps_down(rig: Rig) -> None:
    rig.lead()
    rig.core.propose(b"x", None)
    rig.step()
    for _ in range(60):
        rig.clock.seconds += 0.05
        for member in ("b.1", "c.1"):
            rig.receive(
                member,
                type="heartbeat_response",
                term=1,
                seq=rig.core.replication.seq,
                last_index=9,
                last_term=1,
                durable=0,
            )
        rig.step()
    assert not rig.core.state.disk_ok and not rig.core.state.leading


def test_leader_without_responses_steps_down(rig: Rig) -> None:
    rig.lead()
    rig.core.propose(b"x", "token")
    rig.core.read("reader")
    rig.step(flush=True)
    ended = []
    for _ in range(12):
        rig.idle(0.05)
        ended += rig.completions
    assert not rig.core.state.leading
    assert ("token", "lost", None) in ended and ("reader", "lost", None) in ended


def test_stalled_follower_reads_pending_messages_before_starting_an_election(rig: Rig) -> None:
    rig.receive("b.1", type="heartbeat", term=1, seq=1, commit=0)
    rig.step(flush=True)
    rig.clock.seconds += 0.7  # held up; the leader's heartbeats lie unread
    assert rig.kinds(rig.step()) == []
    rig.receive("b.1", type="heartbeat", term=1, seq=2, commit=0)
    assert rig.kinds(rig.step()) == ["heartbeat_response"] and rig.core.state.leader == "b.1"


def test_constantly_stalled_follower_starts_an_election_if_all_peers_are_silent(rig: Rig) -> None:
    messages = []
    for _ in range(20):
        rig.clock.seconds += 0.15
        messages += rig.step()
    assert "pre_vote" in rig.kinds(messages)


@pytest.mark.parametrize("asked", [False, True], ids=["silence", "c asks and cannot win"])
def test_frequently_stalled_follower_detects_a_dead_leader(rig: Rig, asked: bool) -> None:
    """A processor limit lets it run for a moment at a time. Every stall used to be forgiven anew: nobody ever stood."""
    rig.receive("b.1", **append(1, (1, 0), [(b"\1", 2, 1)]))
    rig.step(flush=True)
    rig.core.peer_disconnected("b.1")
    messages = []
    for _ in range(20):
        rig.clock.seconds += 0.15
        if asked:
            rig.receive("c.1", type="pre_vote", term=2, last_index=1, last_term=0)
        messages += rig.step(flush=True)
        rig.clock.seconds += 0.02
        messages += rig.step(flush=True)
    assert "pre_vote" in rig.kinds(messages)


def test_repeatedly_stalled_leader_steps_down_if_only_a_minority_responds() -> None:
    rig = Rig(5)
    rig.lead("b.1", "c.1")
    for _ in range(20):
        rig.clock.seconds += 0.15
        rig.receive(
            "b.1", type="heartbeat_response", term=1, seq=rig.core.replication.seq, last_index=2, last_term=1, durable=2
        )
        rig.step(flush=True)
    assert not rig.core.state.leading


def test_member_installing_a_snapshot_starts_no_election(rig: Rig) -> None:
    """Another leader may have sent it the whole log meanwhile; it still could not answer anybody."""
    rig.core.receiver.installing = SnapshotMeta(9, 1, ((), (), 0), 1, b"")
    assert rig.kinds(rig.idle(3.0)) == []
    rig.core.install_failed()
    assert "pre_vote" in rig.kinds(rig.idle(1.0))


def test_stalled_leader_reads_pending_messages_before_stepping_down(rig: Rig) -> None:
    rig.lead()
    rig.clock.seconds += 0.7
    rig.step()
    assert rig.core.state.leading


def test_driver_loop_in_the_package_docstring_runs_a_cluster() -> None:
    """Three members driven by nothing but the code in its docstring, each with a log of what was written."""
    loop = textwrap.dedent((raft.__doc__ or "").split("\n\n")[2])
    clock, members = ManualClock(100.0), ("a.1", "b.1", "c.1")
    inboxes: dict[str, list[tuple[str, dict[str, Any]]]] = {member: [] for member in members}
    answers: list[tuple[Any, str, Any]] = []
    drivers = []
    for member in members:
        core = Core(member, Log(), Machine(), NoSnapshots(), clock, Timing())
        core.bootstrap(members)
        for other in members:
            if other != member:
                core.peer_connected(other)

        def inbox(member: str = member) -> list[tuple[str, dict[str, Any]]]:
            taken, inboxes[member] = inboxes[member], []
            return taken

        def send(to: str, message: dict[str, Any], member: str = member) -> None:
            inboxes[to].append((member, message))

        wal = SimpleNamespace(append=lambda ops: None)
        drivers.append({"core": core, "inbox": inbox, "send": send, "wal": wal, "answer": lambda *a: answers.append(a)})
    asked = False
    for _ in range(200):
        clock.seconds += 0.01
        for driver in drivers:
            exec(loop, driver)
            if driver["core"].state.leading and not asked:
                driver["core"].propose(b"x", "token")
                asked = True
    assert answers == [("token", "applied", b"x")]
    assert [driver["core"].machine.applied for driver in drivers] == [[b"x"]] * 3


def heartbeats(rig: Rig, seconds: float) -> int:
    """Sent to b, which answers each, while the driver comes exactly when it is to come."""
    count, end = 0, rig.clock.seconds + seconds
    while rig.clock.seconds < end:
        for to, message in rig.step():
            if (to, message["type"]) == ("b.1", "heartbeat"):
                count += 1
                last, term = rig.core.log.last_index, rig.core.log.last_term
                rig.receive(
                    to, type="heartbeat_response", term=1, seq=message["seq"], last_index=last, last_term=term,
                    durable=last,
                )  # fmt: skip
        assert rig.core.tick_due >= rig.clock.seconds
        rig.clock.seconds = max(rig.core.tick_due, rig.clock.seconds + 0.001)
    return count


def test_idle_leader_sends_fewer_heartbeats_and_wakes_only_for_them() -> None:
    rig = Rig()
    rig.lead()
    rig.core.peer_disconnected("c.1")
    heartbeats(rig, 0.2)
    assert rig.core.is_idle_leader
    assert 11 <= heartbeats(rig, 1.0) <= 13
    rig.core.propose(b"x", "token")
    assert not rig.core.is_idle_leader
    rig.step()
    assert rig.core.tick_due <= rig.clock.seconds + 0.025, "there is something to wait for"
    assert heartbeats(rig, 1.0) >= 12


def test_follower_receiving_heartbeats_needs_no_other_wakeups(rig: Rig) -> None:
    for number in range(20):
        rig.receive("b.1", type="heartbeat", term=1, seq=number, commit=0)
        rig.step(flush=True)
        assert rig.core.tick_due > rig.clock.seconds + rig.core.state.timing.idle_heartbeat
        rig.clock.seconds += rig.core.state.timing.idle_heartbeat


@pytest.mark.parametrize("silence", [0.24, 0.3, 0.45])
def test_follower_stalled_for_an_election_timeout_waits_for_unread_heartbeats(rig: Rig, silence: float) -> None:
    rig.receive("b.1", type="heartbeat", term=1, seq=1, commit=0)
    rig.step(flush=True)
    rig.core.state.election_deadline = rig.clock.seconds + 0.25
    rig.clock.seconds += silence
    assert rig.kinds(rig.step()) == []


def test_follower_wakes_at_its_election_deadline(rig: Rig) -> None:
    rig.receive("b.1", type="heartbeat", term=1, seq=1, commit=0)
    rig.step(flush=True)
    deadline, messages = rig.core.state.election_deadline, []
    while not messages:
        rig.clock.seconds = rig.core.tick_due
        messages = rig.step()
    assert rig.clock.seconds == deadline and rig.kinds(messages) == ["pre_vote", "pre_vote"]


def test_leader_is_not_idle_while_a_reader_waits_or_a_follower_is_behind(rig: Rig) -> None:
    rig.lead()
    assert not rig.core.is_idle_leader, "c has not said what it has"
    rig.core.peer_disconnected("c.1")
    heartbeats(rig, 0.2)
    assert rig.core.is_idle_leader
    rig.core.read("reader")
    assert not rig.core.is_idle_leader
    heartbeats(rig, 0.1)
    assert rig.core.is_idle_leader
    rig.core.peer_connected("c.1")
    assert not rig.core.is_idle_leader
