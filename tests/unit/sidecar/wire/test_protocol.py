"""The order of messages, for both the client and the server."""

import pytest

from raftsafe.sidecar.wire import frames
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import ProtocolError
from raftsafe.sidecar.wire.protocol import VERSIONS, ClientProtocol, ServerProtocol, State, negotiate

HELLO = m.Hello((3,), "t", "p", "i", "a")
WELCOME = m.Welcome(3, "n", 5, 2000, False, "c")


def greeted():
    client, server = ClientProtocol(), ServerProtocol()
    server.receive_data(client.send(HELLO))
    client.receive_data(server.send(WELCOME))
    return client, server


def test_both_ends_accept_a_complete_conversation():
    client, server = ClientProtocol(), ServerProtocol()
    assert server.receive_data(client.send(HELLO)) == [HELLO]
    assert server.state is State.OPEN
    assert client.receive_data(server.send(WELCOME)) == [WELCOME]
    secret, sync = m.Secret("a/b", 1, 4, {"value": b"x"}), m.Sync(5, False, True)
    data = server.send_packed(m.pack(secret)) + server.send(m.Gone("a/c", "deleted")) + server.send(sync)
    assert client.receive_data(data) == [secret, m.Gone("a/c", "deleted"), sync]
    receipt = m.Receipt(5, {"a/b": 1}, "", 1, m.Report(notified=2))
    assert server.receive_data(client.send(receipt) + client.send(m.Token("u"))) == [
        receipt,
        m.Token("u"),
    ]
    assert client.receive_data(server.send(m.Ping(1)) + server.send(m.Stale(True))) == [
        m.Ping(1),
        m.Stale(True),
    ]
    assert server.receive_data(client.send(m.Pong(1)) + client.send(m.Ping(2))) == [m.Pong(1), m.Ping(2)]
    denied = m.Denied("a/d", "not_granted", "no")
    assert client.receive_data(server.send(denied) + server.send(m.Pong(2))) == [denied, m.Pong(2)]
    assert server.receive_data(client.send(m.Bye())) == [m.Bye()]
    assert client.closed() and server.closed()


def test_the_highest_common_version_is_taken():
    assert negotiate([1, 2]) is None and negotiate([7, 1, 2, 3]) == VERSIONS[-1]
    assert negotiate([]) is None and negotiate([98, 99]) is None


def test_refused_closes_both_ends():
    client, server = ClientProtocol(), ServerProtocol()
    server.receive_data(client.send(HELLO))
    refused = m.Refused("version", "no common version")
    assert client.receive_data(server.send(refused)) == [refused]
    assert client.closed() and server.closed()


def test_goaway_closes_both_ends_and_later_messages_are_dropped():
    client, server = greeted()
    crossing = client.send(m.Receipt(5, {}, "", 1))
    assert client.receive_data(server.send(m.Goaway("stop", 1))) == [m.Goaway("stop", 1)]
    assert server.receive_data(crossing) == []
    assert client.send(m.Bye()) == b""


def test_frames_after_a_goodbye_in_the_same_data_are_dropped():
    client, server = greeted()
    ping = client.send(m.Ping(1))
    assert server.receive_data(client.send(m.Bye()) + ping) == [m.Bye()]


@pytest.mark.parametrize("message", [m.Ping(1), m.Receipt(0, {}, "", 0), m.Token("t"), m.Bye(), m.Pong(1)])
def test_a_client_begins_with_hello(message):
    server = ServerProtocol()
    with pytest.raises(ProtocolError):
        server.receive_data(m.pack(message))
    assert server.closed() and server.receive_data(m.pack(HELLO)) == []


@pytest.mark.parametrize("message", [HELLO, m.Ping(1), m.Receipt(0, {}, "", 0), m.Token("t")])
def test_between_hello_and_welcome_a_client_waits(message):
    server = ServerProtocol()
    server.receive_data(m.pack(HELLO))
    with pytest.raises(ProtocolError):
        server.receive_data(m.pack(message))


def test_between_hello_and_welcome_a_client_may_leave():
    server = ServerProtocol()
    assert server.receive_data(m.pack(HELLO) + m.pack(m.Bye())) == [HELLO, m.Bye()]
    with pytest.raises(ProtocolError):
        server.send(WELCOME)


