"""Fixtures that run the real hub with fake neighbors."""

import asyncio
import contextlib
import json
import logging
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest
import uvloop

from raftsafe.model.errors import Rejected
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.delivery.connection import Limits
from raftsafe.node.delivery.server import DeliveryServer
from raftsafe.node.tokens.verify import Workload
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.protocol import VERSIONS, ClientProtocol

from ....fakes.records import Record
from .world import World, identity


def pytest_asyncio_loop_factories(item: pytest.Item) -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Run a test on asyncio's event loop, unless its mark names the loops."""
    if any("loop_factories" in mark.kwargs for mark in item.iter_markers("asyncio")):
        return {"asyncio": asyncio.new_event_loop, "uvloop": uvloop.new_event_loop}
    return {"asyncio": asyncio.new_event_loop}


@pytest.fixture
def world() -> World:
    return World()


@pytest.fixture
def make_world() -> Callable[..., World]:
    return World


@pytest.fixture
def make_record() -> Callable[..., Record]:
    return Record


class SetClock(SystemClock):
    """The real clock, with an adjustable wall time."""

    ahead_ms = 0

    def wall_ms(self) -> int:
        return super().wall_ms() + self.ahead_ms


class Client:
    """A sidecar as the wire describes it, over real TLS: applies batches at their SYNC, answers pings, keeps `held`."""

    def __init__(self, port: int, context: ssl.SSLContext) -> None:
        self._port, self._context = port, context
        self.protocol = ClientProtocol()
        self.held: dict[str, tuple[int, dict[str, bytes]]] = {}
        self.messages: list[m.NodeMessage] = []
        self.refused: m.Refused | None = None
        self.welcome: m.Welcome | None = None
        self.stale: bool | None = None
        self.full = False
        self.goaway: m.Goaway | None = None
        self.syncs = 0
        self.ended = False
        self.deaf = False
        self._batch: list[m.Secret | m.Gone] = []
        self._news = asyncio.Event()
        self._reader_task: asyncio.Task[None] | None = None

    async def dial(self) -> Client:
        self.reader, self.writer = await asyncio.open_connection(
            "127.0.0.1", self._port, ssl=self._context, server_hostname="127.0.0.1", limit=1 << 16
        )
        self._reader_task = asyncio.create_task(self._read())
        return self

    async def join(self, token: str = "shop/web", **hello: Any) -> Client:
        await self.dial()
        fields = {"versions": VERSIONS, "pod": f"pod-{id(self)}", "instance": "i", "agent": "test/1"} | hello
        self.send(self.protocol.send(m.Hello(token=token, **fields)))
        return self

    def send(self, data: bytes) -> None:
        self.writer.write(data)

    async def until(self, condition: Callable[[], object], seconds: float = 20.0) -> None:
        async with asyncio.timeout(seconds):
            while not condition():
                self._news.clear()
                await self._news.wait()

    def values(self) -> dict[str, bytes]:
        return {name: fields["value"] for name, (_, fields) in self.held.items()}

    def versions(self) -> dict[str, int]:
        return {name: version for name, (version, _) in self.held.items()}

    def listen(self) -> None:
        self.deaf = False
        self._news.set()
        self._reader_task = asyncio.create_task(self._read())

    def close(self) -> None:
        if self._reader_task is not None:
            self._reader_task.cancel()
        with contextlib.suppress(AttributeError):
            self.writer.transport.abort()

    async def _read(self) -> None:
        try:
            while not self.deaf and (data := await self.reader.read(1 << 16)):
                for message in self.protocol.receive_data(data):
                    self._take(message)
                self._news.set()
        except OSError, asyncio.IncompleteReadError:
            pass
        if not self.deaf:
            self.ended = True
        self._news.set()

    def _take(self, message: m.NodeMessage) -> None:
        self.messages.append(message)
        match message:
            case m.Welcome():
                self.welcome, self.stale = message, message.stale
            case m.Refused():
                self.refused = message
            case m.Goaway():
                self.goaway = message
                self.writer.close()
            case m.Ping() if not self.protocol.closed():  # a GOAWAY may have come in the same bytes
                self.send(self.protocol.send(m.Pong(message.n)))
            case m.Secret() | m.Gone():
                self._batch.append(message)
            case m.Stale():
                self.stale = message.stale
            case m.Sync():
                self.syncs += 1
                self.full = self.full or message.full
                self.stale = message.stale
                for change in self._batch:
                    if isinstance(change, m.Gone):
                        self.held.pop(change.name, None)
                    else:
                        assert change.version >= self.held.get(change.name, (0,))[0]
                        self.held[change.name] = (change.version, dict(change.fields))
                self._batch.clear()


