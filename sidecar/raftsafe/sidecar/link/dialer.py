"""Connects to the first store node that answers, by dialing addresses a moment apart (RFC 8305, Happy Eyeballs).

An address may drop all packets, and waiting for it would take longer than a failover may. A live node in the same
cluster accepts TCP within milliseconds, so the next address is dialed after a tenth of a second. A node that has
accepted TCP is merely busy, as all are after one of them fails, so it gets at least a second for TLS.

A *head start* is the time that a dial gets before the next one begins.
"""

import asyncio
import errno
import functools
import os
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

from raftsafe.sidecar.link.schedule import Dial, Route, dial_order
from raftsafe.sidecar.link.stream import CaFile, CaFileError, Stream, StreamListener, describe_error
from raftsafe.sidecar.settings.environment import Node
from raftsafe.sidecar.wire.codec import canonical_address

TCP_HEAD_START_SECONDS: Final = 0.1
"""Time for an address to accept TCP before the next address is dialed too."""
TLS_HEAD_START_SECONDS: Final = 1.0
"""Further time for TLS once TCP is accepted; jitter may double it. A node rarely freezes between the two, and a second
handshake from each of thousands of waiting sidecars would double the load.
"""
FAILOVER_TLS_HEAD_START_SECONDS: Final = 3.0
"""The time for TLS after a node of a large store was lost, when all its sidecars are queuing at the other nodes."""
EXTRA_LOOP_ITERATIONS: Final = 4
"""Extra iterations of the event loop after the head start, to notice an answer that arrived while this process had no
CPU. A container with a low CPU limit is throttled most of the time.
"""
TCP_TIMEOUT_SECONDS: Final = 2.0
"""Time for one address to accept TCP. The next dial resolves the name again, because the node may have moved."""
TLS_TIMEOUT_SECONDS: Final = 10.0
"""Time for the handshake. A node paces handshakes and may have thousands queued, and a sidecar that gives up loses its
place in the queue.
"""
TLS_SHUTDOWN_SECONDS: Final = 1.0
"""Time for a peer to acknowledge the TLS shutdown before the socket is closed."""


def tls_head_start(request: Dial, jitter: float) -> float:
    """Return the seconds that a node gets for TLS before the next one is dialed too."""
    # Routes to avoid mean that a node has just failed or fallen behind, so the others are probably busy.
    are_busy = request.never or (request.avoided and not request.is_small_store)
    return (FAILOVER_TLS_HEAD_START_SECONDS if are_busy else TLS_HEAD_START_SECONDS) * (1.0 + jitter)


class DialError(Exception):
    """No node was reached. The message gives the causes in one line."""


class Dialer:
    """Opens streams that report to `listener`. Each dial resolves the names and reads the CA file again."""

    def __init__(self, listener: StreamListener, ca_file: str) -> None:
        self._listener = listener
        self._ca_file = CaFile(ca_file)
        self._addresses = AddressCache()

    def prefetch_addresses(self, nodes: Iterable[Node]) -> None:
        """Start resolving the names, so that the next dial does not have to wait for DNS."""
        self._addresses.refresh(nodes)

    async def dial(self, request: Dial, jitter: float) -> tuple[Route, Stream]:
        """Return the route and the stream of the first node that completes TLS. Raises DialError."""
        try:
            context = self._ca_file.context()
            resolved = await self._addresses.find(request.nodes, request.suggested)
            routes = dial_order(resolved, request.avoided, request.jitter, request.never)
            tls_seconds = tls_head_start(request, jitter)
            return await race(routes, functools.partial(connect, self._listener, context), tls_seconds)
        except CaFileError as error:
            raise DialError(str(error)) from None
        except NoneReached as error:  # sorted, so that the message does not depend on the dial order
            reasons = sorted(f"{route}: {describe_error(cause)}" for route, cause in error.errors.items())
            raise DialError("; ".join(reasons)) from None
        except (OSError, ValueError) as error:  # ValueError: an invalid host name
            raise DialError(f"{', '.join(map(str, request.nodes))}: {describe_error(error)}") from None


