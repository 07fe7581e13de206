"""An authenticating proxy in front of an API server, like Rancher's: it accepts tokens that only it knows, and forwards
each request with its own credentials and impersonation headers."""

import base64
import contextlib
import json
import socket
import socketserver
import ssl
import threading
from pathlib import Path

import trustme

from raftsafe.kube.kubeconfig import KubeconfigUser

from .relay import relay

RANCHER = "/k8s/clusters/c-m-test"


class AuthProxy(socketserver.ThreadingTCPServer):
    """A context manager. `upstream`: a user who may impersonate. `users`: token -> user name."""

    daemon_threads = True

    def __init__(self, upstream: KubeconfigUser, users: dict[str, str], prefix: str = "") -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.users, self._upstream, self._prefix = users, upstream, prefix
        self._ca, self._tls = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._ca.issue_cert("127.0.0.1").configure_cert(self._tls)
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()

    def kubeconfig(self, path: Path, token: str) -> str:
        cluster = {
            "server": f"https://127.0.0.1:{self.server_address[1]}{self._prefix}",
            "certificate-authority-data": base64.b64encode(self._ca.cert_pem.bytes()).decode(),
        }
        config = {
            "current-context": "proxied",
            "contexts": [{"name": "proxied", "context": {"cluster": "proxied", "user": "me"}}],
            "clusters": [{"name": "proxied", "cluster": cluster}],
            "users": [{"name": "me", "user": {"token": token}}],
        }
        path.write_text(json.dumps(config))
        return str(path)

    def finish_request(self, request, client_address) -> None:
        """One request for each connection."""
        with contextlib.suppress(OSError), self._tls.wrap_socket(request, server_side=True) as client:
            head = b""
            while not head.endswith(b"\r\n\r\n") and (byte := client.recv(1)):
                head += byte
            first, *lines = head.decode().strip().split("\r\n")
            headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
            user = self.users.get(headers.pop("authorization", "").removeprefix("Bearer "))
            if user is None or f" {self._prefix}/" not in first:
                client.sendall(b"HTTP/1.1 401 Unauthorized\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
                return
            api = self._upstream.endpoint
            headers |= {"host": api.netloc, "impersonate-user": user}
            headers |= {} if "upgrade" in headers else {"connection": "close"}
            headers |= {"authorization": f"Bearer {token}"} if (token := self._upstream.bearer()) else {}
            lines = [first.replace(f" {self._prefix}/", f" {api.prefix}/", 1), *map(": ".join, headers.items()), "", ""]
            raw = socket.create_connection((api.host, api.port), 30)
            with api.tls().wrap_socket(raw, server_hostname=api.server_name) as server:
                server.sendall("\r\n".join(lines).encode())
                relay(client, server)
