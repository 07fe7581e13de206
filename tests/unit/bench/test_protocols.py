"""The load generator's protocols, against the node's own decoder and against an HTTP/2 library."""

import h2.config
import h2.connection
import h2.events
import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.protocol import ServerProtocol

from ...bench.generator.conversation import StreamEnded, Totals
from ...bench.generator.etcd_protocol import EtcdProtocol, field
from ...bench.generator.sidecar_protocol import SidecarProtocol

NAME = "bench/shared"
WELCOME = m.Welcome(version=3, node="safe-0", index=7, heartbeat_ms=1500, stale=False, store="store-1")
SECRET = m.Secret(NAME, 2, 7, {"value": b"x"})
SYNC = m.Sync(7, stale=False, full=True)


def greet(client: SidecarProtocol) -> tuple[ServerProtocol, m.Hello]:
    node = ServerProtocol()
    (hello,) = node.receive_data(client.open())
    return node, hello


@seed(1)
@settings(max_examples=20, database=None)
@given(piece_bytes=st.integers(1, 200))
def test_sidecar_answers_sync_and_ping_however_the_bytes_are_split(piece_bytes):
    totals = Totals()
    client = SidecarProtocol(totals, "pod-1", "token")
    node, _ = greet(client)
    data = b"".join(map(node.send, (WELCOME, SECRET, SYNC, m.Ping(9))))
    pieces = [data[start : start + piece_bytes] for start in range(0, len(data), piece_bytes)]
    receipt, pong = node.receive_data(b"".join(client.receive(piece, 5.0) for piece in pieces))
    assert (receipt.index, receipt.placed, receipt.report) == (7, {NAME: 2}, m.Report(told=7))
    assert pong == m.Pong(9)
    assert (totals.holders, totals.last_received_at) == ({(NAME, 2): 1}, {(NAME, 2): 5.0})


def test_sidecar_reconnects_with_its_committed_state_and_newest_token():
    totals = Totals()
    client = SidecarProtocol(totals, "pod-1", "token")
    node, _ = greet(client)
    uncommitted = m.Secret(NAME, 3, 8, {"value": b"y"})
    client.receive(b"".join(map(node.send, (WELCOME, SECRET, SYNC, uncommitted))), 0.0)
    assert node.receive_data(client.renew("renewed")) == [m.Token("renewed")]
    _, hello = greet(client)
    assert (hello.index, hello.have, hello.store, hello.token) == (7, {NAME: 2}, "store-1", "renewed")
    assert not client.is_synced
    assert totals.holders[NAME, 3] == 0


@pytest.mark.parametrize(
    ("message", "avoid_seconds", "retry_seconds"),
    [(m.Goaway("stopping", 20_000), 20.0, None), (m.Refused("unavailable", "full", retry_ms=500), 0.0, 0.5)],
)
def test_sidecar_ends_its_stream_with_the_times_that_the_node_gives(message, avoid_seconds, retry_seconds):
    client = SidecarProtocol(Totals(), "pod-1", "token")
    with pytest.raises(StreamEnded) as raised:
        client.receive(m.pack(message), 0.0)
    assert (raised.value.avoid_seconds, raised.value.retry_seconds) == (avoid_seconds, retry_seconds)


def accept_watch(watcher: EtcdProtocol) -> tuple[h2.connection.H2Connection, bytes]:
    """Return a server that has received the watcher's request, and the request's body."""
    server = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
    server.initiate_connection()
    (body,) = (event.data for event in server.receive_data(watcher.open()) if isinstance(event, h2.events.DataReceived))
    server.send_headers(1, [(":status", "200")])
    return server, body


def test_etcd_watcher_counts_events_answers_pings_and_resumes_after_the_last_revision():
    totals = Totals()
    watcher = EtcdProtocol(totals, "k")
    server, _ = accept_watch(watcher)
    created, event = field(3, 1), field(11, field(2, field(3, 299) + field(4, 2)))
    for response in (created, event):
        server.send_data(1, len(response).to_bytes(5) + response)
    server.ping(b"12345678")
    answer = b"".join(watcher.receive(bytes([byte]), 1.0) for byte in server.data_to_send())
    assert watcher.is_synced
    assert totals.holders == {("k", 2): 1}
    assert list(map(type, server.receive_data(answer))) == [h2.events.SettingsAcknowledged, h2.events.PingAckReceived]
    # A create_request with the key "k" and start_revision 300.
    assert accept_watch(watcher)[1] == bytes.fromhex("0000000008 0a06 0a016b 18ac02")
