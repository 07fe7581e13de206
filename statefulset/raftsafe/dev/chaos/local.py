"""Run `safe chaos` locally: kill or partition the nodes of a private development cluster according to the plan.

Writer threads keep updating secrets, and one reader process keeps checking the files of all simulated pods.
"""

import functools
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any, Final

from raftsafe.dev import programs
from raftsafe.dev.chaos import assignments, reader
from raftsafe.dev.chaos.links import LinkedCluster
from raftsafe.dev.chaos.logs import ReaderLog, json_lines, reader_logs
from raftsafe.dev.chaos.plan import Kill, LeaderAim, RunSettings, cuts
from raftsafe.dev.chaos.schedule import scheduled
from raftsafe.dev.chaos.verdict import RunRecord, leader_of
from raftsafe.dev.chaos.writer import WRITE_TIMEOUT_SECONDS, make_writers, versions
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.dev.processes import bound
from raftsafe.model.api import routes

NAMESPACE: Final = "demo"
DOWNTIME_SECONDS: Final = 1.0
"""How long a killed node stays down. A kubelet takes about as long to restart a container."""
RECOVERY_TIMEOUT_SECONDS: Final = 60.0
"""Time for a killed node to become ready again."""
DELIVERY_TIMEOUT_SECONDS: Final = 60.0
"""Time for the last writes to reach all pods."""
PARTITION_SECONDS: Final = 7.0
"""Length of a partition. It is well above MAX_PARTITION_LAG_SECONDS, so that a pod that just waits fails."""
MAX_PARTITION_LAG_SECONDS: Final = 4.0
"""The allowed lag during a partition: 3 s until sidecars leave a node without a leader, and 1 s to reconnect."""


def run(settings: RunSettings, progress: Callable[[str], None]) -> RunRecord:
    """Start a cluster, perform the run and clean up. Raise DevError if the cluster does not start."""
    options = Options(settings.nodes, settings.workloads, port=0, private=True, restart=False)
    cluster = (LinkedCluster if settings.part else DevCluster)(options, progress)
    try:
        cluster.start()
        record = _LocalRun(cluster, settings, progress).run()
    finally:
        left = cluster.stop()
    record.problems += [f"left behind: {place}" for place in left]
    return record


