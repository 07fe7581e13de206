"""Why each part of pysyncobj is replaced: every test runs the released library and asserts its fault.

None of our Raft takes part. The tests supply only the network and the clock, through the library's Transport
interface and its time function. Raft has to be safe when messages are lost, delayed or duplicated. Each docstring names
our replacement, and tests/model/simulation/breakages.py shows that the simulator notices such faults in our code.
"""

import collections
import fractions
import importlib
import mmap
import os
import random
import socket
import sys

import pytest

from raftsafe.node.raft import pinned

SHOWN = set()


def fault_of(handler):
    SHOWN.add(handler)
    return lambda test: test


@pytest.fixture(scope="module")
def library():
    """A second copy of the package, because raftsafe.node.raft.pinned has changed the one that is imported."""

    def unload():
        return {name: sys.modules.pop(name) for name in list(sys.modules) if name.split(".")[0] == "pysyncobj"}

    changed, inet_ntop = unload(), socket.inet_ntop
    try:
        return importlib.import_module("pysyncobj")
    finally:
        unload()
        sys.modules.update(changed)
        socket.inet_ntop = inet_ntop


class Cluster:
    """Members with the library's default settings. Each replicates a list; messages wait until a test delivers them."""

    def __init__(self, library, names, folder=None):
        self.library, self.names, self.folder = library, names, folder
        self.now = 1000.0
        self.queued = collections.defaultdict(list)
        self.members, self.transports = {}, {}

    def __getitem__(self, name):
        return self.members[name]

    def start(self, name):
        """Starts or restarts a member, connected to all others."""
        library, queued = self.library, self.queued

        class Network(library.transport.Transport):
            def send(self, node, message):
                queued[name, node.id].append(message)

        class Member(library.SyncObj):
            @library.replicated
            def append(self, value):
                self.values.append(value)

        node, others = library.node.Node, [each for each in self.names if each != name]
        conf = library.SyncObjConf(autoTick=False, journalFile=self.folder and str(self.folder / name))
        self.transports[name] = Network(None, None, ())
        self.members[name] = Member(name, others, conf, nodeClass=node, transport=self.transports[name])
        self[name].values = []
        for other in others:
            self.transports[name]._onNodeConnected(node(other))

    def connect(self, name, other):
        self.transports[name]._onNodeConnected(self.library.node.Node(other))

    def disconnect(self, name, other):
        self.transports[name]._onNodeDisconnected(self.library.node.Node(other))

    def take(self, sender, receiver):
        return self.queued.pop((sender, receiver), [])

    def deliver(self, sender, receiver, messages=None):
        for message in self.take(sender, receiver) if messages is None else messages:
            self.transports[receiver]._onMessageReceived(self.library.node.Node(sender), message)

    def exchange(self, name, others):
        for other in others:
            self.deliver(name, other)
            self.deliver(other, name)

    def tick(self, name, seconds=0.11):
        """By default just after the next heartbeat is due."""
        self.now += seconds
        self[name].doTick()

    def campaign(self, name, voters):
        self.queued.clear()
        self.tick(name, 1.5)  # more than the longest election timeout
        self.exchange(name, voters)

    def write(self, leader, value, followers):
        """Returns whether the client was told that the write succeeded."""
        errors = []
        self[leader].append(value, callback=lambda _, error: errors.append(error))
        self.tick(leader)  # appends
        self.tick(leader)  # sends
        self.exchange(leader, followers)
        self.tick(leader, 0)  # commits
        return errors == [self.library.FAIL_REASON.SUCCESS]

    def holders(self, value):
        """The members that have `value` in their log."""
        return "".join(
            name
            for name, member in self.members.items()
            if any(value.encode() in entry[0] for entry in member._SyncObj__raftLog[:])
        )


@pytest.fixture
def cluster_of(library, monkeypatch):
    def make(names, folder=None):
        cluster = Cluster(library, names, folder)
        monkeypatch.setattr(library.syncobj, "monotonicTime", lambda: cluster.now)
        for name in names:
            cluster.start(name)
        return cluster

    return make


