"""Runs in the pods of test_policies.py. A port is written like tcp/80.

`serve PORT...` answers on every port. `reach ADDRESS,... PORT...` prints the addresses and ports that answer, as JSON.
"""

import contextlib
import itertools
import json
import selectors
import socket
import sys

KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
SILENCE_SECONDS = 1.5


def serve(*ports: str) -> None:
    selector, dual = selectors.DefaultSelector(), socket.has_dualstack_ipv6()
    for protocol, number in (each.split("/") for each in ports):
        server = socket.socket(socket.AF_INET6 if dual else socket.AF_INET, KINDS[protocol])
        server.bind(("", int(number)))
        if protocol == "tcp":
            server.listen()
        selector.register(server, selectors.EVENT_READ, server)
    while True:
        for server in (key.data for key, _ in selector.select()):
            with contextlib.suppress(OSError):
                if server.type == socket.SOCK_DGRAM:
                    server.sendto(*server.recvfrom(1))
                else:
                    with server.accept()[0] as connection:
                        connection.send(b"x")


def reach(addresses: str, *ports: str) -> None:
    selector, answered = selectors.DefaultSelector(), []
    for address, port in itertools.product(addresses.split(","), ports):
        protocol, number = port.split("/")
        client = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, KINDS[protocol])
        client.setblocking(False)
        client.connect_ex((address, int(number)))
        if protocol == "udp":
            client.send(b"x")
        selector.register(client, selectors.EVENT_READ, (client, address, port))
    while selector.get_map() and (events := selector.select(SILENCE_SECONDS)):
        for client, address, port in (key.data for key, _ in events):
            selector.unregister(client)
            with contextlib.suppress(OSError), client:
                if client.recv(1):
                    answered.append((address, port))
    print(json.dumps(answered))


if __name__ == "__main__":
    (serve if sys.argv[1] == "serve" else reach)(*sys.argv[2:])