# -- name resolution -----------------------------------------------------------------------------------------------
# Addresses are resolved again for each dial, and cached for when DNS does not answer. When a node is cut off, DNS may
# be cut off with it, and waiting for it would use up the seconds in which another node has to be found. So a dial waits
# a fifth of a second and then uses the cached addresses.
DNS_WAIT_SECONDS: Final = 0.2
"""Time from the start of a lookup until cached addresses are used instead."""
NO_SUCH_NAME_ERRORS: Final = frozenset({socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)})
"""Resolver errors that mean that the name does not exist. Others, such as EAI_AGAIN, are temporary."""


def _is_ip_address(host: str) -> bool:
    try:
        canonical_address(host)
    except ValueError:
        return False
    return True


class AddressCache:
    """Resolves the names of nodes, and caches their addresses. Each name has at most one lookup in progress."""

    def __init__(self) -> None:
        self._cache: dict[Node, tuple[str, ...]] = {}
        """The last known addresses of each node."""
        self._lookups: dict[Node, tuple[float, asyncio.Task[None]]] = {}
        """The start time and the task of each lookup whose result no dial has used yet."""
        self._errors: dict[Node, Exception] = {}
        """The error of each node whose last lookup failed."""

    def refresh(self, nodes: Iterable[Node]) -> None:
        """Start a lookup for each node that does not have one yet."""
        loop = asyncio.get_running_loop()
        for node in nodes:
            if node not in self._lookups:
                self._lookups[node] = loop.time(), loop.create_task(self._resolve(node))

    async def find(self, nodes: tuple[Node, ...], suggested: tuple[Route, ...] = ()) -> list[Route]:
        """Return the routes to all nodes, using the cache for names that do not resolve in time.

        `suggested` are routes that are known without DNS, and come first. Raises OSError, or ValueError for an invalid
        host name, if there is no address at all.
        """
        if not nodes:
            return list(suggested)
        loop = asyncio.get_running_loop()
        self.refresh(nodes)
        lookups = [self._lookups[node] for node in nodes]
        deadline = min(started_at for started_at, _ in lookups) + DNS_WAIT_SECONDS
        await asyncio.wait([task for _, task in lookups], timeout=max(0.0, deadline - loop.time()))
        pending = {task for _, task in lookups}
        # If there is nothing to dial yet, wait beyond the deadline for the first address.
        while not suggested and not any(self._cache.get(node) for node in nodes) and pending:
            _, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
        # Forget finished lookups, so that the next dial resolves their names again.
        for node, (_, task) in list(self._lookups.items()):
            if task.done():
                del self._lookups[node]
        routes = [*suggested, *(Route(node, address) for node in nodes for address in self._cache.get(node, ()))]
        if not routes:
            raise next((self._errors[node] for node in nodes if node in self._errors), OSError("no address"))
        return routes

    async def _resolve(self, node: Node) -> None:
        """Resolve one name into the cache. A temporary failure keeps the cached addresses."""
        if _is_ip_address(node.host):
            self._cache[node] = (node.host,)
            return
        loop = asyncio.get_running_loop()
        try:
            entries = await loop.getaddrinfo(node.host.encode("ascii"), node.port, type=socket.SOCK_STREAM)
        except (OSError, ValueError) as error:
            self._errors[node] = error
            if isinstance(error, ValueError) or error.errno in NO_SUCH_NAME_ERRORS:
                self._cache.pop(node, None)
            return
        self._errors.pop(node, None)
        # An entry's fifth item is its socket address, which starts with the IP address.
        self._cache[node] = tuple(sorted({str(entry[4][0]) for entry in entries}))


# -- the race ----------------------------------------------------------------------------------------------------------


Attempt = Callable[[Route, asyncio.Event], Awaitable[Stream]]
"""Dials one address, and sets the event once TCP is connected. Raises OSError."""


class NoneReached(OSError):
    """Every address failed. `errors` has the error of each route."""

    def __init__(self, errors: dict[Route, OSError]) -> None:
        super().__init__("no node is reachable")
        self.errors = errors