@fault_of("_SyncObj__onMessageReceived")
def test_a_repeated_append_erases_a_committed_write(cluster_of):
    """It truncates the log at any overlap, not only at a conflict. Ours: follower.py."""
    cluster = cluster_of("abc")
    cluster.campaign("a", "bc")
    first_append = list(cluster.queued["a", "b"])
    assert cluster.write("a", "acknowledged", "b") and cluster.holders("acknowledged") == "ab"
    cluster.deliver("a", "b", first_append)
    cluster.campaign("c", "b")
    assert cluster["c"]._isLeader() and cluster.holders("acknowledged") == "a"


@fault_of("_SyncObj__onMessageReceived")
def test_a_repeated_vote_elects_two_leaders_in_one_term(cluster_of):
    """It counts votes, not voters. Ours: election.py."""
    cluster = cluster_of("abcde")
    cluster.campaign("a", "")
    cluster.deliver("a", "b")
    cluster.deliver("b", "a", cluster.take("b", "a") * 2)
    cluster.campaign("c", "de")
    assert cluster["a"]._isLeader() and cluster["c"]._isLeader() and cluster["a"]._getTerm() == cluster["c"]._getTerm()


def snapshot_piece(cluster, leader, data, last):
    term, commit = cluster[leader]._getTerm(), cluster[leader].raftCommitIndex
    return {"type": "append_entries", "term": term, "commit_index": commit, "serialized": (data, True, last)}


@fault_of("_SyncObj__onMessageReceived")
def test_a_snapshot_in_transit_commits_the_write_of_a_deposed_leader(cluster_of):
    """It adopts the commit index without comparing logs. Ours: follower.py, snapshot_transfer.py."""
    cluster = cluster_of("abc")
    cluster.campaign("a", "bc")
    cluster.exchange("a", "bc")
    assert not cluster.write("a", "never committed", "")
    cluster.campaign("b", "c")
    assert cluster.write("b", "committed", "c")
    cluster.deliver("b", "a", [snapshot_piece(cluster, "b", b"the first piece", last=False)])
    cluster.tick("a")
    assert (cluster["a"].values, cluster["b"].values) == (["never committed"], ["committed"])


@fault_of("_SyncObj__onMessageReceived")
def test_a_snapshot_that_cannot_be_loaded_is_acknowledged(cluster_of, caplog):
    """Ours: snapshot_transfer.py answers after the file is verified and durable."""
    cluster = cluster_of("abc")
    cluster.campaign("a", "b")
    cluster.deliver("a", "c", [snapshot_piece(cluster, "a", b"damaged", last=True)])
    assert "failed to load full dump" in caplog.text and cluster.take("c", "a")[-1]["success"]


@fault_of("_onTick")
def test_a_member_that_was_cut_off_deposes_a_healthy_leader(cluster_of):
    """It raises its term without a pre-vote. Ours: election.py."""
    cluster = cluster_of("abc")
    cluster.campaign("a", "bc")
    assert cluster.write("a", "healthy", "b")
    cluster.campaign("c", "ab")
    assert not any(cluster[name]._isLeader() for name in "abc")


@fault_of("_onTick")
def test_a_leader_that_was_cut_off_serves_old_values_for_half_a_minute(cluster_of):
    """A read is local, and nothing confirms the leadership. Ours: read_index.py."""
    cluster = cluster_of("abc")
    cluster.campaign("a", "bc")
    assert cluster.write("a", "old", "bc")
    cluster.campaign("b", "c")
    assert cluster.write("b", "new", "c")
    cluster.tick("a", 25)
    assert cluster["a"]._isLeader() and cluster["a"].hasQuorum and cluster["a"].values == ["old"]


@fault_of("_SyncObj__onBecomeLeader")
def test_a_new_leader_is_ready_before_it_has_applied_acknowledged_writes(cluster_of):
    """It does not wait until its first entry is committed. Ours: core.py and read_index.py, with `noop_index`."""
    cluster = cluster_of("abc")
    cluster.campaign("a", "bc")
    cluster.exchange("a", "bc")
    cluster.tick("b")
    assert cluster.write("a", "acknowledged", "bc")
    cluster.campaign("b", "c")
    assert cluster["b"]._isLeader() and cluster["b"].isReady() and cluster["b"].values == []


