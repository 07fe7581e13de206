import pytest

from .rig import Rig


def test_read_completes_only_after_a_round_of_responses(rig: Rig) -> None:
    rig.lead()
    rig.receive("b.1", type="append_response", term=1, seq=99, ok=True, index=rig.core.log.last_index)
    rig.core.replication.progress["b.1"].answered_seq = 0
    rig.step()
    rig.core.read("reader")
    rig.step()
    assert rig.completions == []
    rig.receive(
        "b.1", type="heartbeat_response", term=1, seq=rig.core.replication.seq,
        last_index=rig.core.log.last_index, last_term=1, durable=rig.core.log.last_index,
    )  # fmt: skip
    rig.step()
    assert rig.completions == [("reader", "read", rig.core.state.commit_index)]


def test_waiting_readers_are_bounded_while_the_leader_cannot_commit(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """The followers' disks are full: they answer, so it leads on, and its first entry waits for room."""
    monkeypatch.setattr("raftsafe.node.raft.read_index.MAX_WAITING_READERS", 2)
    rig.lead(settled=False)
    for number in range(3):
        rig.core.read(number)
    rig.step(flush=True)
    assert rig.completions == [(2, "crowded", "too many readers")]
