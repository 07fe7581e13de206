"""Failover of a real sidecar when its node dies and another node drops all packets."""

import asyncio
import ctypes
import socket
import struct
import time

import pytest

SO_ATTACH_FILTER = 26
NOTHING = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))
"""A classic BPF program of one instruction: keep 0 bytes. The kernel drops each segment before it answers it (socket(7),
https://docs.kernel.org/networking/filter.html)."""


def drop(node):
    """What a cut network does to a node: dials and segments are neither answered nor refused."""
    node.mute = True
    streams = [peer.transport.get_extra_info("socket") for peer in node.peers if not peer.gone]
    for each in (*node._server.sockets, *streams):
        try:
            each.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(NOTHING)))
        except PermissionError:
            pytest.skip("this needs root: the kernel gives an ordinary user no filter for a socket")


async def took(rig, until, ready, *, silent):
    """Seconds from the loss of the node that a sidecar is connected to until it has what the last one left knows."""
    nodes = [await rig.node(f"safe-{n}") for n in range(3)]
    for node in nodes:
        node.heartbeat_ms = 2000
        node.put("shop/db", 1, {"value": b"v1"})
    await rig.start("run")
    await until(lambda: any(node.live() and node.live()[0].receipts() for node in nodes))
    held = next(node for node in nodes if node.live())
    hole, last = [node for node in nodes if node is not held]
    await ready.wait()  # nobody is measured while others start
    await asyncio.sleep(1.2)  # the stream has lived: what follows is not a first dial's back-off
    last.put("shop/db", 2, {"value": b"v2"})
    began = time.monotonic()
    drop(hole)
    if silent:
        drop(held)
    else:
        await held.kill()
    db = rig.mount / "db"
    await until(lambda: db.read_bytes() == b"v2")
    return time.monotonic() - began


@pytest.mark.parametrize(("silent", "limit"), [(False, 1.8), (True, 2.6 + 1.8)], ids=["crash", "cut"])
async def test_unreachable_address_does_not_delay_a_failover(make_rig, wait_until, silent, limit):
    """Without the race a dial to the black hole alone takes the 2 s that TCP is given, and the next one as long again
    if chance has it so. The promises are 1 s for a crash and 3 s for a silent cut; what is asserted leaves room for a
    busy machine and none for a dial that is waited for."""
    # Chance chooses the order: in some of the four the black hole is tried first.
    ready = asyncio.Barrier(4)
    found = await asyncio.gather(*(took(make_rig(), wait_until, ready, silent=silent) for _ in range(4)))
    print(found)
    assert max(found) < limit