class _LocalRun:
    """One run on a cluster that has already started."""

    def __init__(self, cluster: DevCluster, settings: RunSettings, progress: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._settings = settings
        self._progress = progress
        self._log = cluster.folders.logs / "reader.log"
        """The file that receives the reader's output."""
        assigned = assignments.assign(NAMESPACE, tuple(cluster.workloads))
        client = functools.partial(cluster.client, WRITE_TIMEOUT_SECONDS)
        self._writers = make_writers(assigned, cluster.names, client, settings.seed)
        self._record = RunRecord(settings.seed, time.time(), quorum=settings.minority)
        """What the run observes, from which the verdict is made."""
        if settings.part:
            # The limit on lag applies only if every partition leaves a quorum, which is what `minority` means.
            self._record.event = "parted"
            self._record.promise = MAX_PARTITION_LAG_SECONDS if settings.minority else None
        self._cuts = cuts(settings.seed)
        """The kinds of partition to use in turn: a description, whether sending is blocked, and whether receiving
        is.
        """

    def run(self) -> RunRecord:
        """Write each secret once, start the reader, inject the faults, and collect the results."""
        kills = self._settings.kills()
        self._record.planned = len(kills)
        for writer in self._writers:
            for secret in writer.secrets:
                writer.put(secret)
        reading = self._start_reader()
        try:
            self._record.began = time.time()
            self._write_and_kill(kills)
            self._record.ended = time.time()
            self._collect()
            self._wait_for_readers(reading)
        finally:
            reading.kill()
            reading.wait()
        return self._record

    def _write_and_kill(self, kills: tuple[Kill, ...]) -> None:
        """Inject each planned fault at its time, while the writers run."""
        for writer in self._writers:
            writer.start()
        try:
            aim = LeaderAim()
            for planned in scheduled(kills, self._settings.duration):
                statuses = self._cluster.ask(routes.STATUS).values()
                kill = aim.adapt(planned, leader_of(statuses))
                self._record.note_leader(statuses, kill.pods)
                (self._partition if self._settings.part else self._kill)(kill)
        finally:
            for writer in self._writers:
                writer.stop()

    def _start_reader(self) -> subprocess.Popen[bytes]:
        """Start the process that reads all pods' files. It bypasses the supervisor, which would truncate its log."""
        pods: dict[str, Any] = {}
        for name, workload in self._cluster.workloads.items():
            secrets = {secret.name: secret.fields for secret in assignments.secrets_of_pod(NAMESPACE, name)}
            pods[name] = {"mount": str(workload.mount), "secrets": secrets}
        argv = bound([sys.executable, "-P", "-m", reader.__name__, json.dumps({"pods": pods})])
        with self._log.open("wb") as log:
            return subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, env=programs.clean(os.environ))

    # -- killing -----------------------------------------------------------------------------------------------------

    def _kill(self, kill: Kill) -> None:
        """Stop these nodes together, optionally wipe their data, restart them, and wait until all are ready."""
        stop_signal = signal.SIGKILL if self._settings.force else signal.SIGTERM
        self._progress(f"{stop_signal.name} to {', '.join(kill.pods)}{', and its disk' if self._settings.wipe else ''}")
        self._record.kills.append((time.time(), kill.pods))
        # Mark all exits as expected, and signal all nodes before waiting for any, so that they stop together.
        for name in kill.pods:
            self._cluster.node(name).should_run = False
        for name in kill.pods:
            self._cluster.node(name).signal(stop_signal)
        for name in kill.pods:
            self._cluster.supervisor.end(name, stop_signal)
            if self._settings.wipe:
                shutil.rmtree(self._cluster.folders.node_data(name))
        time.sleep(DOWNTIME_SECONDS)
        self._cluster.restart(*kill.pods)
        self._cluster.wait_ready(self._cluster.names, RECOVERY_TIMEOUT_SECONDS)

    def _partition(self, kill: Kill) -> None:
        """Partition these nodes from the others for a while, and then wait until all are ready."""
        assert isinstance(self._cluster, LinkedCluster)
        how, silent, deaf = next(self._cuts)
        pods = tuple(f"{pod} {how}" for pod in kill.pods)
        self._progress(", ".join(pods))
        self._record.kills.append((time.time(), pods))
        self._cluster.part(kill.pods, silent=silent, deaf=deaf)
        time.sleep(PARTITION_SECONDS)
        self._cluster.mend()
        self._cluster.wait_ready(self._cluster.names, RECOVERY_TIMEOUT_SECONDS)

    # -- results -----------------------------------------------------------------------------------------------------

    def _collect(self) -> None:
        """Add the writers' results, unexpected exits and the store's final versions to the record."""
        record = self._record
        for writer in self._writers:
            record.acks += writer.acks
            record.failed += writer.failed
            record.tried |= writer.numbers
            if writer.problem:
                record.problems.append(f"a writer exited: {writer.problem}")
        record.problems += [
            f"{name} {self._cluster.supervisor[name].how_it_ended()} unexpectedly"
            for name in self._cluster.supervisor.deaths()
        ]
        with self._cluster.client(WRITE_TIMEOUT_SECONDS) as client:
            record.final = dict(versions(client, record.tried))

    def _wait_for_readers(self, reading: subprocess.Popen[bytes]) -> None:
        """Wait until every pod has the last acknowledged writes, or for the timeout. Then stop the reader and record
        its log.
        """
        newest = {ack.secret: ack.number for ack in self._record.acks}
        deadline = time.monotonic() + DELIVERY_TIMEOUT_SECONDS
        while time.monotonic() < deadline and not all(log.has(newest) for log in self._readers().values()):
            time.sleep(0.5)
        if reading.poll() is not None:
            self._record.problems.append(f"the reader exited unexpectedly with code {reading.returncode}")
        reading.terminate()
        reading.wait(RECOVERY_TIMEOUT_SECONDS)
        self._record.readers = self._readers()

    def _readers(self) -> dict[str, ReaderLog]:
        """Parse the reader's output so far into one log for each pod."""
        return reader_logs(json_lines(self._log.read_text("utf-8")))
