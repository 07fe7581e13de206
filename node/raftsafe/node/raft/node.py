"""Assemble a Raft member from the core, a real disk (disk.py) and real peers, for the rest of the store node.

stepper.py runs the core in steps. After an exception, no further step runs: `failed` is set, and raftsafe.node.app ends
the process.

A token is the handle of a request: a future for a local caller, or (member, request number) for a request that a peer
forwarded. The message type of an announcement is "word". The state machine erases data when a secret is purged or a key
is retired.
"""

import asyncio
import logging
import ssl
from collections.abc import Callable, Coroutine, Mapping
from typing import Any

from msgspec.structs import replace

from raftsafe.model.errors import Rejected
from raftsafe.node.base.cluster_clock import ClusterClock
from raftsafe.node.base.histogram import Histogram
from raftsafe.node.raft import bootstrap, codec, rejoin
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.disk import Disk
from raftsafe.node.raft.interfaces import REGULAR, Decision, FileKeys, Message, StateMachine, Timing
from raftsafe.node.raft.membership import MAX_SIZE, Config, name_of
from raftsafe.node.raft.peers import Peers
from raftsafe.node.raft.proposer import Proposer
from raftsafe.node.raft.restores import INQUIRY
from raftsafe.node.raft.status import RaftStatus, status_of
from raftsafe.node.raft.stepper import Stepper
from raftsafe.node.raft.transport import BACKOFF_MAX_SECONDS, REVERSE_DIAL_DELAY_SECONDS, PeerTransport
from raftsafe.node.raft.upkeep import Hooks
from raftsafe.node.settings import Address, Settings, pod_names

GATHER_SECONDS = REVERSE_DIAL_DELAY_SECONDS + BACKOFF_MAX_SECONDS
"""Within this time after a start, every peer that is running and reachable has connected."""
log = logging.getLogger("raft")