@pytest.mark.parametrize(
    "message",
    [
        m.Ping(1),
        m.Sync(1, False, True),
        m.Secret("a/b", 1, 1, {"value": b""}),
        m.Goaway("x", 1),
        m.Gone("a/b", "deleted"),
    ],
)
def test_a_node_begins_with_welcome_or_refused(message):
    client = ClientProtocol()
    client.send(HELLO)
    with pytest.raises(ProtocolError):
        client.receive_data(m.pack(message))
    assert client.closed()


def test_unrequested_or_repeated_welcome_is_refused():
    with pytest.raises(ProtocolError):
        ClientProtocol().receive_data(m.pack(WELCOME))
    client, _ = greeted()
    with pytest.raises(ProtocolError):
        client.receive_data(m.pack(WELCOME))


def test_a_version_that_was_not_offered_is_refused_by_both():
    client, server = ClientProtocol(), ServerProtocol()
    server.receive_data(client.send(HELLO))
    other = m.Welcome(4, "n", 5, 2000, False)
    with pytest.raises(ProtocolError):
        server.send(other)
    with pytest.raises(ProtocolError):
        client.receive_data(m.pack(other))


def test_messages_of_the_other_direction_are_unknown():
    client, server = greeted()
    assert client.receive_data(m.pack(HELLO)) == []
    assert server.receive_data(m.pack(WELCOME)) == []


def test_unknown_types_are_ignored_once_greeted_and_refused_before():
    client, server = greeted()
    later = frames.encode(200, {"x": 1})
    assert client.receive_data(later + m.pack(m.Ping(1))) == [m.Ping(1)]
    assert server.receive_data(later) == []
    with pytest.raises(ProtocolError):
        ServerProtocol().receive_data(later)


def test_decreasing_index_is_refused():
    client, _ = greeted()
    with pytest.raises(ProtocolError):
        client.receive_data(m.pack(m.Sync(4, False, False)))


def test_no_secret_is_newer_than_its_sync():
    client, server = greeted()
    data = server.send(m.Secret("a/b", 1, 9, {"value": b""}))
    with pytest.raises(ProtocolError):
        client.receive_data(data + m.pack(m.Sync(8, False, False)))


def test_sending_out_of_order_is_the_senders_error():
    client, server = ClientProtocol(), ServerProtocol()
    for send in (
        lambda: client.send(m.Ping(1)),
        lambda: client.send(m.Receipt(0, {}, "", 0)),
        lambda: server.send(WELCOME),
        lambda: server.send(m.Sync(1, False, False)),
        lambda: server.send(m.Secret("a/b", 1, 1, {"value": b""})),
        lambda: server.send(m.Goaway("x", 1)),
    ):
        with pytest.raises(ProtocolError):
            send()
    client.send(HELLO)
    with pytest.raises(ProtocolError):
        client.send(HELLO)


def test_node_may_refuse_before_hello():
    server = ServerProtocol()
    assert server.send(m.Refused("unavailable", "full", "", 1000))
    with pytest.raises(ProtocolError):
        server.send(m.Refused("unavailable", "full", "", 1000))


def test_closed_end_neither_sends_nor_receives():
    _, server = greeted()
    server.close()
    assert server.receive_data(m.pack(m.Ping(1))) == []
    with pytest.raises(ProtocolError):
        server.send(m.Ping(1))


def test_packed_frame_is_checked_like_its_message():
    _, server = greeted()
    frame = m.pack(m.Sync(5, False, True))
    assert server.send_packed(frame) is frame, "not a copy"
    with pytest.raises(ProtocolError, match="Welcome cannot be sent while greeted"):
        server.send_packed(m.pack(WELCOME))
    server.send_packed(m.pack(m.Goaway("stop", 1)))
    assert server.closed()
    with pytest.raises(ProtocolError, match="Sync cannot be sent while closed"):
        server.send_packed(frame)
    with pytest.raises(ProtocolError, match="Sync cannot be sent while open"):
        ServerProtocol().send_packed(frame)
