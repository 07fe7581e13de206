"""Lists of large objects, from an API server on loopback or from a client. Each keeps only one of them in memory."""

import contextlib
import json
import threading
from collections.abc import Iterator, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlsplit


@contextlib.contextmanager
def serve(sizes: Sequence[int], limits: list[int] | None = None) -> Iterator[str]:
    """Yield the URL of a server whose objects are named by their position, and have these sizes in bytes. The limit of
    each request is added to `limits`.
    """
    padding = memoryview(b"x" * max(sizes))

    class Handler(BaseHTTPRequestHandler):
        wbufsize = 1 << 16

        def do_GET(self) -> None:
            query = dict(parse_qsl(urlsplit(self.path).query))
            start = int(query.get("continue", 0))
            # From its cache, the API server ignores the limit.
            end = len(sizes) if query.get("resourceVersion") == "0" else min(len(sizes), start + int(query["limit"]))
            if limits is not None:
                limits.append(int(query["limit"]))
            self.send_response(200)
            self.end_headers()
            metadata = json.dumps({"resourceVersion": "7", "continue": str(end) if end < len(sizes) else ""})
            self.wfile.write(f'{{"kind": "PartialObjectMetadataList", "metadata": {metadata}, "items": ['.encode())
            for number in range(start, end):
                names = f'"namespace": "shop", "name": "{number:05}", "uid": "{number}"'
                self.wfile.write(f'{"," * (number > start)}{{"metadata": {{{names}, "annotations": {{"a": "'.encode())
                self.wfile.write(padding[: sizes[number]])
                self.wfile.write(b'"}}}')
            self.wfile.write(b"]}")

        def log_message(self, *_: object) -> None:
            pass

    class Server(ThreadingHTTPServer):
        def handle_error(self, *_: object) -> None:
            """A client closes its connection when a page is too large."""

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def deployment(namespace: str, name: str, size: int = 0, **annotations: str) -> dict[str, Any]:
    """Return a ready Deployment with a variable of `size` bytes. The `annotations` are raftsafe's, for its pods."""
    container = {"name": "app", "image": "web:1", "command": ["/serve"], "env": [{"name": "A", "value": "x" * size}]}
    metadata = {"annotations": {f"raftsafe.io/{key}": value for key, value in annotations.items()}}
    return {
        "metadata": {"namespace": namespace, "name": name},
        "spec": {"template": {"metadata": metadata, "spec": {"containers": [container]}}},
        "status": {"replicas": 1, "readyReplicas": 1},
    }


class Deployments:
    """A client of a cluster that has only these injected Deployments."""

    def __init__(self, count: int, size: int) -> None:
        self._count, self._size = count, size

    def get(self, path: str) -> None:
        return None

    def items(self, path: str, **_: str) -> Iterator[dict[str, Any]]:
        for number in range(self._count if path.endswith("/deployments") else 0):
            yield deployment("shop", f"web-{number}", self._size, inject="true")
