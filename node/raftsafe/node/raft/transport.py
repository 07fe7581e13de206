"""Connect to peers with mutual TLS 1.3 on asyncio, using one connection for each pair of members.

connection.py has the protocol of one connection, and its terms. A hint is the IP address at which another peer reaches
a pod; pings carry the hints in their field "at".
"""

import asyncio
import contextlib
import functools
import logging
import socket
import ssl
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from raftsafe.node.base.clock import Clock
from raftsafe.node.base.listener.acceptor import Acceptor
from raftsafe.node.base.ticks import next_tick
from raftsafe.node.raft.connection import MAX_UNSENT_BYTES, VERSION, Connection, Handler, encode
from raftsafe.node.raft.interfaces import Message
from raftsafe.node.raft.membership import name_of
from raftsafe.node.raft.worker import Worker
from raftsafe.node.settings import Address

__all__ = [
    "BACKOFF_MAX_SECONDS",
    "BACKOFF_MIN_SECONDS",
    "DIAL_TIMEOUT_SECONDS",
    "MAX_UNSENT_BYTES",
    "PING_INTERVAL_SECONDS",
    "REVERSE_DIAL_DELAY_SECONDS",
    "SILENCE_TIMEOUT_SECONDS",
    "VERSION",
    "WARNING_INTERVAL_SECONDS",
    "Connection",
    "Handler",
    "PeerTransport",
    "encode",
    "log",
]

log = logging.getLogger("raft.transport")
DIAL_TIMEOUT_SECONDS = 2.0
BACKOFF_MIN_SECONDS = 0.02
BACKOFF_MAX_SECONDS = 0.5
REVERSE_DIAL_DELAY_SECONDS = 2.0
"""The pod with the larger name dials immediately, and the other one after this delay.

A replaced pod can find the others, while DNS caches may hide its new address from them for half a minute.
"""
# Followers exchange no other messages, so pings show that an idle connection is alive. A silent connection is closed,
# so that recovery from a partition does not wait for TCP retransmission.
PING_INTERVAL_SECONDS = 1.0
SILENCE_TIMEOUT_SECONDS = 3.0
WARNING_INTERVAL_SECONDS = 60.0
"""The interval between warnings about one peer. A refused peer may redial twice a second for days."""


