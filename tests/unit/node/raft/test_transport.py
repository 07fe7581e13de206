"""Which connections the peer port accepts."""

import asyncio
import socket
import ssl
import struct
import subprocess
import sys
from typing import Any

import pytest

from raftsafe.node.base.clock import SystemClock
from raftsafe.node.crypto import certs
from raftsafe.node.raft import codec
from raftsafe.node.raft.interfaces import Refused
from raftsafe.node.raft.transport import PeerTransport
from raftsafe.node.settings import Address

from ....fakes.namespaces import unshare
from ....fakes.reserved_port import reserved_port
from .trio import Trio


async def dial(trio: Trio, to: str, names: list[str], authority: str = "peer") -> tuple[Any, Any]:
    folder = trio.folder / "identity"
    leaf = certs.Authority.load(folder, authority).issue(names)
    context = certs.client_context(certs.Authority.load(folder, "peer").cert_pem, leaf)
    address = trio.peers[to]
    return await asyncio.open_connection(address.host, address.port, ssl=context, server_hostname=to)


def frame(message: Any) -> bytes:
    body = codec.pack(message)
    return struct.pack(">I", len(body)) + body


async def closed_without_a_word(reader: asyncio.StreamReader) -> bool:
    try:
        async with asyncio.timeout(10):
            return await reader.read() == b""
    except ConnectionError, ssl.SSLError:
        return True


def greeting(member: str, **changes: Any) -> bytes:
    return frame({"type": "greeting", "version": 1, "cluster": "test", "member": member, "blank": True, **changes})


@pytest.mark.parametrize(
    "first",
    [
        greeting("safe-2.x"),  # the certificate says safe-1
        greeting("safe-1.x", cluster="another"),
        greeting("safe-1.x", version=9),
        frame({"type": "request_vote", "term": 99, "last_index": 9, "last_term": 9, "transfer": True}),
        frame([1, 2, 3]),
        struct.pack(">I", 1 << 30),
        b"\x00\x00\x00\x01\xc1",
    ],
)
async def test_peer_whose_greeting_does_not_match_its_certificate_is_disconnected(trio: Trio, first: bytes) -> None:
    node = await trio.start("safe-0")
    reader, writer = await dial(trio, "safe-0", ["safe-1"])
    writer.write(first)
    assert await closed_without_a_word(reader)
    writer.close()
    assert node.core.state.connected == set() and node.core.state.term == 0


