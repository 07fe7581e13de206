"""A reserved port is in use for the kernel, closed for a client, and free for a server."""

import socket

import pytest

from ...fakes.reserved_port import reserved_port


def test_a_reserved_port_is_kept_for_a_server():
    address = "127.0.0.1", reserved_port()
    with socket.socket() as other, pytest.raises(OSError, match="in use"):
        other.bind(address)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(address)
    with socket.create_server(address):
        socket.create_connection(address).close()
