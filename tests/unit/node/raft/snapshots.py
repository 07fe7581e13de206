"""Saves and sends the snapshots of a small state machine."""

from collections.abc import Iterable
from typing import Any

from raftsafe.node.raft.interfaces import SnapshotMeta
from raftsafe.node.raft.snapshot import SnapshotFolder


class Machine:
    state: Any = None

    def apply(self, index: int, command: bytes) -> bytes:
        raise AssertionError

    def capture(self) -> Iterable[bytes]:
        return [b"canary-%d" % n for n in range(5)]

    def load(self, chunks: Iterable[bytes]) -> Any:
        return list(chunks)

    def adopt(self, state: Any) -> None:
        self.state = state


def save(folder: SnapshotFolder, index: int) -> SnapshotMeta:
    return folder.save(SnapshotMeta(index, 2, (("a",), ("b",), 3), 0, b""), Machine().capture())


def send(source: SnapshotFolder, target: SnapshotFolder, meta: SnapshotMeta, spoil: int = -1) -> None:
    offset = 0
    while offset < meta.size:
        piece = bytearray(source.read(meta, offset, 50))
        if offset <= spoil < offset + len(piece):
            piece[spoil - offset] ^= 1
        # Every piece arrives twice; one from elsewhere is ignored.
        assert target.receive(meta, offset, bytes(piece)) == offset + len(piece)
        assert target.receive(meta, offset, bytes(piece)) == offset + len(piece)
        offset += len(piece)
