"""Version 1 of the protocol is still read and written byte for byte.

The frames are frozen in tests/vectors/wire_v1.json. test_process.py and test_server.py also send them over real
sockets.
"""

import json
from pathlib import Path

import pytest

from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import ProtocolError
from raftsafe.sidecar.wire.protocol import ClientProtocol, ServerProtocol, negotiate

VECTORS = json.loads((Path(__file__).parents[3] / "vectors" / "wire_v1.json").read_text())
CLIENT = {name: bytes.fromhex(text) for name, text in VECTORS["client"].items()}
NODE = {name: bytes.fromhex(text) for name, text in VECTORS["node"].items()}
REPORT = m.Report("db.env: no such field", "HTTP 500", 3, 1, 9000)


def test_the_highest_version_of_both_is_chosen():
    assert negotiate((1,)) == 1 and negotiate((1, 2)) == 2 and negotiate((2, 9)) == 2 and negotiate((9,)) is None


def test_new_node_serves_an_old_client():
    server = ServerProtocol()
    [hello] = server.receive_data(CLIENT["HELLO"])
    assert hello.versions == (1,)
    assert server.send(m.Welcome(1, "safe-0", 2, 60_000, False, "a-cluster")) == NODE["WELCOME"]
    assert server.send(m.Secret("shop/db", 1, 2, {"value": b"one"})) == NODE["SECRET"]
    assert server.send(m.Sync(2, False, True)) == NODE["SYNC"]
    [receipt, _, _, bye] = server.receive_data(b"".join(CLIENT[name] for name in ("RECEIPT", "TOKEN", "PONG", "BYE")))
    assert receipt == m.Receipt(2, {"shop/db": 1}, "", 1_700_000_000_000, None), "unknown, not fine"
    assert bye == m.Bye()


def test_new_client_works_with_an_old_node():
    client = ClientProtocol()
    client.send(m.Hello((1, 2), "t", "p", "i", "a"))
    [welcome] = client.receive_data(NODE["WELCOME"])
    assert welcome.cluster == "" and client.version == 1
    assert client.send(m.Receipt(2, {"shop/db": 1}, "", 1_700_000_000_000, REPORT)) == CLIENT["RECEIPT"]
    later = ("SECRET", "SYNC", "PING", "GONE", "STALE", "DENIED", "REFUSED")
    assert len(client.receive_data(b"".join(NODE[name] for name in later))) == len(later)


def test_goaway_from_an_old_node_is_accepted():
    client = ClientProtocol()
    client.send(m.Hello((1, 2), "t", "p", "i", "a"))
    client.receive_data(NODE["WELCOME"] + NODE["GOAWAY"])
    assert client.closed()


def greeted(version):
    client, server = ClientProtocol(), ServerProtocol()
    server.receive_data(client.send(m.Hello((1, 2), "t", "p", "i", "a")))
    client.receive_data(server.send(m.Welcome(version, "n", 1, 1000, False, "c")))
    return client, server


def test_version_2_carries_the_report():
    client, server = greeted(2)
    assert client.version == server.version == 2
    sent = m.Receipt(1, {}, "", 5, REPORT)
    assert server.receive_data(client.send(sent)) == [sent]


def test_version_2_requires_the_report():
    client, server = greeted(2)
    with pytest.raises(ProtocolError):
        client.send(m.Receipt(1, {}, "", 5, None))
    with pytest.raises(ProtocolError):
        server.receive_data(CLIENT["RECEIPT"])


def test_version_1_ignores_newer_keys():
    _, server = greeted(1)
    [receipt] = server.receive_data(m.pack(m.Receipt(1, {}, "", 5, REPORT)))
    assert receipt.report is None
