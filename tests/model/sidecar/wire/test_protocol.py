"""For any order and chunking of messages, both ends agree on what is allowed, and neither crashes."""

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import ProtocolError
from raftsafe.sidecar.wire.protocol import ClientProtocol, ServerProtocol, State


def feed(protocol, stream, data):
    got = []
    while stream:
        size = data.draw(st.integers(1, len(stream)))
        got += protocol.receive_data(stream[:size])
        stream = stream[size:]
    return got


@given(st.data())
def test_a_client_hears_only_what_the_order_allows(strategies, data):
    script = data.draw(st.lists(strategies.from_node, max_size=12))
    client = ClientProtocol()
    client.send(m.Hello((3,), "t", "p", "i", "a"))
    if data.draw(st.booleans()):
        script.insert(0, m.Welcome(3, "n", 0, 1000, False))
    try:
        got = feed(client, b"".join(map(m.pack, script)), data)
    except ProtocolError:
        assert client.closed()
        return
    if got:
        assert isinstance(got[0], m.Welcome | m.Refused)
    indexes = [message.index for message in got if isinstance(message, m.Welcome | m.Sync)]
    assert indexes == sorted(indexes)
    assert sum(isinstance(message, m.Welcome) for message in got) <= 1
    ends = [at for at, message in enumerate(got) if isinstance(message, m.Refused | m.Goaway)]
    assert ends in ([], [len(got) - 1])


@given(st.data())
def test_a_node_hears_only_what_the_order_allows(strategies, data):
    script = data.draw(st.lists(strategies.from_client, max_size=12))
    server = ServerProtocol()
    try:
        got = feed(server, b"".join(map(m.pack, script)), data)
    except ProtocolError:
        assert server.closed()
        return
    assert got == [] or isinstance(got[0], m.Hello)
    assert all(isinstance(message, m.Bye) for message in got[1:]), "nothing but BYE before WELCOME"


@given(st.data())
def test_whatever_one_end_may_send_the_other_accepts(strategies, data):
    """Random scripts on both sides: a send either raises at the sender or is welcome at the receiver. Indexes only
    grow, as those of a log do."""
    client, server = ClientProtocol(), ServerProtocol()
    index = 0
    if data.draw(st.booleans()):
        server.receive_data(client.send(m.Hello((3,), "t", "p", "i", "a")))
        client.receive_data(server.send(m.Welcome(3, "n", 0, 1000, False)))
    for _ in range(data.draw(st.integers(0, 12))):
        by_client = data.draw(st.booleans())
        message = data.draw(strategies.from_client if by_client else strategies.from_node)
        sender, receiver = (client, server) if by_client else (server, client)
        if isinstance(message, m.Welcome | m.Secret | m.Sync):
            index = max(index, message.index)
            message = replace(message, index=index)
        try:
            packed = sender.send(message)
        except ProtocolError:
            continue
        if receiver is client and client.state is State.OPEN and client._offered is None:
            continue  # a node that speaks first may only refuse, which an unasked client reads as well
        got = receiver.receive_data(packed)
        assert got == ([message] if packed else []) or receiver.closed()


@given(st.data())
def test_a_frame_packed_before_passes_when_its_message_does(strategies, data):
    message = data.draw(strategies.from_node.filter(lambda each: not isinstance(each, m.Welcome)))
    ends = ServerProtocol(), ServerProtocol()
    if data.draw(st.booleans()):
        for end in ends:
            end.receive_data(m.pack(m.Hello((3,), "t", "p", "i", "a")))
            end.send(m.Welcome(3, "n", 0, 1000, False))
    sent = []
    for send, given_ in ((ends[0].send, message), (ends[1].send_packed, m.pack(message))):
        try:
            sent.append(send(given_))
        except ProtocolError as error:
            sent.append(str(error))
    assert sent[0] == sent[1] and ends[0].state is ends[1].state
