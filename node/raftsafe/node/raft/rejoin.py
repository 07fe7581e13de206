"""Ask the leader whether the store can do without the files of a node that found damage at startup.

The node connects with its old member ID but acknowledges nothing, so it counts toward no majority. A leader that still
has this member sends it heartbeats, and the node requests a read index from it. The leader answers only after a
majority has confirmed its leadership, and a leader has every acknowledged write. This works with leaders of all
releases.

With that answer, the node renames its files to `*.damaged`. Without one in 10 s, it keeps all files and exits. A wrong
root key or a newer format is not damage: the node then stops, and changes nothing.
"""

import asyncio
import logging
import ssl
from collections.abc import Callable
from typing import Final

from raftsafe.model.errors import Damage
from raftsafe.node.base.cluster_clock import ClusterClock
from raftsafe.node.raft.interfaces import Accepted, Decision, Message, StateMachine
from raftsafe.node.raft.membership import name_of
from raftsafe.node.raft.restores import INQUIRY, INQUIRY_INTERVAL_SECONDS
from raftsafe.node.raft.state import READ
from raftsafe.node.raft.transport import PeerTransport, encode
from raftsafe.node.settings import Settings

CONFIRMATION_TIMEOUT_SECONDS = 10.0
"""How long to wait for a leader. The node then exits, so that its pod shows the cause, and retries at its next
start.
"""
FILES_KEPT_HINT: Final = (
    "all files are kept, because no leader with a majority of the other nodes has confirmed that they are not "
    "needed. Start the other nodes: this one checks again each time it starts, and then rejoins automatically. If a "
    "majority of the volumes is damaged or lost, keep them all and see `safe recover --dry-run`, or restore a "
    "backup. If this volume is left over from a former member or another store, delete it"
)
log = logging.getLogger("raft")


async def confirm(
    damage: Damage,
    member: str,
    settings: Settings,
    machine: StateMachine,
    contexts: Callable[[], tuple[ssl.SSLContext, ssl.SSLContext]],
    clock: ClusterClock,
) -> None:
    """Return once a leader has confirmed that the files of `member` may be set aside. Raises Damage otherwise."""
    # A node that cannot have any peers has nobody to ask.
    if len(settings.peers) > 1 or settings.peer_template:
        log.error("%s; asking the leader whether this node may rejoin as a new member", damage.message)
        inquiry = _LeaderInquiry(member, settings, machine, contexts, clock, new=not damage.member)
        try:
            await inquiry.transport.start(settings.peer_listen)
            await asyncio.wait([inquiry.leader], timeout=CONFIRMATION_TIMEOUT_SECONDS)
        finally:
            await inquiry.transport.stop()
        if inquiry.leader.done():
            log.warning("%s has a quorum without this node, which rejoins as a new member", inquiry.leader.result())
            return
    raise Damage(f"the volume is damaged: {damage.message}", hint=FILES_KEPT_HINT)


class _LeaderInquiry:
    """A transport handler that requests a read index from any leader that sends it a heartbeat."""

    def __init__(
        self,
        member: str,
        settings: Settings,
        machine: StateMachine,
        contexts: Callable[[], tuple[ssl.SSLContext, ssl.SSLContext]],
        clock: ClusterClock,
        *,
        new: bool,
    ) -> None:
        """Create the transport. `new` means that the member ID was in the damaged data, so `member` is a fresh ID."""
        self._new = new
        self._member = member
        self._settings = settings
        self._machine = machine
        self._clock = clock
        self.leader: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        """Resolves to the name of the leader that answered."""
        self.transport = PeerTransport(settings.name, settings.cluster, settings.peers, contexts, self, clock)
        self._store = ""
        """The identity of the store that the last peer reported, which this node's greeting repeats."""
        self._ask_at = 0.0
        """The earliest time for the next read request."""

    def greeting(self) -> Message:
        """Describe this node as damaged.

        It never reports a blank disk, or blank peers could form a new store with it. The store's identity may be in the
        damaged data, so the peer's is echoed. With "damaged" set, only a store that has this member accepts it.
        """
        return {
            "cluster": self._settings.cluster,
            "member": self._member,
            "blank": False,
            "new": self._new,
            "damaged": True,
            "config": 0,
            "store": self._store,
            "reads": self._machine.newest_level,
        }

    def decide_peer(self, name: str, greeting: Message) -> Decision:
        """Accept every peer, and remember its store's identity for this node's greeting."""
        self._store = greeting.get("store") or ""
        return Accepted()

    def peer_message(self, member: str, message: Message) -> None:
        """Answer a heartbeat with a read request, and resolve `leader` when the read is confirmed."""
        now = self._clock.now()
        if message["type"] == "heartbeat" and now >= self._ask_at:
            self._ask_at = now + INQUIRY_INTERVAL_SECONDS
            self.transport.send(member, encode(INQUIRY))
        elif message["type"] == "outcome" and message.get("outcome") == READ and not self.leader.done():
            self.leader.set_result(name_of(member))

    def local_wall_ms(self) -> int:
        """Return this machine's own time, which the transport sends to the peers."""
        return self._clock.machine.wall_ms()

    def notice_for(self, greeting: Message) -> None: ...
    def peer_time(self, name: str, wall_ms: int) -> None: ...
    def peer_up(self, member: str, greeting: Message) -> None: ...
    def peer_down(self, member: str) -> None: ...
