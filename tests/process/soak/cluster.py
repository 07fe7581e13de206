"""The store nodes and pods of a soak run: real processes on loopback, with short lifetimes."""

import functools
import os
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

from raftsafe.dev.chaos.reader import read
from raftsafe.dev.harness import DevCluster, Options, Workload
from raftsafe.dev.processes import Program
from raftsafe.dev.tokens import TokenFiles

from ... import waiting

NAMESPACE: Final = "demo"
TOKEN_SECONDS: Final = 60.0
SETTINGS: Final = {"SAFE_RETIRE_AFTER": "1", "SAFE_ERASE_EVERY": "10", "SAFE_SCRUB_EVERY": "10"}
PATIENCE_SECONDS: Final = 120.0
PROBE: Final = Path(__file__).with_name("probe")
BAD: Final = b"bad"


class Failure(Exception):
    """The product did not do what it promises."""


until = functools.partial(waiting.until, seconds=PATIENCE_SECONDS, pause=0.25, error=Failure)


def file_of(pod: Workload, secret: str, field: str = "") -> bytes | None:
    """Return what an application reads for a secret, or None if the pod lacks the file."""
    return read(str(pod.mount / secret.partition("/")[2] / field))


class ShortTokens(TokenFiles):
    """Token files that all expire after TOKEN_SECONDS."""

    def add(self, path: Path, lifetime: float, make: Callable[[float], str]) -> None:
        super().add(path, TOKEN_SECONDS, make)


class HealthCheck(BaseHTTPRequestHandler):
    """The application of the pod that the path names. It reads its secret for every request."""

    server: Applications

    def do_GET(self) -> None:
        pod = self.server.cluster.workloads[self.path[1:]]
        value = file_of(pod, f"{NAMESPACE}/{pod.name}") or b""
        self.send_response(503 if value.startswith(BAD) else 200)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Applications(ThreadingHTTPServer):
    def __init__(self, cluster: DevCluster) -> None:
        super().__init__(("127.0.0.1", 0), HealthCheck)
        self.cluster = cluster
        threading.Thread(target=self.serve_forever, daemon=True).start()


class SoakCluster(DevCluster):
    """Three nodes that are never restarted, so that they age."""

    def __init__(self) -> None:
        super().__init__(Options(workloads=0, port=0, private=True, restart=False, settings=SETTINGS))
        self.tokens = ShortTokens()
        self._applications = Applications(self)

    def counts_file(self, process: str) -> Path:
        """Return the file in which probe/sitecustomize.py reports for a process."""
        return self.folders.logs / f"{process}.counts"

    def start_process(self, name: str, argv: tuple[str, ...], env: dict[str, str]) -> None:
        self.supervisor.start(self._program(name, argv, env, self.folders.logs))

    def add_checked_workload(self, name: str) -> Workload:
        """Add a pod with a health check, which fails while its secret of the same name is bad."""
        url = f"http://127.0.0.1:{self._applications.server_port}/{name}"
        return self.add_workload(name, settings={"SAFE_VERIFY": f"http GET {url} within=5 timeout=30 watch=5"})

    def _program(self, name: str, argv: tuple[str, ...], env: dict[str, str], cwd: Path) -> Program:
        path = os.pathsep.join(filter(None, (str(PROBE), os.environ.get("PYTHONPATH"))))
        env = env | {"PYTHONPATH": path, "SOAK_COUNTS_FILE": str(self.counts_file(name))}
        return super()._program(name, argv, env, cwd)