class RaftNode:
    """One Raft member, as the rest of the store node uses it. It is also the handler of its `PeerTransport`."""

    def __init__(
        self,
        settings: Settings,
        machine: StateMachine,
        keys: FileKeys,
        contexts: Callable[[], tuple[ssl.SSLContext, ssl.SSLContext]],
        clock: ClusterClock,
        on_applied: Callable[[int], None] = lambda index: None,
        prepared: Callable[[], bool] = lambda: True,
        on_renewed: Callable[[], None] = lambda: None,
        on_news: Callable[[], None] = lambda: None,
        hooks: Hooks | None = None,
    ) -> None:
        """Create the member; `start` opens its disk and connections.

        - `on_applied(index)` is called after each step that applied entries.
        - `prepared()` returns whether the components that depend on the state are ready. Readiness requires it.
        - `on_renewed()` is called when Raft has rewritten its files after a loss.
        - `on_news()` is called when `erased` has advanced, or a peer's announcement has changed.
        """
        self.settings = settings
        self.machine = machine
        self.clock = clock
        self.on_applied = on_applied
        self._on_news = on_news
        self.prepared = prepared
        self._contexts = contexts
        """Returns the current TLS contexts: (server, client)."""
        self._stepper = Stepper(settings, clock, self._notify_applied)
        self.failed: asyncio.Future[None] = self._stepper.failed
        """Completes with the exception that stopped this member."""
        self.rejoin_due = self._stepper.rejoin_due
        """Set when the node must be stopped and started again, to join as a new member (restores.py)."""
        self.disk = Disk(
            settings,
            machine,
            keys,
            clock,
            hooks or Hooks(),
            crash=self._stepper.crash,
            kick=self.kick,
            applied=self._notify_applied,
            renewed=on_renewed,
            erased=on_news,
        )
        self.write_seconds = Histogram()
        """The time from a proposal to its result."""
        self._stopping = False
        """Whether a graceful stop has begun, so that the node reports that it is not ready."""

    # -- lifecycle -----------------------------------------------------------------------------------------------
    async def start(self) -> None:
        """Read the disk, listen for peers and dial them. Raises Fatal if the data on the disk cannot be used.

        If files are damaged, `rejoin.confirm` asks the leader whether this node may set them aside and join as a new
        member.
        """
        settings = self.settings
        raft_log, snapshot_files = await self.disk.open(
            lambda damage, member: rejoin.confirm(damage, member, settings, self.machine, self._contexts, self.clock)
        )
        timing = Timing(
            settings.heartbeat, settings.election_min, settings.election_max, settings.disk_stall, gather=GATHER_SECONDS
        )
        self.core = Core(self.disk.wal.member, raft_log, self.machine, snapshot_files, self.clock, timing)
        snapshot_files.written = self.core.piece_written
        await self.disk.serve(self.core)
        self._transport = PeerTransport(
            settings.name, settings.cluster, settings.peers, self._contexts, self, self.clock
        )
        self._proposer = Proposer(
            self.core, self._transport, self.clock, settings, self.kick, self.write_seconds, self.announcements
        )
        self._peers = Peers(self.core, self._transport, settings)
        self._stepper.serve(self.core, self.disk, self._transport, self._proposer, self._peers)
        await self._transport.start(settings.peer_listen)
        log.info(
            "%s starting: term %d, last log index %d", self.core.member, self.core.state.term, self.core.log.last_index
        )
        self.kick()

    async def hand_over(self, timeout: float = 1.5) -> None:
        """Begin a graceful stop: transfer the leadership and report not ready. Requests are still forwarded."""
        self._stopping = True
        deadline = self.clock.now() + timeout
        state = self.core.state
        handover = self.core.handover
        if handover.begin():
            while state.leading and handover.target is not None and self.clock.now() < deadline:
                self.kick()
                await asyncio.sleep(0.005)

    def peer_addresses(self) -> tuple[str, ...]:
        return tuple(self._transport.hosts().values())

    async def stop(self, timeout: float = 1.0) -> None:
        """Finish a graceful stop: wait for pending disk writes, and then close the connections and the disk."""
        deadline = self.clock.now() + timeout
        while self.clock.now() < deadline and (self.core.log.needs_rewrite or not self.disk.free):  # noqa: ASYNC110 - bounded
            await asyncio.sleep(0.005)
        self._stepper.close()
        await self._transport.stop()
        await self.disk.close(timeout)
        if self.rejoin_due.is_set():
            await self.disk.set_aside()
            log.warning(
                "the store does not need this copy of a volume, so %s rejoins as a new member", self.settings.name
            )

    # -- steps and the disk --------------------------------------------------------------------------------------
    def kick(self) -> None:
        """Schedule a step on the event loop. Calls made before that step runs share it."""
        self._stepper.kick()

    def _notify_applied(self) -> None:
        """Notify the waiting readers and the rest of the node of the new applied index."""
        self._proposer.applied(self.last_applied)
        self.on_applied(self.last_applied)

    async def renew_headers(self) -> None:
        """Rewrap the key of every log and snapshot file with the current root key. Raises OSError."""
        await self.disk.renew_headers()

    @property
    def erased(self) -> int:
        """No file on this node contains data that the state machine erased up to this index."""
        return self.core.erasure.done

    def erase_now(self, index: int) -> None:
        """Remove the data that was erased up to `index` from the disk, without the usual pause."""
        self.core.erasure.expedite(index)
        self.kick()

    # -- peers ---------------------------------------------------------------------------------------------------
    def greeting(self) -> Message:
        return self._peers.greeting()

    def decide_peer(self, name: str, greeting: Message) -> Decision:
        return self._peers.decide_peer(name, greeting)

    def notice_for(self, greeting: Message) -> Message | None:
        return self._peers.notice_for(greeting)

    def local_wall_ms(self) -> int:
        """Return this machine's own time, without the correction that the peers' clocks provide."""
        return self.clock.machine.wall_ms()

    def peer_time(self, name: str, wall_ms: int) -> None:
        self.clock.record_peer_time(name, wall_ms)

    def peer_up(self, member: str, greeting: Message) -> None:
        log.info("peer %s connected", member)
        self.core.peer_connected(member, greeting)
        self._peers.connected(member, greeting)
        self.kick()

    def peer_down(self, member: str) -> None:
        log.info("peer %s disconnected", member)
        self._peers.disconnected(member)
        self._proposer.disconnected(member)
        self.core.peer_disconnected(member)
        self.kick()

    def peer_message(self, member: str, message: Message) -> None:
        """Handle a peer's message, and schedule a step if it needs one. A malformed message is dropped."""
        try:
            self._dispatch(member, message)
        except (KeyError, TypeError, ValueError, AttributeError) as error:
            # A malformed message from an authenticated peer comes from an unknown version.
            log.error("message %s from %s dropped: %s", message.get("type"), member, type(error).__name__)
        except Exception as error:
            self._stepper.crash(error)
        if self._needs_step(message["type"]):
            self.kick()

    def _needs_step(self, kind: str) -> bool:
        """Return whether a message of this type can give the core work to do now.

        A proposal needs no step while a batch is uncommitted, because the step that commits that batch appends it. An
        "outcome" only answers a local caller, an announcement is not part of Raft, and a heartbeat response gives an
        idle leader nothing to do.
        """
        if kind == "propose":
            return not self.core.has_uncommitted_batch
        return kind not in ("outcome", "word") and not (kind == "heartbeat_response" and self.core.is_idle_leader)

    def _dispatch(self, member: str, message: Message) -> None:
        """Pass a message to the component that handles its type."""
        kind = message["type"]
        if kind == "propose":
            self.core.propose(message["command"], (member, message["id"]))
        elif kind == "read_index":
            self.core.read((member, message["id"]))
        elif kind == "resize":
            self.core.resize(codec.unpack(message["command"]), (member, message["id"]))
        elif kind == "outcome" and message["id"] != INQUIRY["id"]:
            self._proposer.answered(member, message["id"], message["outcome"], message["value"])
        elif kind == "bootstrap":
            self._peers.on_first_start(member, tuple(message["voters"]))
        elif kind == "replaced":
            self._peers.on_replaced_notice(message)
        elif kind == "word":
            if self._peers.on_announcement(member, dict(message["word"])):
                self._on_news()
        else:
            self.core.receive(member, message)

    def announce(self, **parts: Any) -> None:
        """Send the other nodes state that is not part of Raft, such as which keys this node has.

        Parts that are not named keep their values. There is no response, and a peer that connects later does not
        receive the announcement, so the caller must repeat it.
        """
        self._peers.announce(parts)

    @property
    def connected(self) -> frozenset[str]:
        """The pod names of the connected peers. This is much cheaper than `status`."""
        return frozenset(name_of(member) for member in self.core.state.connected)

    def announcements(self) -> dict[str, Message]:
        """Return each member's last announcement by pod name. That of a disconnected member is empty."""
        return self._peers.announcements()

    def set_peers(self, peers: Mapping[str, Address]) -> None:
        """Replace the configured peers, as if SAFE_PEERS had changed."""
        self._peers.configure(peers)
        self.kick()

    # -- requests ------------------------------------------------------------------------------------------------
    def propose(self, command: bytes, timeout: float) -> Coroutine[Any, Any, bytes]:
        """Replicate a command and return the state machine's result. Raises Retry (no_quorum, unavailable).

        The command must have a request ID, because it may be proposed more than once.
        """
        return self._proposer.propose(command, timeout)

    async def resize(self, size: int, timeout: float) -> int:
        """Set the cluster to the pods PREFIX-0 to PREFIX-(size-1), and return the log index of that decision.

        The leader then changes the members one at a time. Raises Rejected or Retry.
        """
        if not 1 <= size <= MAX_SIZE:
            raise Rejected(f"a cluster has 1 to {MAX_SIZE} members, not {size}", hint="3 and 5 are the usual sizes")
        for name in pod_names(self.settings.name, size):
            if self._peers.address_of(name) is None:
                raise Rejected(
                    f"the address of {name} is unknown to this node",
                    hint="set SAFE_PEER_TEMPLATE, for example {name}.safe-peers:8300, or list it in SAFE_PEERS",
                )
        return await self._proposer.resize(size, timeout)

    async def read_barrier(self, timeout: float) -> int:
        """Wait until this node has applied every write acknowledged before the call. Raises Retry."""
        return await self._proposer.read_barrier(timeout)

    async def wait_applied(self, index: int, timeout: float) -> bool:
        """Wait until this node has applied `index`. Return False on a timeout."""
        return await self._proposer.wait_applied(index, timeout)

    def next_level(self, *, unwritten: bool) -> int | None:
        """Return the storage level that the store may move to now, or None. `unwritten` means that it has no data."""
        return self._peers.next_level(unwritten=unwritten)

    def lowest_level(self) -> int:
        return self._peers.lowest_level()

    def inherited(self, first: int, last: int) -> list[tuple[int, bytes]]:
        """Return the index and command of each log entry from `first` to `last` that an earlier leader appended.

        Entries that are no longer in the log, and those that hold no command for the state machine, are left out.
        """
        raft_log = self.core.log
        term = self.core.state.term
        first = max(first, raft_log.base_index + 1)
        # Terms never decrease along the log, so if the first entry is of the current term, all of them are.
        if first > last or raft_log.term_at(first) == term:
            return []
        return [
            (index, data[1:])
            for data, index, entry_term in raft_log.slice(first, last - first + 1)
            if entry_term < term and data[:1] == REGULAR
        ]

    # -- recovery after the loss of a majority -------------------------------------------------------------------
    def unapplied_commands(self) -> list[bytes]:
        """Return the commands in this node's log that may or may not be committed."""
        return bootstrap.unapplied_commands(self.core)

    async def form_new_store(self, rename: Callable[[], None]) -> None:
        """Save this node's data as a new store, whose only member it is after a restart (bootstrap.py).

        `rename` gives the state its new identity. Only `stop` may be called afterward. Raises OSError if the snapshot
        cannot be written, in which case the disk is unchanged.
        """
        self._stepper.close()
        await self.disk.save(bootstrap.prepare_recovery_snapshot(self.core, rename))

    # -- status --------------------------------------------------------------------------------------------------
    @property
    def leading(self) -> bool:
        return self.core.state.leading

    @property
    def last_applied(self) -> int:
        return self.core.state.last_applied

    @property
    def members(self) -> Config:
        """The membership as of `last_applied`."""
        return self.core.membership.at(self.last_applied)

    @property
    def sync_seconds(self) -> Histogram:
        """The time that it takes to make a batch of log entries durable."""
        return self.disk.sync_seconds

    @property
    def has_quorum(self) -> bool:
        return self.core.has_quorum

    @property
    def stale(self) -> bool:
        return self.core.stale

    def status(self) -> RaftStatus:
        """Return this node's status, including whether it is ready."""
        # A learner is not ready: a rolling update or a drain would take the next pod before this one can vote.
        may_be_ready = not self._stopping and self.core.membership.is_voter and self.prepared()
        return status_of(
            self.core,
            self.settings.name,
            self._peers.configured,
            tuple(self._peers.level_waits_for()),
            replace(self.disk.upkeep.status(), slow_write_ms=self.disk.slow.recent_ms(self.clock.now())),
            self._peers.emptied(),
            self._stepper.last_quorum_ms,
            may_be_ready=may_be_ready,
            unresolved=self._transport.unresolved(),
            volume_faults=self._peers.volume_faults(),
        )
