"""Port-forwarding through the API server passes bytes unchanged, and explains its failures."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
import wsproto
from wsproto import events

from raftsafe.kube.endpoint import Endpoint
from raftsafe.kube.forward import PROTOCOL, PodPort
from raftsafe.kube.kubeconfig import KubeconfigUser
from raftsafe.kube.session import Session
from raftsafe.kube.transport.stream import NoRouteError

from ...fakes.apiserver import ApiServer
from ...fakes.cluster import Cluster


@pytest.fixture
def echo() -> Iterator[int]:
    """A server that sends back what it is sent."""
    listener = socket.create_server(("127.0.0.1", 0))

    def serve(connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError):
            while data := connection.recv(65536):
                connection.sendall(data)

    def run() -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()

    threading.Thread(target=run, daemon=True).start()
    yield listener.getsockname()[1]
    listener.shutdown(socket.SHUT_RDWR)
    listener.close()


@pytest.fixture
def api(tmp_path: Path, echo: int) -> Iterator[ApiServer]:
    running = ApiServer(tmp_path, Cluster())
    running.tokens["t"] = "ops/admin"
    running.ports["raftsafe/safe-0", 8500] = echo
    yield running
    running.stop()


@pytest.fixture
def user(api: ApiServer) -> KubeconfigUser:
    return KubeconfigUser(str(api.kubeconfig("k", {"token": "t"})), "")


def dialled(user: KubeconfigUser) -> contextlib.closing[PodPort]:
    return contextlib.closing(user.dial("raftsafe", "safe-0", 8500, 30.0))


def told(port: PodPort, data: bytes) -> bytes:
    """What comes back, as much as was sent, or until the end."""
    port.sendall(data)
    found = b""
    while len(found) < len(data) and (more := port.recv(1000)):
        found += more
    return found


def test_bytes_come_back_as_they_were_on_several_connections(user: KubeconfigUser) -> None:
    with dialled(user) as one, dialled(user) as other:
        for size in (1, 124, 125, 65534, 65535, 200_000):  # each length of a frame, and several frames
            data = (bytes(range(256)) * 1000)[:size]
            assert told(one, data) == data
        assert told(other, b"x") == b"x"


def test_a_connection_that_was_used_before_serves(user: KubeconfigUser) -> None:
    assert user.api.get("/version")
    with dialled(user) as port:
        assert told(port, b"hello") == b"hello"
    assert user.api.get("/version"), "and the next request has one of its own"


def test_why_there_is_no_way(api: ApiServer, user: KubeconfigUser) -> None:
    api.ports.clear()
    with dialled(user) as port, pytest.raises(NoRouteError, match="the pod does not accept the connection"):
        port.recv(1)
    api.cluster.rights = []
    with pytest.raises(NoRouteError, match="status 403") as caught:
        dialled(user)
    assert caught.value.status == 403
    api.stop()
    with pytest.raises(NoRouteError, match="cannot be reached"):
        dialled(user)


def test_pings_fragments_and_the_close_of_the_server(tmp_path: Path) -> None:
    listener, received = socket.create_server(("127.0.0.1", 0)), []

    def serve() -> None:
        with listener, listener.accept()[0] as connection:
            server = wsproto.WSConnection(wsproto.ConnectionType.SERVER)
            server.receive_data(connection.recv(65536))
            next(server.events())
            script = [
                events.AcceptConnection(subprotocol=PROTOCOL),
                *(events.BytesMessage(channel + b"\x34\x21") for channel in (b"\0", b"\1")),
                events.BytesMessage(b"\0he", message_finished=False),
                events.Ping(b"there?"),
                events.BytesMessage(b"llo"),
                events.CloseConnection(1000),
            ]
            connection.sendall(b"".join(map(server.send, script)))
            server.receive_data(connection.recv(65536))
            received.extend(server.events())

    session = Session(Endpoint(f"http://127.0.0.1:{listener.getsockname()[1]}"))
    thread = threading.Thread(target=serve)
    thread.start()
    with contextlib.closing(PodPort(session, "raftsafe", "safe-0", 8500, 30.0)) as port:
        assert [port.recv(100) for _ in range(3)] == [b"hello", b"", b""]
        with pytest.raises(OSError):
            port.sendall(b"late")
    thread.join()
    assert received == [events.Pong(b"there?")]
