"""Accepts TCP connections, and paces their TLS handshakes so that they do not stall the event loop.

After another node has died, thousands of sidecars connect at once, and an attacker can do so at any time. Hundreds of
handshakes in one loop iteration would delay Raft's heartbeats, and the cluster would lose its leader as well. So only a
few handshakes run at once. The other connections wait in the WaitingRoom, where they cost almost nothing.

Clients that never finish, such as port scanners, cannot occupy those few slots. A silent connection, which has sent
nothing, gets no slot. A handshake holds its slot only while it is fresh (younger than FRESH_SECONDS), and then runs on
until its timeout. Client addresses take turns, and no handshake starts for a client that has already disconnected.
"""

import asyncio
import contextlib
import errno
import functools
import logging
import socket
import ssl
import time
from collections import Counter
from collections.abc import Callable
from typing import ClassVar, Final

from raftsafe.node.base.listener.waiting_room import WaitingRoom
from raftsafe.node.base.ticks import until_tick

log = logging.getLogger("node.door.acceptor")  # users search logs for this name

BACKLOG: Final = 4096
"""How many connections the kernel queues. It is capped by net.core.somaxconn, which is 4096 since Linux 5.4."""
FRESH_SECONDS: Final = 0.1
"""A handshake that takes longer is waiting for its client and not for this process, so it gives up its slot."""
CONNECTIONS_PER_TURN: Final = 64
"""How many connections are accepted or closed in one loop iteration, which takes about 3 ms."""
SWEEP_INTERVAL_SECONDS: Final = 1.0
"""How often silent connections are checked for their timeout."""
TCP_ESTABLISHED: Final = 1
"""The first byte of TCP_INFO while neither end has closed (tcp(7), linux/tcp_states.h)."""
HANDSHAKE_TIMEOUT_SECONDS: Final = 5.0
SHUTDOWN_TIMEOUT_SECONDS: Final = 2.0
"""How long a client may take to answer a TLS close."""
SEND_BUFFER_BYTES: Final = 128 << 10
"""The kernel's send buffer for each connection (it allocates twice that). This process cannot see what waits there.
With megabytes, a heartbeat would arrive too late on a slow link, and each stuck reader would hold that memory.
"""
ACCEPT_RETRY_SECONDS: Final = 0.5
"""How long accepting pauses when there are no file descriptors left."""
NO_IPV6_ERRNOS: Final = (errno.EAFNOSUPPORT, errno.EPROTONOSUPPORT, errno.EADDRNOTAVAIL, errno.EPERM, errno.EACCES)
"""The kernel has no IPv6, or a sandbox or security policy forbids it."""


def _listen(host: str, port: int) -> list[socket.socket]:
    """Open the listening sockets. An empty `host` means one socket for each address family that the kernel supports.

    A single dual-stack socket would report IPv4 clients as ::ffff:a.b.c.d, in the audit log and in the addresses that
    peers and sidecars are given.
    """
    families = [socket.AF_INET6 if ":" in host else socket.AF_INET] if host else [socket.AF_INET, socket.AF_INET6]
    sockets: list[socket.socket] = []
    with contextlib.ExitStack() as undo:
        for family in families:
            try:
                sockets.append(undo.enter_context(socket.create_server((host, port), family=family, backlog=BACKLOG)))
            except OSError as error:
                if not sockets or error.errno not in NO_IPV6_ERRNOS:
                    raise
                log.info("port %d is served on IPv4 only: IPv6 is not available", port)
            # If the kernel chose the port, the next address family must use the same one.
            port = sockets[0].getsockname()[1]
        undo.pop_all()
    return sockets


