import pytest

from raftsafe.node.delivery.connection import WRITE_CHUNK_BYTES, Connection
from raftsafe.sidecar.wire import frames
from raftsafe.sidecar.wire import messages as m

from .transport import Transport

HELLO = m.Hello((3,), "t", "p", "i", "a")
BYE = m.Goaway("stop", 1)


def frame(letter: str, size: int = 10) -> bytes:
    """Like a SECRET that was packed before."""
    return m.pack(m.Secret("a/b", 1, 1, {"value": letter.encode() * size}))


class Owner:
    """The part of the server a connection reports to."""

    now = 5.0

    def __init__(self) -> None:
        self.events: list[str] = []

    def __getattr__(self, name: str):
        return lambda connection, *rest: self.events.append(name) or True


@pytest.fixture
def connection():
    return Connection(Owner())


@pytest.fixture
def transport(connection):
    """Greeted, with nothing written yet."""
    transport = Transport(connection)
    connection.connection_made(transport)
    connection.protocol.receive_data(m.pack(HELLO))
    connection.protocol.send(m.Welcome(3, "n", 0, 1000, False))
    return transport


def test_frames_go_out_in_order_and_in_slices(connection, transport):
    queued = [frame("a"), frame("b", 3 * WRITE_CHUNK_BYTES), frame("c")]
    for each in queued:
        connection.queue(each)
    assert transport.written == b""
    connection.flush()
    assert transport.written == b"".join(queued) and max(transport.writes) <= WRITE_CHUNK_BYTES
    assert connection.queued_bytes == 0 and connection._outbox is None


def test_only_the_first_exact_answer_to_a_ping_is_not_parsed(connection, transport):
    pong = m.pack(m.Pong(7))
    connection.ping(m.pack(m.Ping(7)), pong)
    connection._owner.now = 6.0
    connection.data_received(pong)
    assert (connection.last_active_at, connection._owner.events) == (6.0, ["opened"])
    connection.data_received(pong)
    assert connection._owner.events == ["opened", "allowed", "received"]


@pytest.mark.parametrize("lookalike", [m.Pong(7), m.Receipt(1, {}, "", 1)])
def test_bytes_inside_a_frame_are_not_taken_for_a_frame(connection, transport, lookalike):
    connection.ping(m.pack(m.Ping(7)), m.pack(m.Pong(7)))
    inner = m.pack(lookalike)
    outer = frames.encode(m.Ping.TYPE, {"n": 1, "unknown": inner})
    connection.data_received(outer.removesuffix(inner))
    connection.data_received(inner)
    assert connection._owner.events[-1] == "received"


def test_unsent_frames_are_queued_without_copying(connection, transport):
    transport.room = 1
    big = frame("b", 4 * WRITE_CHUNK_BYTES)
    connection.queue(big)
    connection.flush()
    assert len(transport.written) == WRITE_CHUNK_BYTES and connection.queued_bytes == len(big) - WRITE_CHUNK_BYTES
    assert connection._outbox[0].obj is big, "not a copy"
    connection.send(m.Ping(1))
    assert len(transport.written) == WRITE_CHUNK_BYTES
    transport.resume(10**9)
    assert transport.written == big + m.pack(m.Ping(1))
    assert connection._owner.events == ["opened", "drained"]


def test_resuming_with_an_empty_queue_does_not_notify_the_owner(connection, transport):
    transport.room = 1
    connection.send(m.Ping(1))
    transport.resume(10)
    assert connection._owner.events == ["opened"]


def test_goodbye_skips_whole_frames_but_never_half_of_one(connection, transport):
    transport.room = 1
    first = frame("f", WRITE_CHUNK_BYTES + 100)
    for each in (first, frame("s"), frame("t")):
        connection.queue(each)
    connection.flush()
    connection.say_goodbye(BYE, 7.0)
    connection.say_goodbye(m.Refused("invalid", "again"), 8.0)
    connection.send(m.Ping(1))
    connection.queue(frame("l"))
    connection.flush()
    assert connection.closing_since == 7.0 and transport.ended == ""
    transport.resume(10**9)
    assert transport.written == first + m.pack(BYE) and transport.ended == "closed"


def test_goodbye_replaces_a_queue_that_is_entirely_unsent(connection, transport):
    transport.room = 1
    connection.send(m.Ping(1))
    connection.send(m.Ping(2))
    connection.say_goodbye(BYE, 7.0)
    transport.resume(10**9)
    assert transport.written == m.pack(m.Ping(1)) + m.pack(BYE)


def test_hang_up_waits_for_queued_frames_and_abort_does_not(connection, transport):
    transport.room = 1
    connection.queue(frame("x", 2 * WRITE_CHUNK_BYTES))
    connection.flush()
    connection.hang_up()
    assert transport.ended == ""
    transport.resume(10**9)
    assert transport.ended == "closed"
    connection.abort()
    assert transport.ended == "aborted"


def test_lost_connection_ignores_further_calls(connection, transport):
    transport.room = 1
    connection.queue(frame("x", 2 * WRITE_CHUNK_BYTES))
    connection.flush()
    connection.connection_lost(None)
    assert connection.ended and connection.queued_bytes == 0 and connection.peer == ""
    connection.send(m.Ping(1))
    connection.say_goodbye(BYE, 1.0)
    connection.hang_up()
    connection.abort()
    connection.resume_writing()
    assert connection._owner.events == ["opened", "lost"]


def test_protocol_error_is_reported_without_the_received_data(connection, transport):
    assert connection.peer == "10.0.0.7"
    connection.data_received(b"\xff\xff\xff\xffhunter2")
    assert connection._owner.events == ["opened", "allowed", "broken"]


def test_answer_is_dropped_after_bye(connection, transport):
    connection.protocol.receive_data(m.pack(m.Ping(1)) + m.pack(m.Bye()))  # both were heard before the first is handled
    connection.send(m.Pong(1))
    assert transport.written == b"" and connection.ended


def test_frame_out_of_order_aborts_only_its_stream(caplog):
    connection = Connection(Owner())
    transport = Transport(connection)
    connection.connection_made(transport)
    connection.queue(frame("a"))
    connection.flush()
    assert transport.ended == "aborted" and transport.written == b""
    assert "Secret cannot be sent while open" in caplog.text
