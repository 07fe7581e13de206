"""Deliberate breakages: each removes one rule, and the simulation must notice.

Each breakage replaces one method to reproduce a bug that a Raft implementation has shipped with. mutation.py runs seeds
until a check catches it. Counting a response from an earlier term is not included, because it did no harm in 110 seeds.
"""

import contextlib
import copy
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

from msgspec.structs import replace

from raftsafe.node.raft import (
    core,
    election,
    erasure,
    follower,
    log,
    membership,
    membership_manager,
    read_index,
    replication,
    state,
    wal,
)
from raftsafe.node.raft.interfaces import Decision
from raftsafe.node.store import snapshot
from raftsafe.node.store.state import AnsweredRequests

from . import breakages_of_repair, disk, pod

Breakage = Callable[[], contextlib.AbstractContextManager[Any]]


def skip_fsync() -> Any:
    """The disk says yes and keeps nothing until much later."""
    return mock.patch.object(disk.MemoryFiles, "sync", lambda self, handle: None)


def forget_the_vote() -> Any:
    """The term is written, the vote in it is not."""

    def set_term(self: log.Log, term: int, vote: str | None) -> None:
        self.term, self.vote = term, vote
        self._queue((log.HARD, term, None))
        self.hard_lsn = self.lsn

    return mock.patch.object(log.Log, "set_term", set_term)


def vote_before_it_is_durable() -> Any:
    """Messages no longer wait for the term and the vote."""

    def send(self: state.Outbox, to: str, message: Any, after: int = 0) -> None:
        if after <= self._log.durable_lsn:
            self._sendable.append((to, message))
        else:
            self.held.append((after, to, message))

    return mock.patch.object(state.Outbox, "send", send)


def acknowledge_before_it_is_durable() -> Any:
    """A follower acknowledges what it has only in memory."""
    original = state.Outbox.send
    return mock.patch.object(state.Outbox, "send", lambda self, to, message, after=0: original(self, to, message, 0))


def count_the_leader_before_its_disk() -> Any:
    """The leader counts its own log to the end, synced or not."""
    original = replication.Replication.advance_commit

    def advance(self: replication.Replication) -> bool:
        held, self._log.durable_index = self._log.durable_index, self._log.last_index
        advanced = original(self)
        self._log.durable_index = held
        return advanced

    return mock.patch.object(replication.Replication, "advance_commit", advance)


def count_copies_of_an_older_term() -> Any:
    """A new leader commits what its predecessor left as soon as a majority has it (figure 8 of the paper)."""
    original = replication.Replication.advance_commit

    def advance(self: replication.Replication) -> bool:
        with mock.patch.object(self._log, "term_at", lambda index: self._state.term):
            return original(self)

    return mock.patch.object(replication.Replication, "advance_commit", advance)


