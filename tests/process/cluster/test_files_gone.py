"""If their files are deleted, running nodes rewrite them from memory within seconds, so that restarting all nodes loses
no acknowledged write.
"""

from __future__ import annotations

import base64
import itertools
import shutil
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

from statefulset.client.errors import ClientError
from statefulset.dev.harness import DevCluster

from ...fakes.statuses import statuses
from .patience import poll
from .workload import first_finding

pytestmark = pytest.mark.slow

SOON = 20.0
"""Seconds. One or two where the processor is free."""


class Writer:
    """Puts one secret after the other, and remembers those that were acknowledged."""

    def __init__(self, cluster: DevCluster) -> None:
        self.acknowledged: dict[str, bytes] = {}
        self._client, self._stop = cluster.client(20.0), threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        for number in itertools.count():
            if self._stop.wait(0.01):
                return
            name, value = f"demo/written-{number % 50}", b"%d" % number
            body = {"fields": {"value": base64.b64encode(value).decode()}}
            try:
                self._client.change("PUT", f"/v1/secrets/{name}", body=body)
            except ClientError:
                self.acknowledged.pop(name, None)  # nobody knows which of the two it has
            else:
                self.acknowledged[name] = value

    def stop(self) -> dict[str, bytes]:
        self._stop.set()
        self._thread.join()
        return self.acknowledged


def emptied(data: Path) -> None:
    for entry in data.iterdir():
        if entry.is_dir():
            shutil.rmtree(entry)
        else:
            entry.unlink(missing_ok=True)


def moved(data: Path) -> None:
    data.rename(data.with_name(f"{data.name}.moved"))


def without_log(data: Path) -> None:
    max(data.glob("wal-*.seg")).unlink()


def without_snapshot(data: Path) -> None:
    max(data.glob("snapshot-*.rss")).unlink()


def losses(cluster: DevCluster) -> dict[str, int]:
    return {name: status["disk"]["losses"] for name, status in statuses(cluster).items()}


def healthy(cluster: DevCluster) -> bool:
    found = cluster.status()
    return len(found) == 3 and all(status["ready"] and not status["disk"]["trouble"] for status in found.values())


@pytest.fixture
def writer(cluster: DevCluster) -> Iterator[Writer]:
    made = Writer(cluster)
    yield made
    made.stop()


@pytest.mark.parametrize("damages", [(emptied, emptied), (without_snapshot, without_log, moved)], ids=["two", "all"])
def test_deleted_files_are_there_again_before_all_restart(
    cluster: DevCluster, writer: Writer, damages: Sequence[Callable[[Path], None]]
) -> None:
    """The first run leaves a snapshot for the second."""
    assert poll(lambda: len(writer.acknowledged) > 5)
    before, victims = losses(cluster), dict(zip(cluster.names, damages, strict=False))
    began = time.monotonic()
    for name, damage in victims.items():
        damage(cluster.folders.node_data(name))
    assert poll(lambda: all(losses(cluster).get(name, 0) > before[name] for name in victims), seconds=SOON)
    noticed = time.monotonic()
    assert poll(lambda: healthy(cluster), seconds=SOON)
    healed = time.monotonic()
    assert "files were deleted from the volume of safe-0, safe-1" in first_finding(cluster)
    written = len(writer.acknowledged)
    assert poll(lambda: len(writer.acknowledged) >= min(50, written + 5))
    acknowledged = writer.stop()
    cluster.kill_all()
    cluster.restart(*cluster.names)
    cluster.wait_ready(cluster.names)
    client = cluster.client(20.0)
    for name, value in acknowledged.items():
        found = client.read(f"/v1/secrets/{name}/value").data
        assert base64.b64decode(found["fields"]["value"]) == value
    print(f"\nnoticed after {noticed - began:.1f} s, healed after {healed - began:.1f} s")
