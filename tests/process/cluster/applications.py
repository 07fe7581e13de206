"""A cluster whose pods have applications that are notified and checked by HTTP, and a watcher of their files."""

import contextlib
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from raftsafe.dev.harness import DevCluster, Options, Workload

WATCH_SECONDS = 2


class Applications:
    """Of all pods. Each says 500 to a bad password, is not well with a wrong one, and hangs over a doubtful one."""

    def __init__(self) -> None:
        applications = self
        self.mounts: dict[str, Path] = {}

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                while applications.password(self.path[1:]) == b"doubtful":
                    time.sleep(0.05)
                bad = applications.password(self.path[1:]).startswith(b"bad")
                self.send_response(500 if bad else 200)
                self.end_headers()

            def do_GET(self) -> None:
                self.send_response(503 if applications.password(self.path[1:]) == b"wrong" else 200)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def password(self, pod: str) -> bytes:
        with contextlib.suppress(OSError, KeyError):
            return (self.mounts[pod] / "db").read_bytes()
        return b""


class Watcher:
    """Looks at the files of all pods all the time: `seen` is each value that a pod has ever had."""

    def __init__(self, applications: Applications) -> None:
        self.seen: dict[str, set[bytes]] = {pod: set() for pod in applications.mounts}
        self._applications, self._stop = applications, threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        while not self._stop.is_set():
            for pod, seen in self.seen.items():
                seen.add(self._applications.password(pod))
            time.sleep(0.002)

    def end(self) -> None:
        self._stop.set()
        self._thread.join()

    def having(self, value: bytes) -> list[str]:
        return [pod for pod, seen in self.seen.items() if value in seen]


class Cluster(DevCluster):
    """Its pods share a service account, and so are one workload."""

    def __init__(self, options: Options, applications: Applications) -> None:
        super().__init__(options)
        self._applications = applications

    def add_workload(self, name: str) -> Workload:
        url = f"http://127.0.0.1:{self._applications.server.server_port}/{name}"
        settings = {
            "SAFE_NOTIFY": f"http POST {url} retries=0 debounce=0.1 timeout=60",
            "SAFE_VERIFY": f"http GET {url} within=2 delay=0 timeout=60 watch={WATCH_SECONDS}",
        }
        workload = super().add_workload(name, serviceaccount="web", settings=settings)
        self._applications.mounts[name] = workload.mount
        return workload


@pytest.fixture(scope="module")
def applications() -> Iterator[Applications]:
    made = Applications()
    yield made
    made.server.shutdown()
    made.server.server_close()
