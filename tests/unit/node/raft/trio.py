"""Three real nodes in one process: real TLS, real disks, a small state machine."""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from raftsafe.node.base.cluster_clock import ClusterClock
from raftsafe.node.crypto import certs
from raftsafe.node.crypto.envelope import FileKeys
from raftsafe.node.crypto.identity import create_identity
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.raft import codec
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.settings import Address, Settings

from .... import waiting
from ....fakes.reserved_port import reserved_ports
from .loop_clock import LoopClock


class Machine:
    """Appends each command once by its request id; the result is how many there are."""

    level, newest_level, release, erased = 1, 1, "0.1.0", 0

    def __init__(self) -> None:
        self.seen: dict[bytes, bytes] = {}

    def apply(self, index: int, command: bytes) -> bytes:
        return self.seen.setdefault(command, str(len(self.seen) + 1).encode())

    def capture(self) -> Iterable[bytes]:
        return [codec.pack(tuple(self.seen.items()))]

    def load(self, chunks: Iterable[bytes]) -> Any:
        return dict(codec.unpack(b"".join(chunks)))

    def adopt(self, state: Any) -> None:
        self.seen = state


class Trio:
    """Nodes by name; `start` and `kill` work on real sockets and files."""

    def __init__(self, folder: Path, count: int = 3, **settings: Any) -> None:
        self.folder = folder
        self.extra = settings
        self.clock = LoopClock()
        create_identity(folder / "identity", "test")
        self.root = RootKey.load(folder / "identity")
        names = [f"safe-{i}" for i in range(count)]
        self.peers = {n: Address("127.0.0.1", p) for n, p in zip(names, reserved_ports(count), strict=True)}
        self.nodes: dict[str, RaftNode] = {}

    def add_names(self, count: int) -> dict[str, Address]:
        """Allocate addresses for `count` nodes in total. `peers` selects the ones that a node is configured with."""
        names = [f"safe-{i}" for i in range(len(self.peers), count)]
        more = {n: Address("127.0.0.1", p) for n, p in zip(names, reserved_ports(len(names)), strict=True)}
        return {**self.peers, **more}

    async def start(self, name: str) -> RaftNode:
        authority = certs.Authority.load(self.folder / "identity", "peer")
        leaf = authority.issue([name])
        contexts = certs.server_context(leaf, authority.cert_pem), certs.client_context(authority.cert_pem, leaf)
        settings = Settings(
            name=name,
            peers=self.peers,
            data_dir=self.folder / name,
            identity_dir=self.folder / "identity",
            cluster="test",
            peer_listen=self.peers[name],
            **self.extra,
        )
        self.clock.tick()
        clock = ClusterClock(self.clock, alone=lambda: False)
        node = RaftNode(settings, Machine(), FileKeys(self.root, "test"), lambda: contexts, clock)
        await node.start()
        self.nodes[name] = node
        return node

    async def start_all(self) -> None:
        for name in self.peers:
            await self.start(name)

    async def stop(self, name: str) -> None:
        node = self.nodes.pop(name)
        await node.hand_over()
        await node.stop()

    async def leader(self) -> RaftNode:
        return await self.eventually(lambda: next((n for n in self.nodes.values() if n.core.state.leading), None))

    async def eventually(self, condition: Callable[[], Any]) -> Any:
        """Wait for the condition, but raise a node's exception as soon as one fails."""

        def attempt() -> Any:
            if not (found := condition()):
                for node in self.nodes.values():
                    if node.failed.done():
                        node.failed.result()
            return found

        return await waiting.eventually(attempt)
