"""A fake store node for testing real sidecar processes: TLS, ServerProtocol and a small map, in the test's event loop.

It uses the real wire protocol but none of the node's code. It has no Raft, compares tokens only as text, and does only
what a test tells it to.
"""

import asyncio
import base64
import json
import ssl
import time
from collections.abc import Mapping

import trustme

from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import ProtocolError
from raftsafe.sidecar.wire.protocol import ServerProtocol, State, negotiate


def make_token(namespace: str = "shop", account: str = "web", lifetime: float = 3600.0, mark: str = "") -> str:
    def part(body: Mapping[str, object]) -> str:
        return base64.urlsafe_b64encode(json.dumps(body).encode()).rstrip(b"=").decode()

    claims = {"sub": f"system:serviceaccount:{namespace}:{account}", "exp": time.time() + lifetime, "jti": mark}
    return ".".join((part({"alg": "RS256", "typ": "JWT"}), part(claims), "c2lnbmF0dXJl"))


class Peer(asyncio.Protocol):
    """One accepted stream."""

    def __init__(self, node: FakeNode) -> None:
        self.node = node
        self.wire = ServerProtocol()
        self.received: list[m.ClientMessage] = []
        self.transport: asyncio.Transport | None = None
        self.gone = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        self.node.peers.append(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self.gone = True
        self.wire.close()

    def data_received(self, data: bytes) -> None:
        try:
            messages = self.wire.receive_data(data)
        except ProtocolError as error:
            self.node.violations.append(str(error))
            self.end()
            return
        for message in messages:
            self.received.append(message)
            if isinstance(message, m.Hello):
                self.node.greet(self, message)
            elif isinstance(message, m.Ping) and not self.node.mute:
                self.write(self.wire.send(m.Pong(message.n)))
            elif isinstance(message, m.Bye):
                self.end()

    def write(self, data: bytes) -> None:
        if self.transport is not None:
            self.transport.write(data)

    def end(self) -> None:
        if self.transport is not None:
            self.transport.close()

    @property
    def hello(self) -> m.Hello | None:
        return next((message for message in self.received if isinstance(message, m.Hello)), None)

    def receipts(self) -> list[m.Receipt]:
        return [message for message in self.received if isinstance(message, m.Receipt)]


class FakeNode:
    def __init__(self, name: str, authority: trustme.CA) -> None:
        self.name = name
        self.authority = authority
        self.port = 0
        self.index = 1
        self.store = ""
        self.heartbeat_ms = 60_000
        self.mute = False
        self.stale = False
        self.refusal: m.Refused | None = None
        self.secrets: dict[str, m.Secret] = {}
        self.denied: dict[str, str] = {}
        self.trials: dict[str, int] | None = None
        self.peers: list[Peer] = []
        self.violations: list[str] = []
        self._server: asyncio.Server | None = None

    async def start(self) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.authority.issue_cert("localhost", "127.0.0.1").configure_cert(context)
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(lambda: Peer(self), "127.0.0.1", self.port, ssl=context)
        self.port = self._server.sockets[0].getsockname()[1]

    async def kill(self) -> None:
        """Simulate a crash: stop listening, and reset every stream."""
        if self._server is not None:
            self._server.close()
        for peer in self.peers:
            if peer.transport is not None:
                peer.transport.abort()
        await asyncio.sleep(0)

    def live(self) -> list[Peer]:
        """Return the streams that have been greeted. The others get a put with their greeting."""
        return [peer for peer in self.peers if not peer.gone and peer.wire.state is State.GREETED]

    def greet(self, peer: Peer, hello: m.Hello) -> None:
        if self.refusal is not None:
            peer.write(peer.wire.send(self.refusal))
            peer.end()
            return
        version = negotiate(hello.versions)
        assert version is not None
        welcome = m.Welcome(version, self.name, self.index, self.heartbeat_ms, self.stale, store=self.store)
        peer.write(peer.wire.send(welcome))
        have = hello.have if not self.store or hello.store in ("", self.store) else {}
        for name, secret in self.secrets.items():
            if (not hello.want or name in hello.want) and have.get(name, 0) < secret.version:
                peer.write(peer.wire.send(secret))
        for name in have:
            if name not in self.secrets:
                peer.write(peer.wire.send(m.Gone(name, "deleted")))
        for name, code in self.denied.items():
            peer.write(peer.wire.send(m.Denied(name, code, "no grant")))
        peer.write(peer.wire.send(m.Sync(self.index, self.stale, True, self.trials)))

    def loses_touch(self) -> None:
        """Report to the sidecars that this node has lost contact with the leader."""
        self.stale = True
        for peer in self.live():
            peer.write(peer.wire.send(m.Stale(True)))

    def put(self, name: str, version: int, fields: Mapping[str, bytes]) -> None:
        self.index += 1
        self.secrets[name] = m.Secret(name, version, self.index, fields)
        for peer in self.live():
            peer.write(peer.wire.send(self.secrets[name]))
            peer.write(peer.wire.send(m.Sync(self.index, self.stale, False, self.trials)))

    def ask_for_rechecks(self, is_asked: bool) -> None:
        for peer in self.live():
            peer.write(peer.wire.send(m.Sync(self.index, self.stale, False, self.trials, rechecks=is_asked)))

    def delete(self, name: str) -> None:
        self.index += 1
        del self.secrets[name]
        for peer in self.live():
            peer.write(peer.wire.send(m.Gone(name, "deleted")))
            peer.write(peer.wire.send(m.Sync(self.index, self.stale, False)))
