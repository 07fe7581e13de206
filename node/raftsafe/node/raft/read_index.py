"""Serve linearizable reads with ReadIndex (Ongaro's thesis, 6.4), using one broadcast for all waiting readers.

A read must see every write that was acknowledged before it began, even if a new leader has taken over unnoticed. The
leader records its commit index, and confirms its leadership with a round of heartbeats that a majority answers. The
reader then waits until that index is applied. No lease or clock is involved. A token identifies a reader.

Each round of messages from the leader has a sequence number, `seq`, which the responses repeat. `noop_index` is the
index of the leader's first entry in its term.
"""

import collections
from typing import Any

from raftsafe.node.raft.replication import Replication
from raftsafe.node.raft.state import LOST, OVERLOADED, READ, REFUSED, RaftState

MAX_WAITING_READERS = 20_000
"""Further readers must retry. The queue can grow if the followers' disks are full: the leader cannot commit its first
entry and starts no round, but remains the leader because they respond.
"""


class ReadIndex:
    """The reads that wait for the leader to confirm its leadership."""

    def __init__(self, state: RaftState, replication: Replication) -> None:
        self._state = state
        self._replication = replication
        self.waiting: list[Any] = []
        """The tokens of the readers for the next round."""
        self.rounds: collections.deque[tuple[int, int, list[Any]]] = collections.deque()
        """The unconfirmed rounds, oldest first: (round number, commit index at its start, tokens)."""

    def read(self, token: Any) -> None:
        """Queue a reader for the next round, or refuse it if this member is not the leader or the queue is full."""
        if not self._state.leading:
            self._state.complete(token, REFUSED, "not the leader")
        elif len(self.waiting) >= MAX_WAITING_READERS:
            self._state.complete(token, OVERLOADED, "too many readers")
        else:
            self.waiting.append(token)

    def start_round(self) -> bool:
        """Assign the waiting readers to the next round of messages, and return whether it must be a broadcast.

        A new leader starts no round until its first entry is committed, because its commit index may be behind writes
        that its predecessor acknowledged.
        """
        state = self._state
        if not self.waiting or state.commit_index < state.noop_index:
            return False
        self.rounds.append((self._replication.seq + 1, state.commit_index, self.waiting))
        self.waiting = []
        return True

    def confirm(self) -> None:
        """Complete the readers of every round that a majority has answered."""
        if not self.rounds:
            return
        confirmed_seq = self._replication.answered_by_majority()
        while self.rounds and self.rounds[0][0] <= confirmed_seq:
            _, index, tokens = self.rounds.popleft()
            for token in tokens:
                self._state.complete(token, READ, index)

    def abandon(self) -> None:
        """Complete all readers as LOST, because this member is no longer the leader."""
        for tokens in (self.waiting, *(tokens for _, _, tokens in self.rounds)):
            for token in tokens:
                self._state.complete(token, LOST)
        self.waiting = []
        self.rounds.clear()
