"""If their files are deleted, running nodes rewrite them from memory within seconds, so that restarting all nodes loses
no acknowledged write.
"""

import base64
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

from raftsafe.dev.harness import DevCluster

from ...fakes.statuses import statuses
from .patience import poll
from .workload import first_finding
from .writer import Writer

pytestmark = pytest.mark.slow

SOON = 20.0
"""Seconds. One or two where the processor is free."""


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
    with Writer(cluster, *(f"demo/written-{number}" for number in range(50)), pause=0.01) as made:
        yield made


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
    writer.stop()
    cluster.kill_all()
    cluster.restart(*cluster.names)
    cluster.wait_ready(cluster.names)
    client = cluster.client(20.0)
    for name, value in writer.acknowledged.items():
        found = client.read(f"/v1/secrets/{name}/value").data
        assert base64.b64decode(found["fields"]["value"]) == value
    print(f"\nnoticed after {noticed - began:.1f} s, healed after {healed - began:.1f} s")
