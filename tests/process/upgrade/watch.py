"""A process that reads every pod's files every 20 ms, and its observations."""

import json
import subprocess
import sys
from collections.abc import Mapping
from typing import Any, Final

from raftsafe.dev.chaos import reader
from raftsafe.dev.chaos.logs import ReaderLog, json_lines, reader_logs
from raftsafe.dev.processes import bound

from ...waiting import poll
from . import load
from .cluster import Cluster

SETTLE: Final = 300.0
"""Seconds until every pod must show the last writes."""


class Watch:
    """Use as a context manager."""

    def __init__(self, cluster: Cluster) -> None:
        self._log = cluster.folders.logs / "reader.log"
        self._pods: dict[str, Any] = {}
        for name, workload in cluster.workloads.items():
            secrets = {secret.name: secret.fields for secret in load.rotated(name)}
            self._pods[name] = {"mount": str(workload.mount), "secrets": secrets}

    def __enter__(self) -> Watch:
        argv = bound([sys.executable, "-m", reader.__name__, json.dumps({"pods": self._pods})])
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log)
        return self

    def __exit__(self, *_: object) -> None:
        self._process.terminate()
        self._process.wait()

    def found(self) -> dict[str, ReaderLog]:
        return reader_logs(json_lines(self._log.read_text("utf-8")))

    def settle(self, newest: Mapping[str, int]) -> list[str]:
        """Until every pod shows these writes, or newer ones; says which does not."""

        def problems() -> list[str]:
            if self._process.poll() is not None:
                return [f"the reader exited unexpectedly with code {self._process.returncode}"]
            found = self.found()
            late = [pod for pod in self._pods if pod not in found or not found[pod].has(newest)]
            return [f"{pod} has not got the last writes within {SETTLE:g} s" for pod in late]

        # Only `Popen.poll` sets `returncode`, so the wait ends on the turn that reports the exit.
        return poll(
            problems, accept=lambda left: not left or self._process.returncode is not None, seconds=SETTLE, pause=0.5
        )
