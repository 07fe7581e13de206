"""Runs the pods of an in-memory API server as real processes."""

import json
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster
from raftsafe.install import installation

from ...fakes.chaos_run import OWN
from ...fakes.cluster import Document
from ...fakes.kubelet import command, process
from ...waiting import until


class Pod:
    """A reader's container and its sidecar."""

    def __init__(self, cluster: DevCluster, name: str, reading: subprocess.Popen[bytes]) -> None:
        self._cluster, self._name, self._reading = cluster, name, reading

    def poll(self) -> int | None:
        return self._reading.poll()

    def terminate(self) -> None:
        self._reading.terminate()
        if self._name in self._cluster.workloads:
            self._cluster.end_workload(self._name)

    def kill(self) -> None:
        self._reading.kill()

    def wait(self, timeout: float | None = None) -> int:
        return self._reading.wait(timeout)


class Machine:
    def __init__(self, cluster: DevCluster, folder: Path) -> None:
        self._cluster, self._folder = cluster, folder
        self._env = programs.clean(os.environ)
        self._starter = ThreadPoolExecutor(1)  # a process of the harness ends with the thread that started it

    def start_node(self, name: str) -> None:
        self._starter.submit(self._cluster.restart, name).result(60)
        client = self._cluster.client(2.0, [name])

        def is_ready() -> bool:
            (found,) = client.ask_each("/v1/status")
            return getattr(found, "data", {}).get("ready")

        until(is_ready, f"{name} is ready", pause=0.1)

    def end_node(self, name: str, force: bool) -> None:
        self._cluster.supervisor.end(name, signal.SIGKILL if force else signal.SIGTERM)

    def start(self, pod: Document, log: Path) -> Any:
        name = pod["metadata"]["name"]
        module, asked = command(pod)
        if module == "raftsafe.dev.chaos.writer":
            token = self._cluster.issuer.token(OWN, name, audience=installation.ADMIN_AUDIENCE, pod=name)
            (self._folder / "writer-token").write_text(token)
            asked |= {"servers": list(self._cluster.servers()), "ca": str(self._cluster.folders.ca_file)}
            asked |= {"token": str(self._folder / "writer-token"), "tell": 0.2}
            return process([sys.executable, "-m", module, json.dumps(asked)], log, self._env)
        # What the webhook puts in front of the container: a sidecar, and a gate until its files are there.
        workload = self._cluster.add_workload(name, namespace=OWN)
        self._cluster._wait_complete(workload)
        asked["pods"][name]["mount"] = str(workload.mount)
        return Pod(self._cluster, name, process([sys.executable, "-m", module, json.dumps(asked)], log, self._env))
