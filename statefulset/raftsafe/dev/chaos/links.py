"""Simulate network partitions with TCP relays between the store nodes.

The dialer is the node that opens a connection, and the dialed node accepts it. Each dialer has its own relay to each
other node, so that every direction can be blocked separately.

To a node, bytes that a relay holds back look like dropped packets: they arrive late, or never if the connection ends
first. This needs no privileges, and sidecars and clients can still reach every node.
"""

import asyncio
import contextlib
import functools
import itertools
import threading
from collections.abc import Iterable, Mapping
from typing import Final

from raftsafe.dev.harness import DevCluster
from raftsafe.dev.ports import HOST

CHUNK_BYTES: Final = 64 << 10
"""The most that a relay forwards at once, and so the most that it holds in memory for a blocked connection."""
Direction = tuple[str, str]
"""The sender and the receiver."""


class Links:
    """One relay for each ordered pair of nodes, run in a thread. `ports` has each node's real peer port."""

    def __init__(self, ports: Mapping[str, int]) -> None:
        self._ports = ports
        self._relays: dict[Direction, int] = {}
        """The port on which the relay listens, for each dialer and dialed node."""
        self._flows: dict[Direction, asyncio.Event] = {}
        """The event of a direction is set while bytes may pass."""
        self._ended = asyncio.Event()
        """Set by close(), to stop the thread."""
        started = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run(started)), name="links", daemon=True)
        self._thread.start()
        started.wait()

    def peers_of(self, dialer: str) -> str:
        """Return one node's setting SAFE_PEERS, which lists all nodes as name=host:port. The other nodes have the ports
        of its relays, and the node itself has its real port.
        """
        ports = {name: self._relays.get((dialer, name), own) for name, own in self._ports.items()}
        return ",".join(f"{name}={HOST}:{port}" for name, port in ports.items())

    def silence(self, directions: Iterable[Direction]) -> None:
        """Block these directions, and unblock all others."""
        held = set(directions)

        def apply() -> None:
            for direction, flows in self._flows.items():
                (flows.clear if direction in held else flows.set)()

        self._loop.call_soon_threadsafe(apply)

    def close(self) -> None:
        """Close all connections. It can be called repeatedly."""
        if self._thread.is_alive():
            self._loop.call_soon_threadsafe(self._ended.set)
            self._thread.join()

    async def _run(self, started: threading.Event) -> None:
        """Listen for every pair of nodes until close() is called."""
        self._loop = asyncio.get_running_loop()
        async with contextlib.AsyncExitStack() as stack:
            for dialer, dialed in itertools.permutations(self._ports, 2):
                self._flows[dialer, dialed] = flows = asyncio.Event()
                flows.set()
                server = await asyncio.start_server(functools.partial(self._relay, dialer, dialed), HOST, 0)
                stack.callback(server.close)
                self._relays[dialer, dialed] = server.sockets[0].getsockname()[1]
            started.set()
            await self._ended.wait()

    async def _relay(
        self, dialer: str, dialed: str, dialer_reader: asyncio.StreamReader, dialer_writer: asyncio.StreamWriter
    ) -> None:
        """Forward one connection from `dialer` to `dialed`, in both directions."""
        outbound = self._flows[dialer, dialed]
        inbound = self._flows[dialed, dialer]
        with contextlib.closing(dialer_writer):
            # A TCP handshake needs both directions.
            await outbound.wait()
            await inbound.wait()
            with contextlib.suppress(OSError):
                dialed_reader, dialed_writer = await asyncio.open_connection(HOST, self._ports[dialed])
                await asyncio.gather(
                    _forward(dialer_reader, dialed_writer, outbound), _forward(dialed_reader, dialer_writer, inbound)
                )


class LinkedCluster(DevCluster):
    """A development cluster whose nodes reach each other only through relays."""

    @functools.cached_property
    def links(self) -> Links:
        """The relays. They start when they are first needed, and stop with the cluster."""
        links = Links({name: ports.peer for name, ports in zip(self.names, self.ports.nodes, strict=True)})
        self._closing.callback(links.close)
        return links

    def settings_of(self, name: str) -> dict[str, str]:
        return {"SAFE_PEERS": self.links.peers_of(name)}

    def part(self, pods: Iterable[str], *, silent: bool, deaf: bool) -> None:
        """Partition `pods` from all other nodes. `silent` blocks what they send, and `deaf` blocks what they
        receive.
        """
        pairs = [(pod, other) for pod in pods for other in self.names if other != pod]
        outgoing = pairs if silent else []
        incoming = [(other, pod) for pod, other in pairs] if deaf else []
        self.links.silence([*outgoing, *incoming])

    def mend(self) -> None:
        """End all partitions."""
        self.links.silence(())


async def _forward(source: asyncio.StreamReader, sink: asyncio.StreamWriter, flows: asyncio.Event) -> None:
    """Forward bytes while `flows` is set, until the sender closes. The close is held back like any data."""
    with contextlib.closing(sink), contextlib.suppress(OSError):
        while data := await source.read(CHUNK_BYTES):
            await flows.wait()
            sink.write(data)
            await sink.drain()
        await flows.wait()