def half_is_a_majority() -> Any:
    return mock.patch.object(membership.Config, "quorum", property(lambda self: max(1, len(self.voters) // 2)))


def vote_for_anyone() -> Any:
    """The candidate's log is not compared."""
    return mock.patch.object(election.Election, "_log_is_current", lambda self, message: True)


def vote_for_everyone() -> Any:
    """Two candidates get a vote in the same term."""

    def on_request_vote(self: core.Core, sender: str, message: Any) -> None:
        own = self.state
        if message["term"] > own.term:
            self.become_follower(message["term"])
        granted = message["term"] == own.term and own.role == 0 and self.election._log_is_current(message)
        own.outbox.send(
            sender,
            {"type": "vote_response", "term": message["term"], "granted": granted, "current": own.term},
        )

    return mock.patch.object(core.Core, "_on_request_vote", on_request_vote)


def cut_on_overlap() -> Any:
    """An old, shorter message cuts what came after it (the library's own mistake)."""

    def take(self: follower.Follower, entries: Any) -> None:
        own = self._state.log
        if entries and entries[0][1] <= own.last_index:
            self._truncate_from(max(entries[0][1], own.base_index + 1))
        for data, index, term in entries:
            if index == own.last_index + 1:
                own.add(data, index, term)
                if data[:1] == b"\2":
                    self._membership.adopt(index, data)

    return mock.patch.object(follower.Follower, "_append_new", take)


def follow_commit_against_the_own_log() -> Any:
    """A follower applies up to the leader's commit index whatever its own log holds there."""
    original = follower.Follower.on_append_entries

    def on_append_entries(self: follower.Follower, sender: str, message: Any) -> None:
        self._state.commit(min(message["commit"], self._state.log.last_index))
        original(self, sender, message)

    return mock.patch.object(follower.Follower, "on_append_entries", on_append_entries)


def follow_a_heartbeat_over_any_entries() -> Any:
    """Also over those of an earlier leader."""
    original = follower.Follower.on_heartbeat

    def on_heartbeat(self: follower.Follower, sender: str, message: Any) -> None:
        original(self, sender, {**message, "commit": message["committed"]})

    return mock.patch.object(follower.Follower, "on_heartbeat", on_heartbeat)


def read_without_a_round() -> Any:
    """A leader answers reads from its commit index without asking anyone whether it still leads."""

    def read(self: read_index.ReadIndex, token: Any) -> None:
        own = self._state
        own.complete(token, *(("read", own.commit_index) if own.leading else ("refused", "")))

    return mock.patch.object(read_index.ReadIndex, "read", read)


def read_before_the_own_entry() -> Any:
    """A new leader answers reads before an entry of its own term is committed."""

    def start_round(self: read_index.ReadIndex) -> bool:
        if not self.waiting:
            return False
        self.rounds.append((self._replication.seq + 1, self._state.commit_index, self.waiting))
        self.waiting = []
        return True

    return mock.patch.object(read_index.ReadIndex, "start_round", start_round)


def count_answers_to_the_previous_broadcast() -> Any:
    """Off by one: what was sent before the reader came proves that this node leads."""

    def start_round(self: read_index.ReadIndex) -> bool:
        if not self.waiting or self._state.commit_index < self._state.noop_index:
            return False
        self.rounds.append((self._replication.seq, self._state.commit_index, self.waiting))
        self.waiting = []
        return True

    return mock.patch.object(read_index.ReadIndex, "start_round", start_round)


def read_by_a_lease() -> Any:
    """A leader that was answered a moment ago answers reads at once: the others may have elected another since."""
    original = read_index.ReadIndex.read

    def read(self: read_index.ReadIndex, token: Any) -> None:
        own = self._state
        if own.leading and own.commit_index >= own.noop_index and self._replication.has_majority_contact():
            own.complete(token, "read", own.commit_index)
        else:
            original(self, token)

    return mock.patch.object(read_index.ReadIndex, "read", read)


def change_members_before_the_own_entry() -> Any:
    """A new leader changes the membership before an entry of its own term is committed (found in Raft in 2015)."""
    original = membership.Membership.decide_change

    def decide_change(self: membership.Membership, new: membership.Config) -> Decision:
        held, self._state.noop_index = self._state.noop_index, 0
        decision = original(self, new)
        self._state.noop_index = held
        return decision

    return mock.patch.object(membership.Membership, "decide_change", decide_change)


def keep_a_configuration_that_was_cut() -> Any:
    """The entry is gone, and the members in it stay in force."""
    return mock.patch.object(membership.Membership, "cut", lambda self, index: None)


def trust_an_earlier_reign() -> Any:
    """Who leads again goes on with what was acknowledged then, though another leader had it cut."""
    original = replication.Replication.begin

    def begin(self: replication.Replication) -> None:
        known = self.progress
        original(self)
        for member in self.progress.keys() & known.keys():
            self.progress[member].match = known[member].match
            self.progress[member].next = known[member].next

    return mock.patch.object(replication.Replication, "begin", begin)


def drop_the_log_for_any_snapshot() -> Any:
    """Also entries that go on from it, and that this node has acknowledged."""
    original = core.Core.snapshot_installed

    def snapshot_installed(self: core.Core, meta: Any, loaded: Any) -> None:
        with mock.patch.object(self.log, "term_at", lambda index: None):
            original(self, meta, loaded)

    return mock.patch.object(core.Core, "snapshot_installed", snapshot_installed)


def same_name_for_a_new_disk() -> Any:
    """A wiped disk comes back under its old id: what it voted and acknowledged is forgotten, and counted again."""

    @contextlib.contextmanager
    def broken() -> Iterator[None]:
        original = pod.SimNode.new_disk

        def new_disk(self: pod.SimNode) -> None:
            original(self)
            self.generation, self.made_ms = 1, 0
            if hasattr(self, "member"):
                # Such systems let a blank node in under its old name, with the configuration it is told.
                known = next((n.core for n in self.world.nodes.values() if n.core is not None), None)
                if known is not None:
                    self.preset = known.membership.config

        start = pod.SimNode.start

        def begin(self: pod.SimNode) -> None:
            start(self)
            preset = self.__dict__.pop("preset", None)
            if preset is not None and self.core is not None and self.core.membership.blank:
                self.core.membership.configs = [(0, preset)]
                self.core.membership.activate_newest()

        with mock.patch.object(pod.SimNode, "new_disk", new_disk), mock.patch.object(pod.SimNode, "start", begin):
            yield

    return broken()


def forget_request_ids() -> Any:
    """A retry of a command that was applied is applied again."""
    return mock.patch.object(AnsweredRequests, "get", lambda self, rid: None)


def snapshot_without_request_ids() -> Any:
    """Who starts from a snapshot applies a retry again."""
    original = snapshot.capture

    def capture(state: Any, keys: Any) -> Iterator[bytes]:
        bare = copy.copy(state)
        bare.answered = AnsweredRequests()
        return original(bare, keys)

    return mock.patch.object(snapshot, "capture", capture)


def capture_the_state_later() -> Any:
    """A generator: the state is copied when the first chunk is taken, in another thread."""
    original = snapshot.capture

    def capture(state: Any, keys: Any) -> Iterator[bytes]:
        yield from original(state, keys)

    return mock.patch.object(snapshot, "capture", capture)


def trust_what_a_start_reads() -> Any:
    """What a killed process left in the page cache counts as durable, and is not synced."""

    def settle(self: disk.MemoryFiles, name: str, offset: int, end: bytes) -> None:
        self.cache[name][offset:] = end

    return mock.patch.object(disk.MemoryFiles, "settle", settle)


def compact_before_the_snapshot_is_durable() -> Any:
    """The log is dropped when the snapshot is begun, not when it is on disk."""
    original = pod.SimNode._capture

    def capture(self: pod.SimNode, meta: Any) -> None:
        assert self.core is not None
        self.core.log.compact_to(meta.index)
        self.core.membership.trim(meta.index)
        for segment in self.wal.segments[:-1]:
            segment.highest_index = 0
        self.wal.drop_below(meta.index)
        original(self, meta)

    return mock.patch.object(pod.SimNode, "_capture", capture)


def go_on_with_deleted_files() -> Any:
    """Nobody looks: every write and sync succeeds."""
    return mock.patch.object(wal.Wal, "check_files", lambda self, at_snapshot: None)


def snapshot_without_the_first_pod() -> Any:
    """A snapshot holds a canary without the pods that already have its version."""
    original = snapshot.capture

    def capture(state: Any, keys: Any) -> Iterator[bytes]:
        bare = copy.copy(state)
        bare.records = {
            name: replace(record, canary=record.canary and replace(record.canary, stored_plan=None))
            for name, record in state.records.items()
        }
        return original(bare, keys)

    return mock.patch.object(snapshot, "capture", capture)


def erase_without_closing_the_segment() -> Any:
    """The purged value stays in the segment that is being written."""
    original = wal.Wal.write
    return mock.patch.object(wal.Wal, "write", lambda self, data, ops, closes: original(self, data, ops))


def erase_what_no_snapshot_covers() -> Any:
    """The snapshot reaches the purge, and not the end of the segments that are removed."""
    original = erasure.Erasure.closes_segment

    def closes(self: erasure.Erasure, lsn: int) -> bool:
        if closing := original(self, lsn):
            self._round.closed = lsn, self._round.index
        return closing

    return mock.patch.object(erasure.Erasure, "closes_segment", closes)


def keep_the_erased_log_in_memory() -> Any:
    """It is written again when files are lost."""
    original = erasure.Erasure._advance_round

    def go_on(self: erasure.Erasure, current: erasure.ErasureRound) -> None:
        with mock.patch.object(self._compaction, "drop_entries"):
            original(self, current)

    return mock.patch.object(erasure.Erasure, "_advance_round", go_on)


def readmit_a_replaced_member() -> Any:
    """Any disk with a wanted name is taken for a new one."""
    return mock.patch.multiple(
        membership_manager,
        replaced_by=lambda *_, **__: None,
        newcomers=lambda config, connected, new: connected - config.members,
    )


def lead_on_while_being_replaced() -> Any:
    """The old disk leads, so nobody fills the new one."""
    return mock.patch.object(membership_manager, "leader_is_replaced", lambda core, new: False)


ALL: dict[str, Breakage] = {
    function.__name__: function
    for function in (
        skip_fsync,
        forget_the_vote,
        vote_before_it_is_durable,
        acknowledge_before_it_is_durable,
        count_the_leader_before_its_disk,
        count_copies_of_an_older_term,
        half_is_a_majority,
        vote_for_anyone,
        vote_for_everyone,
        cut_on_overlap,
        follow_commit_against_the_own_log,
        follow_a_heartbeat_over_any_entries,
        read_without_a_round,
        read_before_the_own_entry,
        count_answers_to_the_previous_broadcast,
        read_by_a_lease,
        change_members_before_the_own_entry,
        keep_a_configuration_that_was_cut,
        trust_an_earlier_reign,
        drop_the_log_for_any_snapshot,
        same_name_for_a_new_disk,
        forget_request_ids,
        snapshot_without_request_ids,
        capture_the_state_later,
        trust_what_a_start_reads,
        compact_before_the_snapshot_is_durable,
        go_on_with_deleted_files,
        snapshot_without_the_first_pod,
        erase_without_closing_the_segment,
        erase_what_no_snapshot_covers,
        keep_the_erased_log_in_memory,
        readmit_a_replaced_member,
        lead_on_while_being_replaced,
        *breakages_of_repair.ALL,
    )
}
