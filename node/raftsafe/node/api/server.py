"""Serves the admin API over HTTPS and on the Unix socket. It never listens on a network without TLS.

Connections, request lines and headers are limited before any handler runs. aiohttp would log the bytes that it cannot
parse, so its log is reduced to the type of the error.

aiohttp still echoes malformed HTTP and unknown methods to their sender.
"""

import asyncio
import logging
import ssl
from pathlib import Path
from typing import Any

from aiohttp import web

from raftsafe.node.api import unix_socket
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.api.interfaces import Services
from raftsafe.node.api.limits import RateLimits, RequestLimits
from raftsafe.node.api.middleware import middleware
from raftsafe.node.api.stall_detector import HEARTBEAT_SECONDS, StallDetector
from raftsafe.node.base.listener.acceptor import Acceptor
from raftsafe.node.base.ticks import next_tick
from raftsafe.node.settings import Address

KEEPALIVE_SECONDS = 30.0
"""How long an idle connection stays open. A command exits within a second, but a looping script reuses it."""
MAX_REQUEST_LINE_BYTES = 4096
"""The longest valid path and query have about 1,500 bytes."""
MAX_HEADER_BYTES = 20 << 10
"""The limit for one header. A token can have 16 KiB."""
SHUTDOWN_SECONDS = 5.0
"""The time that requests in flight get during a graceful stop. It equals their deadline."""

MAX_CONNECTIONS = 2048
"""Open connections, at 40 KiB each. A further one closes the oldest, so that idle connections cannot block the
kubelet's probes, which would restart this node.
"""

DRAIN_SECONDS = 0.5
"""During a stop, the time that connected clients get to send one more request and learn that the connection closes."""
DRAIN_POLL_SECONDS = 0.02


class RedactingLogAdapter(logging.LoggerAdapter[logging.Logger]):
    """Logs aiohttp's errors without their messages, which quote the request."""

    def log(self, level: int, msg: object, *args: object, **kwargs: Any) -> None:
        """Log only the type of the error, at the level WARNING or below."""
        error = kwargs.get("exc_info")
        kind = type(error).__name__ if isinstance(error, BaseException) else "see the lines above"
        self.logger.log(min(level, logging.WARNING), "a connection to the admin API ended early: %s", kind)


class AdminServer:
    """The server of the admin API. It can be started and stopped once."""

    def __init__(self, services: Services) -> None:
        self._stall_detector = StallDetector(services.clock)
        self._limits = RequestLimits(self._stall_detector, RateLimits(services.clock, services.settings.admin_rate))
        self._heartbeat_task: asyncio.Task[None] | None = None
        self._acceptor: Acceptor | None = None
        """Accepts TCP connections and makes their TLS handshakes. None until `start`."""
        self._closing: set[web.RequestHandler] = set()
        """The connections that were told to close to make room, and are closed by force after SHUTDOWN_SECONDS."""
        api = AdminApi(services, self._limits)
        self.record_changes = api.pacer.record_changes
        """Call this with the secrets that the store has changed."""
        self.receive_announcements = api.pacer.receive_announcements
        """Call this when a peer has announced something."""
        self.resolve_proposals = api.proposals.resolve
        """Call this after each batch of applied log entries."""
        server = web.Server(
            middleware(api),
            access_log=None,
            logger=RedactingLogAdapter(logging.getLogger("node.admin.http"), None),
            keepalive_timeout=KEEPALIVE_SECONDS,
            max_line_size=MAX_REQUEST_LINE_BYTES,
            max_field_size=MAX_HEADER_BYTES,
            auto_decompress=False,
            lingering_time=2.0,
        )
        self._runner = web.ServerRunner(server, shutdown_timeout=SHUTDOWN_SECONDS)
        self.port = 0
        """The bound port, which is useful if the listen address has port 0."""

    async def start(self, listen: Address, context: ssl.SSLContext, path: Path | None = None) -> None:
        """Listen on `listen` with the certificate and TLS version of `context`, and on a Unix socket at `path` if
        given.

        Raises OSError, or Fatal if another user could reach the socket.
        """
        self._stall_detector.beat()
        self._heartbeat_task = asyncio.get_running_loop().create_task(self._send_heartbeats())
        await self._runner.setup()
        self._acceptor = Acceptor(self._accept_connection, context)
        self._acceptor.start(listen.host, listen.port)
        self.port = self._acceptor.port
        if path is not None:
            unix_socket.prepare_directory(path)
            await web.UnixSite(self._runner, path, backlog=16).start()
            path.chmod(unix_socket.SOCKET_MODE)

    def _accept_connection(self) -> asyncio.Protocol:
        """Return the protocol for a new connection. At the limit, close the oldest ones after their current request."""
        server = self._runner.server
        assert server is not None, "setup creates the server"
        connections = server.connections
        # There can be several too many, because connections are not counted during their handshake.
        for oldest in connections[: max(0, len(connections) + 1 - MAX_CONNECTIONS)]:
            if oldest not in self._closing:
                self._closing.add(oldest)
                oldest.close()
                asyncio.get_running_loop().call_later(SHUTDOWN_SECONDS, self._force_close, oldest)
        return server()

    def _force_close(self, connection: web.RequestHandler) -> None:
        self._closing.discard(connection)
        connection.force_close()

    async def _send_heartbeats(self) -> None:
        """Tell the stall detector regularly that this process is running."""
        while True:
            self._stall_detector.beat()
            await next_tick(HEARTBEAT_SECONDS)

    def _has_connections(self) -> bool:
        """Return whether any connection is open or in its TLS handshake."""
        server = self._runner.server
        acceptor = self._acceptor
        return bool((server and server.connections) or (acceptor and acceptor.pending_handshakes))

    async def stop(self) -> None:
        """Stop gracefully. New connections are refused, and requests in flight get SHUTDOWN_SECONDS to finish.

        Each connection that is open or in its handshake can get one more response, which tells the client that it
        closes.
        """
        self._limits.draining = True
        if self._acceptor is not None:
            self._acceptor.refuse()
        for site in list(self._runner.sites):
            await site.stop()
        for _ in range(round(DRAIN_SECONDS / DRAIN_POLL_SECONDS)):
            if not self._has_connections():
                break
            await asyncio.sleep(DRAIN_POLL_SECONDS)
        if self._acceptor is not None:
            self._acceptor.close()
        await self._runner.cleanup()
        if self._heartbeat_task is not None:
            self._heartbeat_task.cancel()
