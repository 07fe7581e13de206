"""Snapshots between members, for one that is behind the log's base or brand new: both ends of a transfer.

The sealed file travels as it lies on the leader's disk. Its identity is (index, term, size, digest), so a transfer
whose connection was lost goes on at the acknowledged offset and never mixes two files. **Nothing is acknowledged as
done before the file is verified, fsynced and loaded**, and the state never goes back to an older one.
"""

from __future__ import annotations

import dataclasses

from node.raft.interfaces import Message, SnapshotMeta
from node.raft.state import RaftState

CHUNK = 256 << 10
# Pieces in flight to one peer: 1 MiB keeps the disk and the wire busy and a heartbeat behind them prompt.
WINDOW = 4 * CHUNK


@dataclasses.dataclass
class Transfer:
    """Leader: one snapshot on its way to one peer."""

    meta: SnapshotMeta
    sent: int = 0
    acked: int = 0
    moved_at: float = 0.0

    def resume(self, now: float) -> None:
        """On from what is acknowledged. Of a file that is there whole the last byte is sent once more: what is missing
        is the word that it was installed, and nothing else would ask for it. A peer that has refused the file then asks
        for its beginning; a whole piece may be the whole file, which it would take and refuse for ever."""
        self.sent, self.moved_at = min(self.acked, max(0, self.meta.size - 1)), now

    def acknowledge(self, offset: int) -> None:
        """The peer wants to go on at offset."""
        if offset < self.acked or offset > self.sent:
            self.sent = offset
        self.acked = offset


class SnapshotSender:
    """Leader: sends the newest snapshot of this node."""

    def __init__(self, state: RaftState) -> None:
        self._state = state

    def send(self, member: str, transfer: Transfer | None, seq: int) -> Transfer | None:
        """Go on with a transfer, or begin one. Returns it, or None if it has to begin anew."""
        state = self._state
        meta, now = state.snapshots.latest(), state.clock.now()
        if meta is None:
            raise state.fatal("the log was compacted without a snapshot")
        if transfer is None:
            transfer = Transfer(meta, moved_at=now)
        elif now - transfer.moved_at > state.timing.election_max * 2:
            # Pieces or answers were lost without the connection closing: again from what is acknowledged, or anew
            # if a newer snapshot has replaced the file meanwhile.
            if transfer.meta != meta:
                transfer = Transfer(meta)
            transfer.resume(now)
        while transfer.sent < transfer.meta.size and transfer.sent - transfer.acked < WINDOW:
            data = state.snapshots.read(transfer.meta, transfer.sent, CHUNK)
            if data is None:
                break
            if not data:
                return None
            message = {
                "type": "install_snapshot",
                "term": state.term,
                "seq": seq,
                "meta": transfer.meta.packed(),
                "offset": transfer.sent,
                "data": data,
            }
            state.outbox.send(member, message)
            transfer.sent += len(data)
        return transfer


class SnapshotReceiver:
    """Follower. `installing` is the received snapshot that the driver is verifying and loading, if any."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self.installing: SnapshotMeta | None = None
        self._new: SnapshotMeta | None = None

    def on_install_snapshot(self, sender: str, message: Message) -> None:
        meta = SnapshotMeta.parse(message["meta"])
        if self._covers(meta):
            self.piece_written(meta, meta.size)
        elif self.installing is None:  # else the answer follows when it is installed; all pieces of it are here
            wanted = self._state.snapshots.receive(meta, message["offset"], message["data"])
            if wanted is not None:
                self.piece_written(meta, wanted)

    def _covers(self, meta: SnapshotMeta) -> bool:
        """What it holds is here already."""
        return meta.index <= min(self._state.commit_index, self._state.last_applied)

    def piece_written(self, meta: SnapshotMeta, wanted: int) -> None:
        """A piece is in the file, which goes on at the offset `wanted`."""
        here = self._covers(meta)
        if self.installing is not None and not here:
            return
        if wanted >= meta.size and not here:
            self.installing = self._new = meta
        self.answer(meta, meta.size if here else wanted, done=here)

    def take_new(self) -> SnapshotMeta | None:
        """What the driver has to verify and load from now on."""
        new, self._new = self._new, None
        return new

    def answer(self, meta: SnapshotMeta, offset: int, *, done: bool) -> None:
        """To the leader of this moment; if that is not who sent the snapshot, it will know that it did not."""
        state = self._state
        if state.leader is None or state.leading:
            return
        message = {
            "type": "snapshot_response",
            "term": state.term,
            "seq": 0,  # of no round: heartbeats are answered meanwhile
            "meta": meta.packed(),
            "offset": offset,
            "done": done,
        }
        state.outbox.send(state.leader, message, after=state.log.lsn if done else 0)
