"""Stands in for the kubelet behind a real API server. It only forwards ports (v4.channel.k8s.io), to local processes."""

import contextlib
import select
import socket
import socketserver
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path

import wsproto
from wsproto import events

from raftsafe.install import installation, manifests

from .control_plane import Store
from .programs import HOST


@contextlib.contextmanager
def tls_server(handler: type[socketserver.BaseRequestHandler], pem: Path) -> Iterator[int]:
    """Serves on loopback, and yields the port."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pem)
    with socketserver.ThreadingTCPServer((HOST, 0), handler) as server:
        server.daemon_threads = True
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def forward(client: ssl.SSLSocket, pod: socket.socket, received: bytes = b"") -> None:
    """Serves one port-forward. `received` is what the caller has already read of the request."""
    link = wsproto.WSConnection(wsproto.ConnectionType.SERVER)
    message = b""
    while True:
        if not received and pod in select.select([client, pod], [], [])[0]:
            if not (data := pod.recv(1 << 16)):
                return
            client.sendall(link.send(events.BytesMessage(b"\0" + data)))
            continue
        if not (data := received or client.recv(1 << 16)):
            return
        received = b""
        link.receive_data(data)
        for event in link.events():
            if isinstance(event, events.Request):
                client.sendall(link.send(events.AcceptConnection(subprotocol=event.subprotocols[0])))
                for channel in (b"\0", b"\1"):  # data and errors; each starts with the port number
                    client.sendall(
                        link.send(events.BytesMessage(channel + installation.ADMIN_PORT.to_bytes(2, "little")))
                    )
            elif isinstance(event, events.BytesMessage):
                message += event.data
                if event.message_finished:
                    pod.sendall(message[1:])
                    message = b""


@contextlib.contextmanager
def as_pod(store: Store) -> Iterator[None]:
    """Registers a store of one node in the API server, so that `safe` finds it with a kubeconfig."""
    (name,), (ports,), plane = store.names, store.ports.nodes, store.plane

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError), socket.create_connection((HOST, ports.admin)) as pod:
                forward(self.request, pod)

    with tls_server(Handler, plane.folder / "server.pem") as port:
        status = {
            "addresses": [{"type": "InternalIP", "address": HOST}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        }
        plane.create("/api/v1/nodes", metadata={"name": "local"}, status=status)
        inside = f"/api/v1/namespaces/{installation.NAMESPACE}"
        plane.create(
            f"{inside}/configmaps",
            metadata={"name": installation.IDENTITY},
            data={"ca.crt": store.folders.ca_file.read_text()},
        )
        (nodes,) = (each for each in manifests.load() if each["kind"] == "StatefulSet")
        template = nodes["spec"]["template"]
        spec = {**template["spec"], "nodeName": "local"}
        spec["volumes"] += [
            {"name": each["metadata"]["name"], "emptyDir": {}} for each in nodes["spec"]["volumeClaimTemplates"]
        ]
        plane.create(f"{inside}/pods", metadata={**template["metadata"], "name": name}, spec=spec)
        yield
