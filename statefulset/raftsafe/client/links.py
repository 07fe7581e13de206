"""Opens, secures and reuses one client's connections (*links*) to the servers of a store.

A port-forward to a Kubernetes node that has lost power hangs instead of failing. How long a healthy one takes depends
on the cluster, so the first one gets a long timeout, and its duration sets the timeout for the others.
"""

import collections
import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Sequence
from typing import Final
from urllib.parse import urlsplit

from raftsafe.client.connection import CA_HINT, TUNNEL_NAME, Connection, Tunnel
from raftsafe.client.errors import ClientError, usage
from raftsafe.kube.errors import port_forward_timeout
from raftsafe.kube.transport.http import Link
from raftsafe.kube.transport.stream import Stream, TunneledTls, dial
from raftsafe.terminal import reader

FORWARD_TIMEOUT_SECONDS: Final = 10.0
"""The default timeout for a port-forward. The API server may be far away, and must connect to the kubelet."""
FORWARD_GRACE_SECONDS: Final = 1.5
"""The shortest timeout for further port-forwards, once one has succeeded."""
FORWARD_TIMEOUT_FACTOR: Final = 4
"""Further port-forwards may take this many times as long as the last successful one."""
HEAD_START_SECONDS: Final = 0.3
"""How long one port-forward is awaited before the next server is dialed as well."""
MAX_IDLE_CONNECTIONS: Final = 8
"""How many connections to one server are kept for reuse: one for each of the client's threads."""


def tls(connection: Connection) -> ssl.SSLContext:
    """Build a TLS 1.3 context that verifies the server's name and chain.

    Raises ClientError (usage) if the CA file contains no certificate.
    """
    path = connection.ca_file
    text = connection.ca
    content = connection.ca_content()  # enforces the size limit before OpenSSL opens the file
    if path is not None and not reader.is_file(path):
        # A pipe can be read only once, so pass its content. The newline keeps an empty text from selecting the system's
        # CAs.
        path = None
        text = content.decode("ascii", "ignore") + "\n"
    try:
        context = ssl.create_default_context(cafile=path, cadata=text or None)
    except ssl.SSLError, OSError:
        raise usage("the CA file contains no certificate", CA_HINT) from None
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # a proxy's CA may not follow RFC 5280 strictly
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # and may be an intermediate CA
    return context


def _ca_content_or_empty(connection: Connection) -> bytes:
    """Return the content of the CA file, or b"" if it cannot be read. It is only compared, to detect a rotated CA."""
    try:
        return connection.ca_content()
    except ClientError:
        return b""


class _Forward:
    """The state of a port-forward that a background thread is opening."""

    def __init__(self) -> None:
        self.began = time.monotonic()
        self.opened = False
        """Whether the kubelet has responded. The TLS handshake may still be running."""
        self.outcome: Link | Exception | None = None
        """The connection or the error, or None while it is in progress."""


