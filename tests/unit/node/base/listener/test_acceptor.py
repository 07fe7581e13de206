import asyncio
import errno
import ssl
import time

import pytest

from raftsafe.node.base.listener import acceptor as module
from raftsafe.node.base.listener.acceptor import (
    MAX_HANDSHAKES,
    MIN_HANDSHAKES,
    Acceptor,
    TimedHandshake,
    handshake_limit,
)

NEVER = 3600.0


class Echo(asyncio.Protocol):
    def connection_made(self, transport):
        transport.write(b"hello")
        transport.close()


@pytest.fixture
def start(contexts, monkeypatch):
    """Starts acceptors whose timeouts do not pass, however slow the host is, unless a test shortens them."""
    monkeypatch.setattr(module, "HANDSHAKE_TIMEOUT_SECONDS", NEVER)
    monkeypatch.setattr(module, "SHUTDOWN_TIMEOUT_SECONDS", NEVER)
    monkeypatch.setattr("raftsafe.node.base.listener.waiting_room.FIRST_BYTE_TIMEOUT_SECONDS", NEVER)
    acceptors = []

    def start(full=lambda shaking: False):
        acceptor = Acceptor(Echo, contexts[0], full)
        acceptor.start("127.0.0.1", 0)
        acceptors.append(acceptor)
        return acceptor

    yield start
    for acceptor in acceptors:
        acceptor.close()


async def greeting(port, context):
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", port, ssl=context, server_hostname="127.0.0.1", ssl_handshake_timeout=NEVER
    )
    data = await reader.read()
    writer.close()
    return data


async def test_concurrent_connections_are_all_served(start, contexts, eventually):
    acceptor = start()
    answers = await asyncio.gather(*(greeting(acceptor.port, contexts[1]) for _ in range(100)))
    assert answers == [b"hello"] * 100
    await eventually(lambda: acceptor.pending_handshakes == 0 and acceptor._fresh == 0)


async def test_stalled_handshakes_release_their_slots(start, contexts, eventually):
    """Those in the middle of a handshake age, those who have said nothing have no place in the first place."""
    acceptor = start()
    idle = [await asyncio.open_connection("127.0.0.1", acceptor.port) for _ in range(3 * MAX_HANDSHAKES)]
    await eventually(lambda: acceptor.pending_handshakes == len(idle))
    assert acceptor._fresh == 0
    for _, writer in idle[:MAX_HANDSHAKES]:
        writer.write(b"\x16")
    await eventually(lambda: len(acceptor._tasks) == MAX_HANDSHAKES)
    assert await greeting(acceptor.port, contexts[1]) == b"hello"
    for _, writer in idle:
        writer.close()
    await eventually(lambda: acceptor.pending_handshakes == 0)
    assert acceptor.failed == len(idle) and acceptor._fresh == 0 and not acceptor._handshakes_by_address


async def test_silent_connections_do_not_delay_others(start, contexts, monkeypatch, eventually):
    """A crowd that says nothing, and another after it, cost a real one not one turn of those that are aged away."""
    monkeypatch.setattr(module, "FRESH_SECONDS", NEVER)
    acceptor = start()
    silent = [await asyncio.open_connection("127.0.0.1", acceptor.port) for _ in range(4 * MAX_HANDSHAKES)]
    assert await greeting(acceptor.port, contexts[1]) == b"hello"
    for _, writer in silent:
        writer.close()
    await eventually(lambda: acceptor.pending_handshakes == 0)


async def test_silent_connections_time_out(start, contexts, monkeypatch):
    monkeypatch.setattr("raftsafe.node.base.listener.waiting_room.FIRST_BYTE_TIMEOUT_SECONDS", 0.05)
    monkeypatch.setattr("raftsafe.node.base.listener.waiting_room.MAX_SILENT_PER_ADDRESS", 2)
    monkeypatch.setattr(module, "SWEEP_INTERVAL_SECONDS", 0.05)
    acceptor = start()
    silent = [await asyncio.open_connection("127.0.0.1", acceptor.port) for _ in range(5)]
    for reader, writer in silent:
        assert await reader.read() == b""
        writer.close()
    assert acceptor.pending_handshakes == 0 and acceptor.failed == 5


async def test_client_that_left_while_waiting_gets_no_handshake(start, contexts, monkeypatch, eventually):
    acceptor = start()
    begun = []
    monkeypatch.setattr(acceptor, "_fresh", MAX_HANDSHAKES)  # nobody's turn comes for a while
    original = acceptor._handshake
    monkeypatch.setattr(acceptor, "_handshake", lambda peer: (begun.append(peer), original(peer))[1])
    _, writer = await asyncio.open_connection("127.0.0.1", acceptor.port)
    writer.write(b"\x16\x03\x01")
    await eventually(lambda: acceptor._waiting_room.count == 1)
    writer.close()
    await writer.wait_closed()
    monkeypatch.setattr(acceptor, "_fresh", 0)
    assert await greeting(acceptor.port, contexts[1]) == b"hello"
    assert len(begun) == 1 and acceptor.failed == 1


