"""A member whose volume is a later copy than those of the majority has committed entries that the leader lacks."""

import pytest

from raftsafe.model.errors import Fatal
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
def test_it_stops_instead_of_following(ahead: Rig, message: dict) -> None:
    with pytest.raises(Fatal, match="copies of different moments"):
        ahead.receive("c.1", **message)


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