async def race(routes: Sequence[Route], attempt: Attempt, tls_seconds: float) -> tuple[Route, Stream]:
    """Dial the routes in order with staggered starts. Return the first stream established, and close the others.

    A route that has accepted TCP gets `tls_seconds` before the next one is dialed. Raises NoneReached.
    """
    running: dict[asyncio.Task[Stream], Route] = {}
    errors: dict[Route, OSError] = {}
    untried = list(reversed(routes))
    tcp_connected = asyncio.Event()
    try:
        while untried or running:
            if untried:
                route = untried.pop()
                tcp_connected = asyncio.Event()
                running[asyncio.ensure_future(attempt(route, tcp_connected))] = route
            winner = await _wait_for_winner(running, errors, tcp_connected, tls_seconds if untried else None)
            if winner is not None:
                return running.pop(winner), winner.result()
        raise NoneReached(errors)
    finally:
        for task in running:
            task.cancel()
            task.add_done_callback(_close_loser)


async def _wait_for_winner(
    running: dict[asyncio.Task[Stream], Route],
    errors: dict[Route, OSError],
    tcp_connected: asyncio.Event,
    tls_seconds: float | None,
) -> asyncio.Task[Stream] | None:
    """Wait for an attempt to succeed and return it, or return None when the next address should be dialed.

    Failed attempts move from `running` to `errors`. `tcp_connected` belongs to the newest attempt. `tls_seconds` is
    None if no address is left; this then waits until an attempt ends.
    """
    timeout = TCP_HEAD_START_SECONDS if tls_seconds is not None else None
    done, _ = await asyncio.wait(running, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
    # The answer may have arrived while this process was throttled, so let the event loop process it.
    for _ in range(EXTRA_LOOP_ITERATIONS):
        if not done and not tcp_connected.is_set():
            await asyncio.sleep(0)
            done = {task for task in running if task.done()}
    # The node has accepted TCP, so it is alive. Give it time for TLS before dialing another.
    if not done and tcp_connected.is_set():
        done, _ = await asyncio.wait(running, timeout=tls_seconds, return_when=asyncio.FIRST_COMPLETED)
    for task in done:
        error = task.exception()
        if error is None:
            return task
        if not isinstance(error, OSError):
            raise error
        errors[running.pop(task)] = error
    return None


def _close_loser(task: asyncio.Task[Stream]) -> None:
    """Close the stream of an attempt that lost the race but connected before it could be cancelled."""
    if not task.cancelled() and task.exception() is None:
        task.result().close()


# -- one address -------------------------------------------------------------------------------------------------------


async def connect(
    listener: StreamListener, context: ssl.SSLContext, route: Route, tcp_connected: asyncio.Event
) -> Stream:
    """Connect to one address with TCP and then TLS, setting `tcp_connected` in between. Raises OSError."""
    loop = asyncio.get_running_loop()
    peer = socket.socket(socket.AF_INET6 if ":" in route.address else socket.AF_INET, socket.SOCK_STREAM)
    try:
        peer.setblocking(False)
        async with asyncio.timeout(TCP_TIMEOUT_SECONDS):
            await _connect_tcp(loop, peer, (route.address, route.node.port))
        tcp_connected.set()
        _, stream = await loop.create_connection(
            lambda: Stream(listener),
            sock=peer,
            ssl=context,
            server_hostname=route.node.host,
            ssl_handshake_timeout=TLS_TIMEOUT_SECONDS,
            ssl_shutdown_timeout=TLS_SHUTDOWN_SECONDS,
        )
    except BaseException:
        peer.close()
        raise
    return stream


async def _connect_tcp(loop: asyncio.AbstractEventLoop, peer: socket.socket, address: tuple[str, int]) -> None:
    """Connect a non-blocking socket. Raises OSError.

    loop.sock_connect() is not used, because uvloop resolves even a numeric address, and would queue behind a hung
    lookup.
    """
    code = peer.connect_ex(address)
    if code == errno.EINPROGRESS:
        writable = asyncio.Event()
        loop.add_writer(peer, writable.set)
        try:
            await writable.wait()
        finally:
            loop.remove_writer(peer)
        # The socket becomes writable when the attempt ends, and SO_ERROR has the result (connect(2)).
        code = peer.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    if code:
        raise OSError(code, os.strerror(code))
