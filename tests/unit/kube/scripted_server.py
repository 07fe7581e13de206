"""An API server that sends scripted responses."""

import socketserver
import threading

import pytest
from kubernetes import client

from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import Endpoint, Login

HANG, DROP = None, b""


def response(status, body=b"{}", *headers):
    lines = [f"HTTP/1.1 {status} -", f"Content-Length: {len(body)}", "Connection: close", *headers, "", ""]
    return "\r\n".join(lines).encode() + body


class Scripted(socketserver.ThreadingTCPServer):
    """Answers each request with the next item of `script`; the last one repeats."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.script, self.methods, self.ended = [], [], threading.Event()
        self.targets = []
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.api = Api(Endpoint(self.url, lambda: Login("Bearer canary-token")))
        self.plain = client.ApiClient(client.Configuration(self.url, proxy=""))


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        method, target, _ = self.rfile.readline().decode().split()
        self.server.methods.append(method)
        self.server.targets.append(target)
        headers = dict(line.decode().lower().split(":", 1) for line in iter(self.rfile.readline, b"\r\n"))
        self.rfile.read(int(headers.get("content-length", 0)))
        script = self.server.script
        answer = script.pop(0) if len(script) > 1 else script[0]
        self.wfile.write(answer or b"")
        if answer is HANG or answer.endswith(b"chunked\r\n\r\n"):
            self.server.ended.wait()


@pytest.fixture
def scripted():
    with Scripted() as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield server
        server.ended.set()
        server.shutdown()


EXPIRED = b'{"type": "ERROR", "object": {"code": 410, "reason": "Expired", "message": "canary"}}\n'
