"""The pods of a canary run: real sidecars, applications that detect a bad value, and a reader of all files."""

import collections
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final

from raftsafe.dev.chaos import payload, reader
from raftsafe.dev.chaos.history import Secret
from raftsafe.dev.chaos.pod_files import PodFiles
from raftsafe.dev.harness import DevCluster, Options, Workload

NAMESPACE: Final = "demo"
DB: Final = Secret(f"{NAMESPACE}/db", ("user", "password"), (f"{NAMESPACE}/*",))


class Application(BaseHTTPRequestHandler):
    """Of the pod that the path names."""

    server: Applications

    def do_POST(self) -> None:
        """Reload."""
        pod = self.path[1:]
        data = (self.server.cluster.workloads[pod].mount / "db" / "password").read_bytes()
        self.server.loaded[pod].append(payload.number_of(f"{DB.name}/password", data))
        self._answer(200)

    def do_GET(self) -> None:
        """Health."""
        self._answer(503 if self.server.bad.intersection(self.server.loaded[self.path[1:]][-1:]) else 200)

    def _answer(self, status: int) -> None:
        self.send_response(status)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Applications(ThreadingHTTPServer):
    """`loaded`: pod -> the writes that it was told to load."""

    request_queue_size = 1024

    def __init__(self, cluster: DevCluster, bad: frozenset[int]) -> None:
        super().__init__(("127.0.0.1", 0), Application)
        self.cluster, self.bad = cluster, bad
        self.loaded: dict[str, list[int]] = collections.defaultdict(list)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Cluster(DevCluster):
    """`bad`: the numbers of the writes with which no application is well."""

    def __init__(self, bad: frozenset[int]) -> None:
        super().__init__(Options(workloads=0, port=0, private=True, restart=False))
        self.applications = Applications(self, bad)

    def add_workload(self, name: str, **options: Any) -> Workload:
        """Unless it has `settings`, the pod reloads. All such pods share a service account, and so are one workload."""
        url = f"http://127.0.0.1:{self.applications.server_port}/{name}"
        # Each request is a process, and a hundred of them share the processors.
        settings = {
            "SAFE_NOTIFY": f"http POST {url} spread=5 timeout=30",
            "SAFE_VERIFY": f"http GET {url} within=10 timeout=30 watch=5",
        }
        return super().add_workload(name, **{"serviceaccount": "app", "settings": settings} | options)


class UndoneFiles(PodFiles):
    """The judge of every chaos run, which here lets a pod go from a bad write to the one that it had before. `ever`: all
    writes that it has had."""

    def __init__(self, name: str, bad: frozenset[int]) -> None:
        super().__init__(name, {DB.name: DB.fields})
        self._bad = bad
        self.ever: set[int] = set()
        self.now = 0

    def record_read(self, secret: str, contents: list[bytes | None], took: float, placed: float, at: float) -> None:
        seen = self.seen[secret]
        if self.now in self._bad and contents == [
            payload.content(f"{secret}/{each}", seen[-2][0]) for each in DB.fields
        ]:
            seen.pop()
        super().record_read(secret, contents, took, placed, at)
        self.now = seen[-1][0] if seen else 0
        self.ever.add(self.now)


class Reader(threading.Thread):
    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.pods = [UndoneFiles(name, cluster.applications.bad) for name in cluster.workloads]
        self.mounts = [reader.Mount(pod, str(cluster.workloads[pod.name].mount)) for pod in self.pods]
        self._ended = threading.Event()

    def run(self) -> None:
        while not self._ended.wait(reader.SWEEP_SECONDS):
            for mount in self.mounts:
                mount.read_all()

    def stop(self) -> None:
        self._ended.set()
        self.join()

    def all_have(self, number: int) -> bool:
        return all(pod.now == number for pod in self.pods)

    def had(self, number: int) -> set[str]:
        return {pod.name for pod in self.pods if number in pod.ever}