async def test_status_names_peers_for_as_long_as_their_lookup_fails(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise socket.gaierror

    node = await trio.start("safe-2")
    with monkeypatch.context() as patch:
        patch.setattr(socket, "getaddrinfo", fail)
        await trio.eventually(lambda: node.status().unresolved == ("safe-0", "safe-1"))
    await trio.eventually(lambda: node.status().unresolved == ())


async def test_server_certificate_is_refused_on_the_peer_port(trio: Trio) -> None:
    await trio.start("safe-0")
    with pytest.raises((ssl.SSLError, ConnectionError, EOFError)):
        reader, writer = await dial(trio, "safe-0", ["safe-1"], authority="server")
        writer.write(greeting("safe-1.x"))
        await reader.readexactly(4)


async def test_valid_greeting_is_answered_and_a_malformed_message_is_dropped(trio: Trio) -> None:
    node = await trio.start("safe-0")
    reader, writer = await dial(trio, "safe-0", ["safe-1"])
    writer.write(greeting("safe-1.x"))
    (length,) = struct.unpack(">I", await reader.readexactly(4))
    answer = codec.unpack(await reader.readexactly(length))
    assert answer["member"] == node.core.member
    await trio.eventually(lambda: node.core.state.connected == {"safe-1.x"})
    for message in ({"type": "append_entries"}, {"type": "append_entries", "term": "x"}, {"type": "nonsense"}):
        writer.write(frame(message))
    writer.write(frame({"type": "vote_response", "term": 0, "granted": True, "current": 0}))
    await asyncio.sleep(0.2)
    assert not node.failed.done() and node.core.state.connected == {"safe-1.x"}
    writer.close()
    await trio.eventually(lambda: node.core.state.connected == set())


async def test_removed_pod_is_refused_despite_a_valid_certificate(trio: Trio) -> None:
    await trio.start_all()
    leader = await trio.leader()
    await leader.propose(b"settled", 10.0)
    name = leader.settings.name
    reader, writer = await dial(trio, name, ["safe-7"])
    writer.write(greeting("safe-7.x", config=1))
    assert await closed_without_a_word(reader)
    writer.close()
    assert "safe-7.x" not in leader.core.state.connected
    # One that knows a newer configuration may be the leader of a cluster that has changed since.
    reader, writer = await dial(trio, name, ["safe-7"])
    writer.write(greeting("safe-7.x", config=10**6))
    await trio.eventually(lambda: "safe-7.x" in leader.core.state.connected)
    writer.close()


@pytest.mark.slow
async def test_refused_peer_redials_with_a_growing_backoff(
    trio: Trio, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A handshake each time, for a node that does not want it, and said once: it may go on for days."""
    node = await trio.start("safe-0")
    came: list[str] = []

    def refuse(name: str, _: object) -> Refused:
        came.append(name)
        return Refused(f"removed, {len(came)} times")

    monkeypatch.setattr(node, "decide_peer", refuse)
    await trio.start("safe-1")
    await trio.eventually(lambda: came)
    await asyncio.sleep(3)
    assert len(came) < 25
    await trio.eventually(lambda: len(came) > 1)
    assert [line for line in caplog.messages if "removed" in line] == ["disconnecting peer safe-1: removed, 1 times"]


@pytest.mark.slow
async def test_pod_with_an_unknown_new_address_reconnects_by_dialing(trio: Trio) -> None:
    """DNS caches keep the address of a replaced pod for up to half a minute; those of the others are as they were."""
    await trio.start_all()
    await (await trio.leader()).propose(b"settled", 10.0)
    await trio.stop("safe-0")
    trio.peers = {**trio.peers, "safe-0": Address("127.0.0.1", reserved_port())}  # the others have the old one
    back = await trio.start("safe-0")
    await trio.eventually(lambda: len(back.core.state.connected) == 2)


async def test_two_pods_with_new_addresses_find_each_other_through_a_third(trio: Trio) -> None:
    """Both were replaced within the life of a DNS record, so neither finds the other by its name."""
    true = trio.peers
    old = {name: Address("127.0.0.9", each.port) for name, each in true.items()}
    for name, other in (("safe-0", "safe-1"), ("safe-1", "safe-0"), ("safe-2", "safe-2")):
        trio.peers = {**true, other: old[other]} if name != other else true
        await trio.start(name)
    await trio.eventually(lambda: all(len(node.core.state.connected) == 2 for node in trio.nodes.values()))
    assert trio.nodes["safe-0"].peer_addresses() == ("127.0.0.1", "127.0.0.1")  # what sidecars are told too


async def test_dialing_tries_the_other_ip_family_if_one_drops_packets(monkeypatch: pytest.MonkeyPatch) -> None:
    dialed = []

    class Loop:
        async def create_connection(self, _: Any, host: str, *__: Any, **___: Any) -> Any:
            dialed.append(host)
            await asyncio.Event().wait()

    class Resolver:
        async def call(self, _: Any) -> Any:
            return [(0, 0, 0, "", (host, 1)) for host in ("::1", "127.0.0.1")]

    monkeypatch.setattr("raftsafe.node.raft.transport.DIAL_TIMEOUT_SECONDS", 0.01)
    transport = PeerTransport("b", "test", {"a": Address("a", 1)}, lambda: (None, None), None, SystemClock())  # type: ignore[arg-type, return-value]
    monkeypatch.setattr(transport, "loop", Loop())
    with pytest.raises(TimeoutError):
        await transport._connect("a", Resolver(), "")  # type: ignore[arg-type]
    assert dialed == ["::1", "127.0.0.1"]


async def test_stop_during_a_connection_attempt_ends_the_dialing(monkeypatch: pytest.MonkeyPatch) -> None:
    """If a cancellation that meets the attempt's result were swallowed, the transport would dial for ever."""
    loop = asyncio.get_running_loop()
    made: asyncio.Future[Any] = loop.create_future()
    asked = asyncio.Event()

    class Loop:
        async def create_connection(self, *_: Any, **__: Any) -> Any:
            asked.set()
            return await made

    transport = PeerTransport("b", "test", {"a": Address("127.0.0.1", 1)}, lambda: (None, None), None, SystemClock())  # type: ignore[arg-type, return-value]
    monkeypatch.setattr(transport, "loop", Loop())
    task = asyncio.create_task(transport._dial("a"))
    await asked.wait()
    loop.call_soon(task.cancel)  # runs when what was awaited has its result and its waiter has not run
    made.set_exception(OSError("refused"))
    done, _ = await asyncio.wait({task}, timeout=5)
    task.cancel()
    assert done and task.cancelled()


NAMELESS = """
import asyncio, fcntl, os, socket, ssl, struct, uvloop
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.raft import transport
from raftsafe.node.settings import Address

transport.DIAL_TIMEOUT_SECONDS = 0.01  # an hour of dialling in a second
silent = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
fcntl.ioctl(silent, 0x8914, struct.pack("16sh", b"lo", 1))  # SIOCSIFFLAGS, IFF_UP: netdevice(7)
silent.bind(("127.0.0.1", 53))

async def main():
    loop, api = asyncio.get_running_loop(), socket.create_server(("127.0.0.1", 0))
    contexts = ssl.create_default_context(), ssl.create_default_context()
    peers = transport.PeerTransport("safe-9", "test", {}, lambda: contexts, None, SystemClock())
    peers.set_peers({name: Address(f"{name}.safe-peers", 8300) for name in ("safe-0", "safe-1")})
    await asyncio.sleep(1)
    client = socket.socket()
    client.setblocking(False)
    async with asyncio.timeout(3):
        await loop.sock_connect(client, api.getsockname())  # as aiohttp connects
    print("connected", flush=True)
    os._exit(0)

uvloop.run(main())
"""


@pytest.mark.slow
def test_unanswered_dns_lookups_do_not_delay_other_connections() -> None:
    """The name of a pod that is gone is asked of the world outside, which in a closed network says nothing. The loop's
    resolver, which uvloop asks for numeric addresses as well, was full of such questions, and the API server away. With
    a real resolver, in namespaces of its own."""
    given = "mount -t tmpfs none /mnt; echo nameserver 127.0.0.1 >/mnt/names; mount --bind /mnt/names /etc/resolv.conf"
    program = ["sh", "-euc", f'{given}; exec "$@"', "sh", sys.executable, "-c", NAMELESS]
    command = [*unshare("--mount", "--net"), *program]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout) == (0, "connected\n"), done.stderr[-3000:]
