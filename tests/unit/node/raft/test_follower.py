"""What a follower accepts from its leader."""

import pytest

from .rig import Rig, append


def test_malformed_entries_are_not_appended(rig: Rig) -> None:
    """The driver drops such a message. What stayed of it would be acknowledged, and never be on the disk."""
    whole = append(1, (1, 0), [(b"\1", 2, 1), (b"\0x", 3, 1)], commit=0)
    with pytest.raises(ValueError, match="unpack"):
        rig.receive("b.1", **{**whole, "entries": [(b"\1", 2, 1), (b"\0x", 3, 1, "of a later version")]})
    assert rig.core.log.last_index == 1
    rig.receive("b.1", **whole)
    assert "append_response" not in rig.kinds(rig.step())
    assert "append_response" in rig.kinds(rig.step(flush=True))


def test_log_is_truncated_only_on_a_conflict_and_never_at_a_committed_entry(rig: Rig) -> None:
    entries = [(b"\1", 2, 1), (b"\0x", 3, 1), (b"\0y", 4, 1)]
    rig.receive("b.1", **append(1, (1, 0), entries, commit=3))
    rig.receive("b.1", **append(1, (1, 0), entries[:1]))  # an old message again: shorter, no conflict
    assert rig.core.log.last_index == 4
    rig.receive("c.1", **append(2, (3, 1), [(b"\0z", 4, 2)]))
    assert rig.core.log.last_index == 4 and rig.core.log.term_at(4) == 2
    rig.receive("c.1", **append(3, (2, 1), [(b"\0q", 3, 3)]))
    assert rig.core.restores.has_diverged and rig.core.log.term_at(3) == 1


def test_commit_index_advances_only_over_entries_that_the_message_matched(rig: Rig) -> None:
    rig.receive("b.1", **append(1, (1, 0), [(b"\1", 2, 1), (b"\0ghost", 3, 1)]))
    rig.receive("c.1", **append(2, (1, 0), [], commit=3))
    assert rig.core.state.commit_index == 1 and rig.machine.applied == []


@pytest.mark.parametrize(("leader", "term", "applied"), [("b.1", 1, [b"revoke"]), ("c.1", 2, [])])
def test_heartbeat_commits_unwritten_entries_only_of_its_own_term(
    rig: Rig, leader: str, term: int, applied: list[bytes]
) -> None:
    rig.receive("b.1", **append(1, (1, 0), [(b"\1", 2, 1), (b"\0revoke", 3, 1)], commit=2))
    rig.receive(leader, type="heartbeat", term=term, seq=2, commit=1, committed=9)
    rig.step()
    assert rig.machine.applied == applied