@pytest.mark.slow
async def test_concurrent_handshakes_are_limited(start, contexts):
    """Never more than MAX_HANDSHAKES at once, the rest waits; and the loop serves others in between."""
    acceptor = start()
    crowd = [asyncio.create_task(greeting(acceptor.port, contexts[1])) for _ in range(8 * MAX_HANDSHAKES)]
    most, turns = 0, 0
    while not all(task.done() for task in crowd):
        await asyncio.sleep(0)
        most, turns = max(most, acceptor._fresh), turns + 1
    assert [task.result() for task in crowd] == [b"hello"] * len(crowd)
    assert MIN_HANDSHAKES <= most <= MAX_HANDSHAKES, "a crowd fills the places and nothing more"
    assert turns > len(crowd) / MAX_HANDSHAKES


@pytest.mark.extended
async def test_expensive_handshakes_lower_the_limit(start, contexts, monkeypatch):
    """The client chooses the curve, and with it what a handshake costs this loop."""
    handshake = ssl.SSLObject.do_handshake

    def dear(self):
        until = time.thread_time() + 0.004
        while time.thread_time() < until:
            pass
        handshake(self)

    monkeypatch.setattr(TimedHandshake, "cost", 0.0001)
    acceptor = start()
    assert handshake_limit() == MAX_HANDSHAKES
    monkeypatch.setattr(ssl.SSLObject, "do_handshake", dear)
    answers = await asyncio.gather(*(greeting(acceptor.port, contexts[1]) for _ in range(40)))
    assert answers == [b"hello"] * 40
    assert MIN_HANDSHAKES <= handshake_limit() <= 5


def test_time_without_the_cpu_does_not_count_as_handshake_cost(contexts, monkeypatch):
    monkeypatch.setattr(TimedHandshake, "cost", 0.0001)
    monkeypatch.setattr(ssl.SSLObject, "do_handshake", lambda self: time.sleep(0.1))
    monkeypatch.setattr(contexts[0], "sslobject_class", TimedHandshake)
    contexts[0].wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=True).do_handshake()
    assert TimedHandshake.cost < 0.1


async def test_full_listener_closes_without_a_handshake(start, contexts):
    acceptor = start(full=lambda shaking: True)
    with pytest.raises(OSError):
        await greeting(acceptor.port, contexts[1])
    assert acceptor.dropped == 1 and acceptor.pending_handshakes == 0


async def test_accepting_resumes_after_running_out_of_descriptors(start, contexts, monkeypatch):
    monkeypatch.setattr(module, "ACCEPT_RETRY_SECONDS", 0.05)
    acceptor = start()
    real, failures = acceptor._sockets[0], iter([errno.EMFILE, errno.ENFILE])

    class Exhausted:
        def accept(self):
            code = next(failures, None)
            if code is not None:
                raise OSError(code, "too many open files")
            return real.accept()

        def __getattr__(self, name):
            return getattr(real, name)

    acceptor._pause()
    acceptor._sockets = [Exhausted()]
    acceptor._resume()
    assert await greeting(acceptor.port, contexts[1]) == b"hello"
    assert next(failures, None) is None


async def test_closing_refuses_new_ones_and_ends_handshakes(start, eventually, monkeypatch):
    steps, step = [], TimedHandshake.do_handshake
    monkeypatch.setattr(TimedHandshake, "do_handshake", lambda self: (steps.append(self), step(self))[1])
    acceptor = start()
    port = acceptor.port
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    other, shaking = await asyncio.open_connection("127.0.0.1", port)
    shaking.write(b"\x16")
    await eventually(lambda: (acceptor.pending_handshakes, len(acceptor._tasks)) == (2, 1))
    await eventually(lambda: len(steps) == 2)  # the byte was read; otherwise, closing would reset the connection
    acceptor.close()
    acceptor.close()
    assert await reader.read() == b"" and await other.read() == b""
    await eventually(lambda: acceptor.pending_handshakes == 0)
    with pytest.raises(OSError):
        await asyncio.open_connection("127.0.0.1", port)
    writer.close()
    shaking.close()


async def test_an_address_that_is_taken_is_an_error(start, contexts):
    acceptor = start()
    with pytest.raises(OSError):
        Acceptor(Echo, contexts[0], lambda shaking: False).start("127.0.0.1", acceptor.port)