class Links:
    """A thread-safe connection pool. `forward_timeout` is the time in seconds that the first port-forward may take."""

    def __init__(self, connection: Connection, forward_timeout: float = FORWARD_TIMEOUT_SECONDS) -> None:
        self._connection = connection
        self._tls = None if connection.socket is not None else tls(connection)
        self._ca = _ca_content_or_empty(connection)
        """The content of the CA file when `_tls` was built, to detect a rotated CA."""
        self._idle: dict[str, list[Link]] = collections.defaultdict(list)
        """By server, the open connections that no request is using."""
        self._changed = threading.Condition()
        """Guards `_unclaimed`, and is notified when a port-forward succeeds or fails."""
        self._unclaimed: dict[str, _Forward] = {}
        """By server, the port-forwards that were started and that no request has taken yet."""
        # `_timeout` is how long a port-forward is awaited. Each successful one adjusts it, up to `_max_timeout`.
        self._max_timeout = self._timeout = forward_timeout

    def close(self) -> None:
        with self._changed:
            spare = [forward.outcome for forward in self._unclaimed.values() if isinstance(forward.outcome, Link)]
            self._unclaimed.clear()
        for links in (spare, *self._idle.values()):
            while links:
                links.pop().close()

    def take(self, server: str, seconds: float) -> Link:
        """Return an idle or a new connection, which the caller must hand back with `done`. Raises OSError.

        `seconds` is the timeout for a direct connection.
        """
        with contextlib.suppress(IndexError):  # no idle connection is left
            while True:
                if (link := self._idle[server].pop()).fresh():
                    return link
                link.close()
        tunnel = self._connection.tunnel
        return self._direct(server, seconds) if tunnel is None else self._forwarded(tunnel, server)

    def done(self, server: str, link: Link) -> None:
        """Keep a connection for reuse if it is idle and the pool has room. Otherwise close it."""
        if link.idle and len(self._idle[server]) < MAX_IDLE_CONNECTIONS:
            self._idle[server].append(link)
        else:
            link.close()

    def open_ahead(self, tunnel: Tunnel, server: str) -> None:
        """Start a port-forward for a later request, unless one to the server is idle or already opening."""
        with self._changed:
            if not self._idle[server] and server not in self._unclaimed:
                self._unclaimed[server] = self._start_forward(tunnel, server)

    def quickest(self, servers: Sequence[str]) -> str:
        """Return the server to try first: the first one, unless a port-forward to a later one is ready sooner.

        It starts a port-forward to one server after another, each with a short head start, until one is ready. They
        stay in `_unclaimed` for later requests. Only connections are raced, never requests.
        """
        tunnel = self._connection.tunnel
        # There is nothing to race without port-forwards, or if the first server already has an open connection.
        if tunnel is None or self._idle[servers[0]]:
            return servers[0]
        raced: dict[str, _Forward] = {}

        def winner() -> str:
            return next((server for server, forward in raced.items() if isinstance(forward.outcome, Link)), "")

        with self._changed:
            for server in servers:
                forward = self._unclaimed.get(server) or self._start_forward(tunnel, server)
                raced[server] = self._unclaimed[server] = forward
                # Wait until one is ready or all have failed. After the last server, wait for the full timeout.
                seconds = self._timeout if server == servers[-1] else HEAD_START_SECONDS
                self._changed.wait_for(lambda: winner() or all(forward.outcome for forward in raced.values()), seconds)
                if winner():
                    break
            return winner() or servers[0]

    def _forwarded(self, tunnel: Tunnel, server: str) -> Link:
        """Wait for a port-forward to the server, starting one if none is in progress. Raises OSError."""
        with self._changed:
            forward = self._unclaimed.pop(server, None) or self._start_forward(tunnel, server)
            while forward.outcome is None and (left := forward.began + self._timeout - time.monotonic()) > 0:
                self._changed.wait(left)
            if forward.outcome is None:
                # Leave it running: the next request fails at once if it still hangs, and uses it if it was only slow.
                self._unclaimed[server] = forward
                raise TimeoutError if forward.opened else port_forward_timeout()
        if isinstance(forward.outcome, Exception):
            raise forward.outcome
        return forward.outcome

    def _start_forward(self, tunnel: Tunnel, server: str) -> _Forward:
        """Start opening a port-forward in a background thread."""
        forward = _Forward()
        threading.Thread(target=self._open, args=(tunnel, server, forward), daemon=True).start()
        return forward

    def _open(self, tunnel: Tunnel, server: str, forward: _Forward) -> None:
        """Open a port-forward with TLS, store the outcome in `forward`, and on success adjust the timeout."""
        assert self._tls is not None
        outcome: Link | Exception
        try:
            with contextlib.ExitStack() as close_on_error:
                stream = close_on_error.enter_context(contextlib.closing(tunnel.dial(server, FORWARD_TIMEOUT_SECONDS)))
                forward.opened = True
                outcome = Link(TunneledTls(stream, self._tls, TUNNEL_NAME))
                close_on_error.pop_all()
        except Exception as error:
            outcome = error
        with self._changed:
            forward.outcome = outcome
            if isinstance(outcome, Link):
                self._timeout = min(
                    self._max_timeout,
                    max(FORWARD_GRACE_SECONDS, FORWARD_TIMEOUT_FACTOR * (time.monotonic() - forward.began)),
                )
            self._changed.notify_all()

    def _direct(self, server: str, seconds: float) -> Link:
        """Connect to a server with verified TLS, or to the Unix socket of this pod."""
        parts = urlsplit(server)
        if self._connection.socket is None and (content := _ca_content_or_empty(self._connection)) != self._ca:
            # The store's CA was rotated.
            self._tls = tls(self._connection)
            self._ca = content
        host = self._connection.addresses.get(parts.hostname or "", parts.hostname or "")
        raw = dial(host, parts.port or 443, seconds) if self._tls else socket.socket(socket.AF_UNIX)
        try:
            stream: Stream = raw
            if self._tls is not None:
                stream = self._tls.wrap_socket(raw, server_hostname=parts.hostname)
            else:
                raw.settimeout(seconds)
                raw.connect(str(self._connection.socket))
            return Link(stream)
        except BaseException:
            raw.close()
            raise