class Acceptor:
    """Listens on one port, and hands each connection to a protocol from `factory` after its TLS handshake."""

    def __init__(
        self,
        factory: Callable[[], asyncio.Protocol],
        context: ssl.SSLContext,
        full: Callable[[int], bool] = lambda pending_handshakes: False,
        send_buffer: int | None = SEND_BUFFER_BYTES,
    ) -> None:
        self._factory = factory
        self.use(context)
        self._full = full
        """Takes the number of pending handshakes, and returns whether to close a new connection without a handshake."""
        self._send_buffer = send_buffer
        """The size of the kernel's send buffer in bytes, or None for its default."""
        self._loop: asyncio.AbstractEventLoop | None = None
        self._sockets: list[socket.socket] = []
        self._tasks: set[asyncio.Task[None]] = set()
        """The running handshakes, whether or not they still hold a slot."""
        self._handshakes_by_address: Counter[str] = Counter()
        """How many of those each client address has."""
        self._waiting_room: WaitingRoom[socket.socket] = WaitingRoom()
        self._sweep_timer: asyncio.TimerHandle | None = None
        self._fresh = 0
        """How many handshakes hold a slot."""
        self._reading = False
        """Whether the event loop is watching the listening sockets for new connections."""
        self.failed = 0
        """How many connections timed out, disconnected or failed before the end of their handshake."""
        self.dropped = 0
        """How many connections were closed because of a limit."""

    def use(self, context: ssl.SSLContext) -> None:
        """Use this TLS context for all further handshakes, and have it measure their cost."""
        context.sslobject_class = TimedHandshake
        self._context = context

    @property
    def port(self) -> int:
        """The port that was actually bound. It is available only after `start`."""
        return int(self._sockets[0].getsockname()[1])

    @property
    def pending_handshakes(self) -> int:
        """The number of connections whose handshake is running or has not started yet."""
        return len(self._tasks) + self._waiting_room.count

    def start(self, host: str, port: int) -> None:
        """Start listening, on all addresses if `host` is empty. Raise OSError if the address is not available."""
        self._loop = asyncio.get_running_loop()
        self._sockets = _listen(host, port)
        for listening in self._sockets:
            if self._send_buffer is not None:  # accepted connections inherit it
                listening.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, self._send_buffer)
            listening.setblocking(False)
        self._resume()
        self._sweep()

    def close(self) -> None:
        """Stop listening, and cancel the running handshakes."""
        self.refuse()
        for task in self._tasks:
            task.cancel()

    def refuse(self) -> None:
        """Stop listening and close the waiting connections. Running handshakes continue."""
        self._pause()
        if self._sweep_timer is not None:
            self._sweep_timer.cancel()
        silent, ready = self._waiting_room.clear()
        for connection in silent:
            self._close_silent(connection)
        for connection in ready:
            connection.close()
        while self._sockets:
            self._sockets.pop().close()

    def _pause(self) -> None:
        if self._reading and self._loop is not None:
            for listening in self._sockets:
                self._loop.remove_reader(listening)
        self._reading = False

    def _resume(self) -> None:
        if not self._reading and self._loop is not None and self._sockets:
            self._reading = True
            for listening in self._sockets:
                self._loop.add_reader(listening, self._accept_batch, listening)

    def _accept_batch(self, listening: socket.socket) -> None:
        """Accept a limited number of connections. After an error, such as a lack of file descriptors, pause for a
        while.
        """
        assert self._loop is not None
        for _ in range(CONNECTIONS_PER_TURN):
            if not self._sockets:
                return
            try:
                connection, address = listening.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except OSError as error:
                log.error("temporarily unable to accept connections: %s", error.strerror)
                self._pause()
                self._loop.call_later(ACCEPT_RETRY_SECONDS, self._resume)
                return
            self._admit(connection, str(address[0]))

    # -- before the handshake --------------------------------------------------------------------------------------

    def _admit(self, connection: socket.socket, address: str) -> None:
        """Queue a new connection for its handshake if it has already sent data, and otherwise wait for its first
        byte.
        """
        assert self._loop is not None
        if self._full(self.pending_handshakes):
            self.dropped += 1
            connection.close()
            return
        connection.setblocking(False)
        try:
            connection.recv(1, socket.MSG_PEEK)
        except BlockingIOError, InterruptedError:
            self._loop.add_reader(connection, self._on_first_byte, connection, address)
            if (evicted := self._waiting_room.add_silent(connection, address, self._loop.time())) is not None:
                self._close_silent(evicted)
        except OSError:
            self.failed += 1
            connection.close()
        else:
            self._queue_handshake(connection, address)

    def _on_first_byte(self, connection: socket.socket, address: str) -> None:
        assert self._loop is not None
        self._loop.remove_reader(connection)
        self._queue_handshake(connection, address)

    def _queue_handshake(self, connection: socket.socket, address: str) -> None:
        """Queue a connection that has sent data for its handshake, or close it if its address has too many queued."""
        if self._waiting_room.add_ready(connection, address):
            self._start_handshakes()
        else:
            self.dropped += 1
            connection.close()

    def _close_silent(self, connection: socket.socket) -> None:
        """Close a connection that has sent nothing, and count it as failed."""
        assert self._loop is not None
        self._loop.remove_reader(connection)
        connection.close()
        self.failed += 1

    def _sweep(self) -> None:
        """Close the connections that have been silent for too long, and schedule the next sweep."""
        assert self._loop is not None
        for connection in self._waiting_room.pop_overdue(self._loop.time()):
            self._close_silent(connection)
        self._sweep_timer = self._loop.call_later(until_tick(self._loop.time(), SWEEP_INTERVAL_SECONDS), self._sweep)

    # -- the handshake ---------------------------------------------------------------------------------------------

    def _start_handshakes(self) -> None:
        """Start handshakes for waiting connections while slots are free. Close those whose client has disconnected."""
        assert self._loop is not None
        disconnected = 0
        while (
            self._fresh < handshake_limit()
            and (waiting := self._waiting_room.pop_next(self._handshakes_by_address)) is not None
        ):
            connection, address = waiting
            if connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] != TCP_ESTABLISHED:
                self.failed += 1  # the client disconnected, perhaps because it had waited too long
                connection.close()
                disconnected += 1
                # Continue in the next loop iteration, so that closing many connections does not stall this one.
                if disconnected == CONNECTIONS_PER_TURN:
                    self._loop.call_soon(self._start_handshakes)
                    return
                continue
            self._fresh += 1
            self._handshakes_by_address[address] += 1
            task = self._loop.create_task(self._handshake(connection))
            self._tasks.add(task)
            task.add_done_callback(functools.partial(self._on_handshake_done, connection, address))

    def _on_handshake_done(self, connection: socket.socket, address: str, task: asyncio.Task[None]) -> None:
        """Clean up after a handshake that has succeeded, failed or been cancelled, and start the next ones."""
        self._tasks.discard(task)
        self._handshakes_by_address[address] -= 1
        if not self._handshakes_by_address[address]:
            del self._handshakes_by_address[address]
        if task.cancelled():  # perhaps before it ran at all
            connection.close()
        self._start_handshakes()

    async def _handshake(self, connection: socket.socket) -> None:
        """Run one TLS handshake. Its slot is released when it ends or after FRESH_SECONDS, whichever comes first."""
        assert self._loop is not None
        holds_slot = True

        def release() -> None:
            """Give the slot to the next handshake. A second call does nothing."""
            nonlocal holds_slot
            if holds_slot:
                holds_slot = False
                self._fresh -= 1
                self._start_handshakes()

        release_timer = self._loop.call_later(FRESH_SECONDS, release)
        try:
            await self._loop.connect_accepted_socket(
                self._factory,
                connection,
                ssl=self._context,
                ssl_handshake_timeout=HANDSHAKE_TIMEOUT_SECONDS,
                ssl_shutdown_timeout=SHUTDOWN_TIMEOUT_SECONDS,
            )
        except (OSError, TimeoutError) as error:  # includes ssl.SSLError: not TLS 1.3, or disconnected
            self.failed += 1
            connection.close()
            log.debug("a handshake failed: %s", type(error).__name__)
        finally:
            release_timer.cancel()
            release()


