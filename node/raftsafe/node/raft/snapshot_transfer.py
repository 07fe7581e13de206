"""Send and receive snapshots, for a member that is new or needs entries that the leader's log no longer has.

The encrypted file is sent as it is stored on the leader's disk, in pieces. Its metadata (index, term, size and digest)
identifies it, so an interrupted transfer resumes at the acknowledged offset and never mixes two files. **A transfer is
acknowledged as done only after the file is verified, fsynced and loaded.** A member never returns to an older state.

To install a snapshot is to verify the received file and load it.
"""

import dataclasses

from raftsafe.node.raft.interfaces import Message, SnapshotMeta
from raftsafe.node.raft.state import RaftState

PIECE_BYTES = 256 << 10
WINDOW_BYTES = 4 * PIECE_BYTES
"""The most unacknowledged bytes per peer: enough to keep the disk and network busy without delaying a heartbeat."""


@dataclasses.dataclass
class Transfer:
    """The leader's progress in sending one snapshot to one peer."""

    meta: SnapshotMeta
    sent: int = 0
    """The offset of the next piece to send. Invariant: sent <= meta.size."""
    acked: int = 0
    """The offset that the peer last requested. It decreases if the peer starts over."""
    progressed_at: float = 0.0
    """When the transfer last started, resumed or got a response."""

    def resume(self, now: float) -> None:
        """Resend from the acknowledged offset.

        If the peer has the entire file, resend its last byte to trigger the missing confirmation. A peer that has
        rejected the file then requests offset 0. A full piece would not do: it may be the entire file, which the peer
        would receive and reject forever.
        """
        self.sent = min(self.acked, max(0, self.meta.size - 1))
        self.progressed_at = now

    def acknowledge(self, offset: int) -> None:
        """Record that the peer requests `offset` next, and continue there if it went back or skipped ahead."""
        if offset < self.acked or offset > self.sent:
            self.sent = offset
        self.acked = offset


class SnapshotSender:
    """Sends the leader's newest snapshot to a peer."""

    def __init__(self, state: RaftState) -> None:
        self._state = state

    def send(self, member: str, transfer: Transfer | None, seq: int) -> Transfer | None:
        """Start or continue a transfer, until its window is full. Return it, or None if its file no longer exists."""
        state = self._state
        meta = state.snapshots.latest()
        now = state.clock.now()
        if meta is None:
            raise state.fatal("the log was compacted without a snapshot")
        if transfer is None:
            transfer = Transfer(meta, progressed_at=now)
        elif now - transfer.progressed_at > state.timing.election_max * 2:
            # Pieces or responses were lost although the connection is open. Resume from the acknowledged offset, or
            # start over if there is a newer snapshot.
            if transfer.meta != meta:
                transfer = Transfer(meta)
            transfer.resume(now)
        while transfer.sent < transfer.meta.size and transfer.sent - transfer.acked < WINDOW_BYTES:
            data = state.snapshots.read(transfer.meta, transfer.sent, PIECE_BYTES)
            if data is None:  # the piece is still being read; a later call sends it
                break
            if not data:  # the file no longer exists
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
    """Receives a snapshot from the leader on a follower."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self.installing: SnapshotMeta | None = None
        """The received snapshot that the driver is verifying and loading, or None."""
        self._to_install: SnapshotMeta | None = None
        """That snapshot, until the driver collects it with `take_install_request`."""
        self._offer: SnapshotMeta | None = None
        """The snapshot of which a piece arrived last."""
        self._offer_ends_at = 0.0
        """When the leader would have resent a piece several times, if it were still sending that snapshot."""

    @property
    def offered(self) -> SnapshotMeta | None:
        """The snapshot that a leader is sending and that this member needs, or None."""
        offer = self._offer
        if offer is None or self._already_applied(offer) or self._state.clock.now() > self._offer_ends_at:
            return None
        return offer

    def on_install_snapshot(self, sender: str, message: Message) -> None:
        """Store a piece of a snapshot, or report the transfer as done if this member does not need it."""
        meta = SnapshotMeta.parse(message["meta"])
        self._state.check_leader_entry(meta.index, meta.term)
        self._offer = meta
        self._offer_ends_at = self._state.clock.now() + self._state.timing.election_max * 8
        if self._already_applied(meta):
            self.piece_written(meta, meta.size)
        elif self.installing is None:  # during an installation, the response is sent when it ends
            next_offset = self._state.snapshots.receive(meta, message["offset"], message["data"])
            if next_offset is not None:
                self.piece_written(meta, next_offset)

    def _already_applied(self, meta: SnapshotMeta) -> bool:
        return meta.index <= min(self._state.commit_index, self._state.last_applied)

    def piece_written(self, meta: SnapshotMeta, next_offset: int) -> None:
        """Tell the leader to continue at `next_offset`, and start the installation after the last piece."""
        already_applied = self._already_applied(meta)
        # During an installation, the response is sent when it ends.
        if self.installing is not None and not already_applied:
            return
        if next_offset >= meta.size and not already_applied:
            self.installing = self._to_install = meta
        self.respond(meta, meta.size if already_applied else next_offset, done=already_applied)

    def take_install_request(self) -> SnapshotMeta | None:
        """Return the snapshot that the driver must now verify and load, or None. Each is returned once."""
        new = self._to_install
        self._to_install = None
        return new

    def end_install(self) -> None:
        """Accept pieces again after an installation has succeeded or failed."""
        self.installing = None

    def respond(self, meta: SnapshotMeta, offset: int, *, done: bool) -> None:
        """Send a snapshot response to the current leader, which ignores it unless it is sending that snapshot."""
        state = self._state
        if state.leader is None or state.leading:
            return
        message = {
            "type": "snapshot_response",
            "term": state.term,
            "seq": 0,  # belongs to no round; heartbeat responses confirm the rounds
            "meta": meta.packed(),
            "offset": offset,
            "done": done,
        }
        if done:
            # This acknowledges the snapshot's entries, so it waits until all queued changes to the log are durable.
            state.outbox.send(state.leader, message, after=state.log.lsn)
        else:
            # On a full volume, the term may become durable only after this snapshot has arrived.
            state.outbox.send_now(state.leader, message)
