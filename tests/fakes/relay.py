"""Copies between two connections, for the stand-ins of proxies and networks."""

import select
import socket
import ssl
from collections.abc import Callable


def relay(client: socket.socket, server: socket.socket, edit_response: Callable[[bytes], bytes] = bytes) -> None:
    """Until one side closes. Reads must not block: what arrived may be a session ticket and no data."""
    while True:
        pending = [each for each in (client, server) if isinstance(each, ssl.SSLSocket) and each.pending()]
        for source in pending or select.select([client, server], [], [])[0]:
            source.setblocking(False)
            try:
                data = source.recv(1 << 16)
            except ssl.SSLWantReadError:
                continue
            finally:
                source.setblocking(True)
            if not data:
                return
            if source is client:
                server.sendall(data)
            else:
                client.sendall(edit_response(data))