# -- how many handshakes at once -----------------------------------------------------------------------------------
# The limit follows the recent cost of handshakes, because the client chooses the curve. With OpenSSL 3.0, P-384 takes
# this process ten times as long as X25519.
HANDSHAKE_BUDGET_SECONDS: Final = 0.02
"""How long concurrent handshakes may occupy the event loop: less than half of a Raft heartbeat."""
MIN_HANDSHAKES: Final = 2
"""With at least two, one slow client does not keep the others waiting."""
MAX_HANDSHAKES: Final = 32
"""More would gain nothing: with this many, responses are already in transit while the next ones are processed."""
COST_DECAY_STEPS: Final = 64
"""A cheaper handshake step lowers the estimated cost by 1/this of the difference. A more expensive one replaces it."""


class TimedHandshake(ssl.SSLObject):
    """A TLS connection that measures the CPU time of its handshake steps. All listeners share one estimate.

    Elapsed time would include the pauses in which other processes have the CPU. On a busy host, those would keep the
    limit at its minimum just when thousands of sidecars are waiting.
    """

    cost: ClassVar[float] = 0.005
    """The estimated seconds for the most expensive step. It starts with a cautious guess."""

    def do_handshake(self) -> None:
        """Run one step of the handshake, and update `cost`, which rises at once and falls slowly."""
        began = time.thread_time()
        try:
            super().do_handshake()
        finally:
            took = time.thread_time() - began
            cost = TimedHandshake.cost
            TimedHandshake.cost = took if took > cost else cost + (took - cost) / COST_DECAY_STEPS


def handshake_limit() -> int:
    """Return how many fresh handshakes one listener may run at once, given their recent cost."""
    return max(MIN_HANDSHAKES, min(MAX_HANDSHAKES, int(HANDSHAKE_BUDGET_SECONDS / TimedHandshake.cost)))