class Site:
    """A real server on loopback around the real hub, with a store to write to."""

    def __init__(self, server_context: ssl.SSLContext, client_context: ssl.SSLContext, **limits: Any) -> None:
        hub_limits = {key: limits.pop(key) for key in ("queue_limit", "cache_limit") if key in limits}
        self.world = World(**hub_limits)
        self.source = self.world.source
        self.source.index = limits.pop("index", 1)
        self.clock = SetClock()
        self.client_context = client_context
        self.is_stale = False
        self.store = ""
        self.applied = asyncio.Condition()
        self.expires_in = 3600.0
        self.verifying: Callable[[str], Awaitable[Workload]] = self.verify
        self.dead: set[str] = set()
        self.clients: list[Client] = []
        times: dict[str, Any] = {"silent": 20, "greeting": 20.0, "behind": 0.5, "leeway": 0.0, "retry_ms": 100}
        self.server = DeliveryServer(
            context=server_context,
            host="127.0.0.1",
            port=0,
            hub=self.world.hub,
            verify=lambda token: self.verifying(token),
            revoked=lambda token, namespace, serviceaccount: f"{token} {namespace}/{serviceaccount}" in self.dead,
            applied_index=lambda: self.source.index,
            wait_applied=self.wait_applied,
            clock=self.clock,
            node="safe-0",
            cluster="test",
            stale=lambda: self.is_stale,
            store=lambda: self.store,
            gate=limits.pop("gate", None),
            limits=Limits(**(times | limits)),
        )

    async def verify(self, token: str) -> Workload:
        """Tokens are `namespace/serviceaccount[/pod]`, or the code to be refused with."""
        if "/" not in token:
            raise Rejected(f"the token is no good: {token}", code=token, hint="get another one")
        namespace, serviceaccount, *pod = token.split("/")
        return identity(
            namespace, serviceaccount, pod[0] if pod else None, self.clock.wall_ms() / 1000 + self.expires_in
        )

    async def wait_applied(self, index: int, timeout: float) -> bool:
        async with self.applied:
            try:
                await asyncio.wait_for(self.applied.wait_for(lambda: self.source.index >= index), timeout)
            except TimeoutError:
                return False
        return True

    def put(self, name: str, value: bytes | None = None, **more: object) -> None:
        """One applied command."""
        self.source.put(name, value, **more)
        self.server.changed()

    def client(self) -> Client:
        client = Client(self.server.port, self.client_context)
        self.clients.append(client)
        return client

    async def join(self, token: str = "shop/web", **hello: Any) -> Client:
        return await self.client().join(token, **hello)


@pytest.fixture
async def start_site(
    contexts: tuple[ssl.SSLContext, ssl.SSLContext], real_time: None
) -> AsyncIterator[Callable[..., Awaitable[Site]]]:
    sites: list[Site] = []

    async def start(**limits: Any) -> Site:
        site = Site(*contexts, **limits)
        sites.append(site)
        await site.server.start()
        return site

    yield start
    for site in sites:
        for client in site.clients:
            client.close()
        await site.server.close()
    await asyncio.sleep(0)


@pytest.fixture
async def site(start_site: Callable[..., Awaitable[Site]]) -> Site:
    return await start_site()


@pytest.fixture
def audit_lines(caplog: pytest.LogCaptureFixture) -> Callable[[], list[Any]]:
    caplog.set_level(logging.INFO, logger="audit")
    return lambda: [json.loads(record.message) for record in caplog.records if record.name == "audit"]
