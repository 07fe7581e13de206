"""Measures how much memory an idle sidecar costs a node. Run it manually.

    python -m tests.unit.node.delivery.measure_idle 3000

Connects that many TLS clients, from a process of its own, to a real server under uvloop with one granted secret each,
waits until all have their set and have sent a receipt, and prints the growth of the server's resident memory.
"""

import argparse
import asyncio
import gc
import os
import resource
import socket
import ssl
import time

import msgpack
import trustme
import uvloop

from raftsafe.model.attributes import NONE
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.delivery.connection import Limits
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.server import DeliveryServer
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.protocol import ClientProtocol

from ....waiting import eventually

TOKEN = "t" * 1200


class Record:
    name, version, index, deleted, attributes, trying = "shop/db", 1, 1, False, NONE, None
    grants, fields = ("*/*",), (("value", 200),)
    generation, write_id, sealed = 1, b"", msgpack.packb({"value": b"v" * 200})


class Source:
    index = 1

    def get(self, name):
        return Record if name == "shop/db" else None

    def list(self, namespace=None, prefix="", after="", limit=100):
        return [] if after else [Record]

    def drain_changes(self):
        return []

    def open_value(self, name, generation, write_id, sealed):
        return msgpack.unpackb(sealed)


class Identity:
    def __init__(self, number):
        self.namespace, self.serviceaccount = f"ns{number % 500}", "web"
        self.pod, self.expires = f"web-{number}", time.time() + 3600
        self.pod_uid, self.machine = f"{number:036}", f"worker-{number % 100}"


class Client(asyncio.Protocol):
    __slots__ = ("number", "protocol", "transport")

    def __init__(self, number):
        self.number, self.protocol = number, ClientProtocol()

    def connection_made(self, transport):
        self.transport = transport
        transport.write(self.protocol.send(m.Hello((3,), f"{self.number} {TOKEN}", "p", "i", "measure")))

    def data_received(self, data):
        for message in self.protocol.receive_data(data):
            if isinstance(message, m.Ping):
                self.transport.write(self.protocol.send(m.Pong(message.n)))
            elif isinstance(message, m.Sync):
                self.transport.write(self.protocol.send(m.Receipt(1, {"shop/db": 1}, "", 1)))


async def clients(port: int, count: int, authority: trustme.CA) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.configure_trust(context)
    loop, gate = asyncio.get_running_loop(), asyncio.Semaphore(64)
    kept = []

    async def one(number: int) -> None:
        async with gate:
            kept.append(
                await loop.create_connection(
                    lambda: Client(number), "127.0.0.1", port, ssl=context, server_hostname="127.0.0.1"
                )
            )

    await asyncio.gather(*(one(number) for number in range(count)))
    await asyncio.Event().wait()


def resident_kib() -> int:
    with open("/proc/self/status") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("VmRSS"))


async def measure(count: int, port: int, context: ssl.SSLContext) -> None:
    source = Source()

    async def verify(token: str) -> Identity:
        return Identity(int(token.split(maxsplit=1)[0]))

    async def wait_applied(index: int, timeout: float) -> bool:
        return True

    server = DeliveryServer(
        context=context,
        host="127.0.0.1",
        port=port,
        hub=Hub(source, source, "safe-0"),
        verify=verify,
        applied_index=lambda: 1,
        wait_applied=wait_applied,
        clock=SystemClock(),
        node="safe-0",
        stale=lambda: False,
        limits=Limits(),
    )

    async def all_have_confirmed() -> bool:
        return sum(bool(receipt.placed) for receipt in await server.receipts()) >= count

    gc.collect()
    before, began, cpu = resident_kib(), time.monotonic(), time.process_time()
    await server.start()
    await eventually(all_have_confirmed, "every sidecar has sent a receipt", seconds=600, pause=0.5)
    took, work = time.monotonic() - began, time.process_time() - cpu
    await asyncio.sleep(5)
    cpu = time.process_time()
    await asyncio.sleep(10)
    idle = (time.process_time() - cpu) / 10
    gc.collect()
    print(f"{count} idle sidecars: {(resident_kib() - before) / count:.1f} KiB each")
    print(f"joined in {took:.1f} s, {work / count * 1000:.2f} ms of CPU each; heartbeats take {idle:.1%} of a CPU")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures what an idle sidecar costs a node.")
    parser.add_argument("sidecars", type=int, nargs="?", default=1000)
    count = parser.parse_args().sidecars
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    authority = trustme.CA(key_type=trustme.KeyType.ECDSA)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1", key_type=trustme.KeyType.ECDSA).configure_cert(context)
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    child = os.fork()
    if not child:
        time.sleep(1)
        uvloop.run(clients(port, count, authority))
        os._exit(0)
    try:
        uvloop.run(measure(count, port, context))
    finally:
        os.kill(child, 9)


if __name__ == "__main__":
    main()
