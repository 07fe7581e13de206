"""A thread reads and writes snapshot pieces, so the core never blocks and memory is bounded."""

from collections.abc import Callable
from typing import Any

from raftsafe.node.raft.disk import MAX_PENDING_WRITES, MAX_READ_PIECES, ThreadedSnapshotFiles
from raftsafe.node.raft.interfaces import SnapshotMeta

META = SnapshotMeta(7, 1, ((), (), 0), 30, b"digest")


class Disk:
    """Holds one file of 30 bytes, takes another; does nothing before it is told to."""

    def __init__(self) -> None:
        self.todo: list[Callable[[], None]] = []
        self.taken: list[tuple[SnapshotMeta, int]] = []
        self.received = 0
        self.pieces = ThreadedSnapshotFiles(self, self.work)
        self.pieces.written = lambda *taken: self.taken.append(taken)

    def work(self, function: Callable[..., Any], *args: Any, then: Callable[[Any], None]) -> None:
        self.todo.append(lambda: then(function(*args)))

    def go_on(self) -> None:
        todo, self.todo = self.todo, []
        for each in todo:
            each()

    def latest(self) -> SnapshotMeta:
        return META

    def read(self, meta: SnapshotMeta, offset: int, size: int) -> bytes:
        return bytes(range(30))[offset : offset + size] if meta == META else b""

    def receive(self, meta: SnapshotMeta, offset: int, data: bytes) -> int:
        if offset == self.received:
            self.received += len(data)
        return self.received


def test_piece_is_returned_once_the_thread_has_read_it() -> None:
    disk = Disk()
    assert disk.pieces.read(META, 10, 5) is None is disk.pieces.read(META, 10, 5)
    assert len(disk.todo) == 1, "asked for once"
    disk.go_on()
    assert disk.pieces.read(META, 10, 5) == bytes(range(10, 15))
    assert disk.pieces.read(META, 10, 5) is None, "not kept for the next one"


def test_missing_file_yields_an_empty_piece() -> None:
    disk = Disk()
    gone = SnapshotMeta(5, 1, ((), (), 0), 30, b"older")
    assert disk.pieces.read(gone, 0, 5) is None
    disk.go_on()
    assert disk.pieces.read(gone, 0, 5) == b""


def test_uncollected_pieces_are_evicted() -> None:
    disk = Disk()
    for offset in range(MAX_READ_PIECES + 5):
        disk.pieces.read(META, offset, 1)
    disk.go_on()
    found = [disk.pieces._read.get((META, offset)) for offset in range(MAX_READ_PIECES + 5)]
    assert found == [None] * 5 + [bytes([offset]) for offset in range(5, MAX_READ_PIECES + 5)]


def test_pieces_beyond_the_write_queue_of_a_hung_disk_are_dropped() -> None:
    disk = Disk()
    for offset in range(0, 2 * MAX_PENDING_WRITES):
        assert disk.pieces.receive(META, offset, b"x") is None
    assert len(disk.todo) == MAX_PENDING_WRITES and disk.taken == []
    disk.go_on()
    assert disk.taken == [(META, wanted) for wanted in range(1, MAX_PENDING_WRITES + 1)]
    disk.pieces.receive(META, MAX_PENDING_WRITES, b"x")
    disk.go_on()
    assert disk.taken[-1] == (META, MAX_PENDING_WRITES + 1)