class PeerTransport:
    """Dials, accepts and tracks all peer connections of a node.

    Connections are tracked by member ID, so that a replaced pod that still runs cannot displace its replacement.
    """

    def __init__(
        self,
        name: str,
        cluster: str,
        peers: Mapping[str, Address],
        contexts: Callable[[], tuple[ssl.SSLContext, ssl.SSLContext]],
        handler: Handler,
        clock: Clock,
    ) -> None:
        self.name = name
        self.cluster = cluster
        self.peers = peers
        self.handler = handler
        self.clock = clock
        self.contexts = contexts
        """Returns the current TLS contexts: (server, client)."""
        self.loop = asyncio.get_running_loop()
        self._connections: dict[str, Connection] = {}
        """The connections whose greetings were verified, by member ID."""
        self._tasks: set[asyncio.Task[None]] = set()
        """The background tasks, which `stop` cancels."""
        self._dialing: set[str] = set()
        """The names of the pods that have a task to keep them connected."""
        self._hints: dict[str, str] = {}
        """The IP addresses that other peers report for pods that are not connected here, by pod name."""
        self._unresolved: set[str] = set()
        """The pods that are being dialed, and whose last DNS lookup failed."""
        self._acceptor: Acceptor | None = None
        """Listens for incoming connections; None until `start`."""
        self._warned: dict[str, float] = {}
        """When each peer was last named in a warning."""

    async def start(self, listen: Address) -> None:
        """Listen for peers, and start dialing and pinging them."""
        server_context, _ = self.contexts()
        # The acceptor limits the rate of handshakes, so that clients without a certificate cannot cost the leader its
        # leadership.
        self._acceptor = Acceptor(lambda: Connection(self, None), server_context, send_buffer=None)
        self._acceptor.start(listen.host, listen.port)
        self._dial_all()
        self._spawn(self._keep_alive())

    def set_peers(self, peers: Mapping[str, Address]) -> None:
        """Set the peers to dial. Connections to removed names stay until the peer closes them or goes silent."""
        self.peers = peers
        self._dial_all()

    def _dial_all(self) -> None:
        """Start a task for each peer that has none, to keep that peer connected."""
        for name in self.peers:
            if name != self.name and name not in self._dialing:
                self._dialing.add(name)
                self._spawn(self._dial(name))

    def _spawn(self, work: Any) -> None:
        """Run a coroutine as a task that `stop` cancels."""
        task = self.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _dial(self, name: str) -> None:
        """Reconnect to the pod `name` whenever it is disconnected, for as long as it is a peer."""
        while name in self.peers:
            if (connection := self._connection_to(name)) is not None:
                await connection.ended.wait()
            else:
                await self._dial_until_connected(name)
                self._unresolved.discard(name)
        self._dialing.discard(name)

    def unresolved(self) -> tuple[str, ...]:
        """Return the names of the disconnected pods whose last DNS lookup failed."""
        return tuple(sorted(name for name in self._unresolved if self._connection_to(name) is None))

    def _connection_to(self, name: str) -> Connection | None:
        """Return a connection to any member with this pod name, or None."""
        return next((connection for member, connection in self._connections.items() if name_of(member) == name), None)

    async def _dial_until_connected(self, name: str) -> None:
        """Dial `name` with a backoff until it is connected, from either side, or is no longer a peer.

        Of two pods, the one with the larger name dials immediately. The other one starts later and dials less often.
        """
        initial_pause, dial_delay = (
            (BACKOFF_MIN_SECONDS, 0.0) if name < self.name else (BACKOFF_MAX_SECONDS, REVERSE_DIAL_DELAY_SECONDS)
        )
        pause = initial_pause
        began = self.clock.now()
        lookup_failed = False
        # The lookup of a missing pod ends at external DNS, and can take over 10 s. Use a separate thread, because in
        # the loop's own resolver it would delay lookups of the API server.
        with contextlib.closing(Worker(f"name of {name}")) as resolver:
            while name in self.peers and self._connection_to(name) is None:
                if self.clock.now() - began >= dial_delay:
                    # Alternate between DNS and a peer's hint, since the hinted address may work only from that peer.
                    hint = self._hints.pop(name, "") if lookup_failed else ""
                    try:
                        await self._connect(name, resolver, hint)
                        pause = initial_pause
                        lookup_failed = False
                    except (OSError, TimeoutError, ssl.SSLError) as error:
                        log.debug("cannot reach %s: %s", name, error)
                        pause = min(pause * 1.5, BACKOFF_MAX_SECONDS)
                        lookup_failed = not hint
                # Pause after a success too, so that a connection that closes immediately does not cause a busy loop.
                await asyncio.sleep(self.clock.uniform(pause / 2, pause))

    async def _connect(self, name: str, resolver: Worker, hint: str) -> None:
        """Connect to `name` and wait for its greeting. `hint` is an address to try instead of its DNS name, or ""."""
        # Resolved at every attempt: a replaced pod has a new address.
        address = self.peers[name]
        resolve = functools.partial(socket.getaddrinfo, hint or address.host, address.port, type=socket.SOCK_STREAM)
        try:
            address_infos = await resolver.call(resolve)
        except socket.gaierror:
            self._unresolved.add(name)
            raise
        if not hint:
            self._unresolved.discard(name)
        if self._connection_to(name) is not None:  # the peer connected during the lookup
            return
        # `info[4][0]` is the IP address in a result of getaddrinfo. `dict.fromkeys` removes duplicates, and keeps the
        # order.
        connection = await self._connect_to_any(
            name, dict.fromkeys(str(info[4][0]) for info in address_infos), address.port
        )
        # The connection is usable only after the peer's greeting. A peer that refuses closes the stream instead.
        deadline = self.clock.now() + DIAL_TIMEOUT_SECONDS
        while not connection.member and connection.is_open:
            if self.clock.now() > deadline:
                connection.close()
                raise TimeoutError(f"{name} sent no greeting")
            await asyncio.sleep(0.005)
        if not connection.member:  # raise, so that the backoff applies: each attempt costs a handshake
            raise ConnectionError(f"{name} refused the connection")

    async def _connect_to_any(self, name: str, hosts: Iterable[str], port: int) -> Connection:
        """Connect to the first of `hosts` that accepts, or raise the last error.

        Each address has its own timeout, because one IP family may drop all packets.
        """
        _, context = self.contexts()
        last_error = OSError(f"{name} has no address")
        for host in hosts:
            try:
                async with asyncio.timeout(DIAL_TIMEOUT_SECONDS):
                    _, connection = await self.loop.create_connection(
                        lambda: Connection(self, name), host, port, ssl=context, server_hostname=name
                    )
                return connection
            except OSError as error:
                last_error = error
        raise last_error

    def warn_disconnect(self, peer: str, reason: str) -> None:
        """Log why a peer is being disconnected, at most once per WARNING_INTERVAL_SECONDS for each peer."""
        now = self.clock.now()
        if now - self._warned.get(peer, -WARNING_INTERVAL_SECONDS) >= WARNING_INTERVAL_SECONDS:
            self._warned[peer] = now
            log.warning("disconnecting peer %s: %s", peer, reason)

    def hosts(self) -> dict[str, str]:
        """Return the IP addresses of the connected peers, by pod name."""
        return {name_of(member): connection.host for member, connection in self._connections.items() if connection.host}

    def record_hints(self, addresses: object) -> None:
        """Remember the IP addresses that a peer's ping reports for pods that are not connected here.

        A wrong address is harmless, because dialing still verifies the pod's certificate.
        """
        for name, host in addresses.items() if isinstance(addresses, dict) else ():
            if name in self.peers and self._connection_to(name) is None and isinstance(host, str):
                self._hints[name] = host

    async def _keep_alive(self) -> None:
        """Ping all peers regularly, and close the connections that have gone silent."""
        while True:
            await next_tick(PING_INTERVAL_SECONDS)
            if self._acceptor is not None:
                self._acceptor.use(self.contexts()[0])  # the trusted CAs may have changed
            # Two pods that are replaced within the lifetime of a DNS record know only each other's old address, so
            # pings carry the addresses of the sender's peers. Otherwise the store would depend on the one node that
            # reaches both, which is replaced next because all pods are ready.
            ping = encode({"type": "ping", "at": self.hosts(), "time": self.handler.local_wall_ms()})
            for connection in list(self._connections.values()):
                if self.clock.now() - connection.received_at > SILENCE_TIMEOUT_SECONDS:
                    log.info("peer %s is not responding; reconnecting", connection.member)
                    connection.close()
                    self.unregister(connection)
                else:
                    connection.write(ping)

    # -- connections ---------------------------------------------------------------------------------------------
    def register(self, connection: Connection, greeting: Message) -> None:
        """Register a connection whose greeting was verified, replacing any earlier one to the same member."""
        old = self._connections.get(connection.member)
        if old is not None and old is not connection:
            self.unregister(old)
            old.close()
        self._connections[connection.member] = connection
        self.handler.peer_up(connection.member, greeting)

    def unregister(self, connection: Connection) -> None:
        """Unregister a connection, and notify the handler if it was the member's current one."""
        connection.ended.set()
        if self._connections.get(connection.member) is connection:
            del self._connections[connection.member]
            self.handler.peer_down(connection.member)

    def send(self, member: str, frame: bytes) -> bool:
        """Queue a frame for a member. Return False if it is not connected, in which case the frame is dropped."""
        if (connection := self._connections.get(member)) is None:
            return False
        connection.write(frame)
        return True

    def flush(self) -> None:
        """Pass the queued frames to the event loop now, so that they are sent one iteration earlier."""
        for connection in self._connections.values():
            connection.flush()

    def close(self, member: str) -> None:
        """Close the connection to a member that was removed."""
        if (connection := self._connections.get(member)) is not None:
            self.unregister(connection)
            connection.close()

    async def stop(self) -> None:
        """Stop dialing and listening, and close all connections after sending their queued frames."""
        for task in list(self._tasks):
            task.cancel()
        for connection in list(self._connections.values()):
            connection.close_gracefully()
        if self._acceptor is not None:
            self._acceptor.close()
