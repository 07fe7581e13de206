"""A port for a server that starts later, or for an address at which nothing listens."""

import socket


def reserved_port() -> int:
    """Return a free loopback port that Linux gives to no other test for a minute.

    A connection that the server's side closes first leaves the port in TIME_WAIT. The kernel then skips it when it chooses
    a port, but a server that sets SO_REUSEADDR, as nearly all do, can listen on it.
    """
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()):
        listener.accept()[0].close()
        return listener.getsockname()[1]


def reserved_ports(count: int) -> list[int]:
    return [reserved_port() for _ in range(count)]
