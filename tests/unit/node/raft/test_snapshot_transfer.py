import pytest

from raftsafe.node.raft.interfaces import SnapshotMeta
from raftsafe.node.raft.snapshot_transfer import PIECE_BYTES

from .rig import NoSnapshots, Rig


class OneSnapshot(NoSnapshots):
    """Three pieces of a file that covers the log so far."""

    def __init__(self, meta: SnapshotMeta) -> None:
        self.meta = meta

    def latest(self) -> SnapshotMeta | None:
        return self.meta

    def read(self, meta: SnapshotMeta, offset: int, size: int) -> bytes:
        return bytes(min(size, meta.size - offset))


@pytest.mark.parametrize("reconnected", [False, True])
def test_lost_confirmation_of_an_installed_snapshot_is_requested_again(rig: Rig, reconnected: bool) -> None:
    """Found by seed 2876: every piece was acknowledged, the last answer was lost, and no message left for ever."""
    rig.lead()
    core, progress = rig.core, rig.core.replication.progress["b.1"]
    core.log.compact_to(core.log.last_index)
    meta = SnapshotMeta(
        core.log.last_index, core.state.term, core.membership.config.packed(), 3 * PIECE_BYTES - 5, b"1234"
    )
    core.state.snapshots = OneSnapshot(meta)
    progress.next, progress.match = 1, 0
    sent = [m for to, m in rig.step() if m["type"] == "install_snapshot"]
    assert [m["offset"] for m in sent] == [0, PIECE_BYTES, 2 * PIECE_BYTES]
    rig.receive(
        "b.1", type="snapshot_response", term=1, seq=sent[-1]["seq"], meta=meta.packed(), offset=meta.size, done=False
    )
    assert "install_snapshot" not in rig.kinds(rig.step())
    if reconnected:
        core.peer_disconnected("b.1")
        core.peer_connected("b.1")
    else:
        rig.clock.seconds += core.state.timing.election_max * 3
        for member in ("b.1", "c.1"):
            core.replication.progress[member].responded_at = rig.clock.seconds
    again = [m for to, m in rig.step() if m["type"] == "install_snapshot"]
    assert [m["offset"] for m in again] == [meta.size - 1]
    rig.receive("b.1", type="snapshot_response", term=1, seq=0, meta=meta.packed(), offset=meta.size, done=True)
    assert progress.match == meta.index and progress.transfer is None
