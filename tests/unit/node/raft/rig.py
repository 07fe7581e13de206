"""One Raft core that a test drives manually: it completes the disk writes, and supplies the peers' messages."""

from collections.abc import Iterable
from typing import Any

from raftsafe.node.raft import codec
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import SnapshotMeta, Timing
from raftsafe.node.raft.log import Log

from ....fakes.manual_clock import ManualClock


class NoSnapshots:
    def latest(self) -> SnapshotMeta | None:
        return None

    def read(self, meta: SnapshotMeta, offset: int, size: int) -> bytes:
        return b""

    def receive(self, meta: SnapshotMeta, offset: int, data: bytes) -> int:
        return 0


class Machine:
    level, newest_level, release, erased = 1, 1, "0.1.0", 0

    def __init__(self) -> None:
        self.applied: list[bytes] = []

    def apply(self, index: int, command: bytes) -> bytes:
        if command == b"poison":
            raise RuntimeError("the value is hunter2")
        self.applied.append(command)
        return command

    def capture(self) -> Iterable[bytes]:
        return []

    def load(self, chunks: Iterable[bytes]) -> Any: ...
    def adopt(self, state: Any) -> None: ...


class Rig:
    """One core of three or more, a slow disk that is finished by hand, and the others as a list of messages."""

    def __init__(self, count: int = 3) -> None:
        self.clock, self.machine = ManualClock(100.0), Machine()
        self.core = Core("a.1", Log(), self.machine, NoSnapshots(), self.clock, Timing())
        members = tuple(f"{letter}.1" for letter in "abcde"[:count])
        self.core.bootstrap(members)
        for member in members[1:]:
            self.core.peer_connected(member)
        self.at_disk: list[int] = []
        self.step(flush=True)

    def step(self, *, flush: bool = False) -> list[tuple[str, dict[str, Any]]]:
        self.core.tick()
        ready = self.core.take_ready(disk_free=not self.at_disk)
        if ready.ops:
            self.at_disk.append(ready.lsn)
        self.completions = self.core.apply()
        messages = ready.messages
        if flush and self.at_disk:
            self.core.durable(self.at_disk.pop(0))
            messages = messages + self.step(flush=True)
        return messages

    def receive(self, sender: str, **message: Any) -> None:
        self.core.receive(sender, codec.unpack(codec.pack(message)))

    def idle(self, seconds: float) -> list[tuple[str, dict[str, Any]]]:
        """Let time pass in steps no longer than a heartbeat."""
        messages = []
        for _ in range(round(seconds / 0.05)):
            self.clock.seconds += 0.05
            messages += self.step()
        return messages

    def lead(self, *voters: str, settled: bool = True) -> None:
        """`voters`: who votes for it, b alone if left out. `settled`: the first entry of the term is committed; before
        that nothing is taken on."""
        voters = voters or ("b.1",)
        self.idle(0.5)
        for voter in voters:
            self.receive(voter, type="pre_vote_response", term=1, granted=True, current=0)
        self.step(flush=True)
        for voter in voters:
            self.receive(voter, type="vote_response", term=1, granted=True, current=1)
        self.step(flush=True)
        assert self.core.state.leading
        if settled:
            end = self.core.log.last_index
            for voter in voters:
                self.receive(voter, type="append_response", term=1, seq=self.core.replication.seq, ok=True, index=end)
            self.step(flush=True)

    def kinds(self, messages: list[tuple[str, dict[str, Any]]]) -> list[str]:
        return [message["type"] for _, message in messages]


def append(
    term: int, previous: tuple[int, int], entries: list[tuple[bytes, int, int]], commit: int = 0
) -> dict[str, Any]:
    return {
        "type": "append_entries", "term": term, "seq": 1, "commit": commit,
        "prev_index": previous[0], "prev_term": previous[1], "entries": entries,
    }  # fmt: skip
