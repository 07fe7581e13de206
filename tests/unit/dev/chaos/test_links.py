"""A relay that is blocked in one direction delays that traffic, and still passes the other direction."""

import socket

import pytest

from raftsafe.dev.chaos.links import Links


@pytest.fixture
def nodes():
    """Two echo servers as nodes a and b, and the links between them."""
    servers = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
    links = Links({name: each.getsockname()[1] for name, each in zip("ab", servers, strict=True)})
    yield links, servers[1]
    links.close()
    for each in servers:
        each.close()


def dial(links: Links) -> socket.socket:
    """From a to b."""
    address = dict(pair.split("=") for pair in links.peers_of("a").split(","))["b"]
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), timeout=5)


def test_blocked_direction_is_delayed_and_the_other_is_not(nodes):
    links, b = nodes
    with dial(links) as near, b.accept()[0] as far:
        far.settimeout(0.2)
        links.silence([("a", "b")])
        near.sendall(b"late")
        far.sendall(b"now")
        assert near.recv(10) == b"now"
        with pytest.raises(TimeoutError):
            far.recv(10)
        links.silence([])
        far.settimeout(5)
        assert far.recv(10) == b"late"


@pytest.mark.parametrize("direction", [("a", "b"), ("b", "a")])
def test_connection_waits_while_one_direction_is_blocked(nodes, direction):
    links, b = nodes
    b.settimeout(0.2)
    links.silence([direction])
    with dial(links):
        with pytest.raises(TimeoutError):
            b.accept()
        links.silence([])
        b.settimeout(5)
        b.accept()[0].close()


def test_the_end_of_a_connection_reaches_the_other_side(nodes):
    links, b = nodes
    near = dial(links)
    with b.accept()[0] as far:
        near.close()
        far.settimeout(5)
        assert far.recv(1) == b""


def test_nothing_is_left_running(nodes):
    links, b = nodes
    with dial(links) as near, b.accept()[0]:
        links.silence([("a", "b")])
        near.sendall(b"held")
        links.close()
        assert near.recv(1) == b""
    assert not links._thread.is_alive()