@fault_of("_SyncObj__onNodeConnected")
def test_a_member_that_returns_without_its_data_still_counts_as_a_copy(cluster_of):
    """What it once acknowledged is never checked again. Ours: replication.py, `reconnected`."""
    cluster = cluster_of("abcde")
    cluster.campaign("a", "bcde")
    assert not cluster.write("a", "two of five", "b")
    cluster.disconnect("a", "b")
    cluster.start("b")
    cluster.connect("a", "b")
    cluster.exchange("a", "c")
    cluster.tick("a")
    assert cluster["a"].values == ["two of five"] and cluster.holders("two of five") == "ac"


@fault_of("_SyncObj__onNodeDisconnected")
def test_followers_wait_a_whole_timeout_for_a_leader_whose_connection_closed(cluster_of):
    """Safe, but every crash of a leader stops writes for 0.4 to 1.4 s. Ours: election.py, `leader_disconnected`."""
    cluster = cluster_of("abc")
    cluster.campaign("a", "bc")
    cluster.exchange("a", "bc")
    cluster.disconnect("b", "a")
    cluster.tick("b", 0.39)
    assert cluster["b"]._getLeader().id == "a" and not cluster.take("b", "c")
    cluster.tick("b", 1.02)
    assert [message["type"] for message in cluster.take("b", "c")] == ["request_vote"]


@fault_of("_SyncObj__applyLogEntries")
def test_an_entry_of_a_newer_version_makes_a_member_apply_the_next_one_twice(cluster_of, library):
    """It skips what it does not understand, and loses count. Ours: proposals.py stops the node."""
    cluster = cluster_of("abc")
    cluster.campaign("a", "bc")
    newer = library.syncobj._COMMAND_TYPE.VERSION
    cluster["a"]._applyCommand(library.pickle.dumps(1), None, newer)  # as setCodeVersion(1) of a newer release does
    cluster.write("a", "once", "bc")
    cluster.tick("a")
    cluster.exchange("a", "bc")
    cluster.tick("b")
    cluster.tick("b")
    assert cluster["b"].values == ["once", "once"]


def test_every_replaced_handler_has_its_test():
    assert set(pinned.HANDLERS) == SHOWN


def test_the_election_timeout_comes_from_the_global_generator(cluster_of):
    """No fault of Raft, but the simulator has to control all randomness. Ours: the Clock of node/raftsafe/node/base/clock.py."""
    before = random.getstate()
    cluster_of("a")
    assert random.getstate() != before


def test_the_file_journal_holds_plaintext_and_is_never_synced(cluster_of, tmp_path, monkeypatch):
    """A power loss can take back a vote or an acknowledged write. Ours: wal.py, and the Outbox in state.py."""
    syncs = []
    monkeypatch.setattr(os, "fsync", syncs.append)
    monkeypatch.setattr(os, "fdatasync", syncs.append)
    monkeypatch.setattr(mmap, "mmap", type("Watched", (mmap.mmap,), {"flush": syncs.append}))
    cluster = cluster_of("abc", tmp_path)
    cluster.campaign("a", "bc")
    assert cluster.write("a", "a value in plain text", "bc")
    assert not syncs and b"a value in plain text" in (tmp_path / "b").read_bytes()


def test_the_transport_unpickles_what_a_peer_sends(library):
    """So the sender chooses the code that runs, here a harmless constructor. The library offers one shared password and
    no certificates. Ours: transport.py has mutual TLS, and codec.py yields only plain data."""
    poller, received = library.poller.createPoller("auto"), []
    one, other = socket.socketpair()
    with one, other:
        one.setblocking(False)
        other.setblocking(False)
        sender = library.tcp_connection.TcpConnection(poller, socket=one)
        library.tcp_connection.TcpConnection(poller, onMessageReceived=received.append, socket=other)
        sender.send(fractions.Fraction(1, 3))
        poller.poll(0)
    assert received == [fractions.Fraction(1, 3)]
