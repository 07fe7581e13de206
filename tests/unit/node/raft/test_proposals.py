"""Proposals are replicated in batches."""

import pytest

from .rig import Rig


def test_proposals_during_an_uncommitted_batch_form_the_next_batch(rig: Rig) -> None:
    """Also when this node falls meanwhile: nothing has become of it then, and whoever asked may try elsewhere."""
    rig.lead()
    rig.core.propose(b"first", "first")
    assert [len(m["entries"]) for _, m in rig.step(flush=True) if m["type"] == "append_entries"] == [1, 1]
    for name in ("second", "third"):
        rig.core.propose(name.encode(), name)
        assert "append_entries" not in rig.kinds(rig.step(flush=True))
    rig.receive("b.1", type="append_response", term=1, seq=rig.core.replication.seq, ok=True, index=3)
    sent = [message for _, message in rig.step() if message["type"] == "append_entries"]
    assert [len(message["entries"]) for message in sent] == [2, 2]
    assert [(token, outcome) for token, outcome, _ in rig.completions] == [("first", "applied")]
    rig.core.propose(b"fourth", "fourth")
    rig.receive("c.1", type="newer_term", term=2)
    rig.step()
    assert {token: outcome for token, outcome, _ in rig.completions} == {
        "second": "lost",
        "third": "lost",
        "fourth": "refused",
    }


def test_a_full_proposal_queue_is_refused_and_nothing_is_lost(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsafe.node.raft.proposals.MAX_PROPOSALS", 2)
    rig.lead()
    for number in range(3):
        rig.core.propose(b"x", number)
    last = rig.core.log.last_index
    rig.step(flush=True)
    assert rig.core.log.last_index == last + 2


def test_proposal_queue_is_bounded_in_bytes_while_nothing_commits(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """The others' disks are full, and whoever asks gives up and asks again: each time a secret of 1 MiB stayed here."""
    monkeypatch.setattr("raftsafe.node.raft.proposals.MAX_QUEUED_BYTES", 1000)
    rig.lead()
    rig.core.propose(b"under way", None)
    rig.step(flush=True)
    for number in range(12):
        rig.core.propose(bytes(99), number)
    rig.step(flush=True)
    assert [number for number, outcome, _ in rig.completions if outcome == "crowded"] == [10, 11]


def test_many_large_proposals_are_split_into_batches(rig: Rig) -> None:
    """One record of all of them took the loop and the disk longer than others wait for a leader."""
    rig.lead()
    core, command, counts = rig.core, bytes(1 << 20), []
    for number in range(20):
        core.propose(command, number)
    for _ in range(4):
        before = core.log.last_index
        rig.step(flush=True)
        counts.append(core.log.last_index - before)
        rig.receive("b.1", type="append_response", term=1, seq=core.replication.seq, ok=True, index=core.log.last_index)
    assert counts == [7, 7, 6, 0]
    assert not core.proposals.waiting and core.proposals.waiting_bytes == 0
