"""A stream to one port of a pod through the API server, as `kubectl port-forward` provides.

Anyone who can use the cluster's API can reach the store this way, so the store needs no published address. TLS ends in
the pod. It requires `get` and, from Kubernetes 1.35 on, `create` on pods/portforward.

wsproto implements the WebSocket. Each message starts with the number of its channel, and the first message of each
channel is the port number (v4.channel.k8s.io).
"""

import wsproto
from wsproto import events
from wsproto.connection import ConnectionState
from wsproto.utilities import ProtocolError as WebSocketError

from raftsafe.kube.errors import ForbiddenError, describe_connection_error, port_forward_timeout
from raftsafe.kube.session import Session
from raftsafe.kube.transport.http import ClosedError, Headers, ProtocolError, Response
from raftsafe.kube.transport.stream import CHUNK_BYTES, NoRouteError
from raftsafe.model.kube import kube_paths

PROTOCOL = "v4.channel.k8s.io"
# The two channels of a forwarded port: one for its bytes, and one for an error message from the kubelet.
DATA = 0
ERROR = 1
MAX_MESSAGE_BYTES = 16 << 20
"""API servers and kubelets send 32 KiB at a time."""
STATUS_MESSAGES = {
    400: "the pod is not scheduled (status 400)",
    404: "the pod is not running (status 404)",
    500: "the pod is still starting, or the API server cannot reach its Kubernetes node (status 500)",
}


class PodPort:
    """A Stream to a pod's port. It raises NoRouteError when it is created, or at the first read if nothing listens."""

    def __init__(self, session: Session, namespace: str, pod: str, port: int, seconds: float) -> None:
        self._session = session
        self._seconds = seconds
        self._unread = b""
        """Data that was received but not read yet."""
        self._started_channels: set[int] = set()
        """The channels whose first message, the port number, has been skipped."""
        self._connected = False
        """Whether the API server was reached. A timeout after that means that the kubelet did not respond."""
        path = f"{session.endpoint.prefix}{kube_paths.PODS.one(namespace, pod, 'portforward')}?ports={port}"
        try:
            status = session.endpoint.exchange(self._upgrade, "GET", path, None, max_wait=0).status
        except ForbiddenError as error:
            raise NoRouteError(describe_connection_error(error)) from None
        except OSError as error:
            kubelet_timed_out = self._connected and isinstance(error, TimeoutError)
            raise (
                port_forward_timeout() if kubelet_timed_out else NoRouteError(describe_connection_error(error))
            ) from None
        # 101 is Switching Protocols: the connection is now a WebSocket.
        if status != 101:
            self.close()
            why = f"the API server returned status {status} for the port-forward to the pod"
            raise NoRouteError(STATUS_MESSAGES.get(status, why), status)

    def recv(self, size: int, /) -> bytes:
        """Return up to `size` bytes of the data channel, or b"" at its end."""
        while not self._unread:
            message = self._message()
            if message is None:
                return b""
            channel = message[0] if message else -1
            if channel not in self._started_channels:
                self._started_channels.add(channel)  # skip a channel's first message, which is the port number
            elif channel == ERROR:
                raise NoRouteError("the pod does not accept the connection")
            else:
                self._unread = message[1:]
        data = self._unread[:size]
        self._unread = self._unread[size:]
        return data

    def sendall(self, data: bytes, /) -> None:
        for begin in range(0, len(data), CHUNK_BYTES):
            self._send(events.BytesMessage(bytes([DATA]) + data[begin : begin + CHUNK_BYTES]))

    def settimeout(self, seconds: float | None, /) -> None:
        self._stream.settimeout(seconds)

    def close(self) -> None:
        self._stream.close()

    def _upgrade(self, _method: str, target: str, headers: Headers, _body: bytes | None) -> Response:
        """Make the WebSocket handshake, for Endpoint.exchange(). Status 101 means success."""
        link = self._session.take(self._session.endpoint.tls(), self._seconds)
        self._stream = link.stream
        self._connected = True
        self._socket = wsproto.WSConnection(wsproto.ConnectionType.CLIENT)
        try:
            self._stream.settimeout(self._seconds)
            extra = [(name.encode(), value.encode("latin-1")) for name, value in headers]
            host = self._session.endpoint.netloc
            self._send(events.Request(host, target, extra_headers=extra, subprotocols=[PROTOCOL]))
            event = self._event()
            if isinstance(event, events.RejectConnection):
                return Response(link, event.status_code, event.headers)
            if not isinstance(event, events.AcceptConnection) or event.subprotocol != PROTOCOL:
                raise ProtocolError(f"the server does not support {PROTOCOL}")
            return Response(link, 101, event.extra_headers)
        except BaseException:
            link.close()
            raise

    def _message(self) -> bytes | None:
        """Return the next message, or None after the server has closed the WebSocket."""
        message = bytearray()
        while self._socket.state is ConnectionState.OPEN:
            event = self._event()
            if isinstance(event, events.CloseConnection):
                break
            if isinstance(event, events.Ping):
                self._send(event.response())
            elif isinstance(event, events.BytesMessage):
                message += event.data
                if len(message) > MAX_MESSAGE_BYTES:
                    raise ProtocolError("a WebSocket message is too long")
                if event.message_finished:
                    return bytes(message)
        return None

    def _event(self) -> events.Event:
        """Return the next WebSocket event, and read from the connection until there is one."""
        try:
            while (event := next(self._socket.events(), None)) is None:
                if not (data := self._stream.recv(CHUNK_BYTES)):
                    raise ClosedError("the connection was closed")
                self._socket.receive_data(data)
        except WebSocketError:  # its message quotes the response
            raise ProtocolError("the response is not a valid WebSocket handshake") from None
        return event

    def _send(self, event: events.Event) -> None:
        try:
            data = self._socket.send(event)
        except WebSocketError:
            raise ClosedError("the port-forward was closed") from None
        self._stream.sendall(data)
