"""Recovers a store of real nodes from one volume, after the other two are lost."""

import shutil
from pathlib import Path

import pytest

from raftsafe.dev.harness import DevCluster

from ...fakes.statuses import statuses
from .patience import poll
from .workload import files, first_finding, put, status

pytestmark = pytest.mark.slow


def lose(cluster: DevCluster, *names: str, to: Path) -> None:
    """The nodes are down, and their disks elsewhere."""
    for name in names:
        cluster.kill(name)
        data = cluster.folders.node_data(name)
        shutil.copytree(data, to / name)
        for entry in data.iterdir():
            entry.unlink()


def key_ages(cluster: DevCluster) -> list[tuple[str, int, int]]:
    rings = cluster.client().read("/v1/keys", patient=True).data["keys"]
    return [(ring["id"], ring["made_ms"], ring["since_ms"]) for ring in rings]


def test_a_majority_that_has_just_gone_is_not_taken_for_one(cluster: DevCluster) -> None:
    leader = cluster.leader()
    others = [name for name in cluster.names if name != leader]
    client = cluster.client(nodes=[leader])
    assert client.read("/v1/recovery").data["quorum"]
    for name in others:
        cluster.kill(name)
    found = client.read("/v1/recovery").data
    cluster.restart(*others)
    cluster.wait_ready(cluster.names)
    assert not found["quorum"], "`safe recover` would say that nothing is lost"


def test_the_store_goes_on_from_the_node_that_is_left(cluster: DevCluster, tmp_path: Path) -> None:
    mount = cluster.workloads["web"].mount
    put(cluster, "kept", b"old")
    put(cluster, "changed", b"in time")
    assert cluster.safe("put", "other/db", "--applier", "other/applier", "--allow-suspicious", stdin=b"waits").code == 0
    put(cluster, "kept", b"old")  # with it a disk learns at once that those before are committed
    cluster.wait_applied()
    assert cluster.safe("recover", "--yes").code == 1, "nothing is lost"
    ages = key_ages(cluster)
    assert all(since_ms for _, _, since_ms in ages)
    cluster.kill("safe-2")
    put(cluster, "changed", b"too late")
    put(cluster, "made", b"too late")
    assert poll(lambda: files(mount) == {"kept": b"old", "changed": b"too late", "made": b"too late"})
    lose(cluster, "safe-0", "safe-1", to=tmp_path)
    cluster.restart("safe-2")
    assert poll(lambda: "safe-2" in cluster.status())
    waiting = cluster.safe("recover", "--yes", "--timeout", "4")
    assert waiting.code == 1 and "safe-0, safe-1 may still hold the store" in waiting.err, waiting
    assert "wait" in first_finding(cluster)
    cluster.restart("safe-0", "safe-1")
    assert poll(lambda: cluster.status().get("safe-2", {}).get("emptied") == ["safe-0", "safe-1"])
    assert "safe recover" in first_finding(cluster)
    shown = cluster.safe("recover", "--dry-run")
    assert shown.code == 0 and "safe-2, with 3 secrets" in shown.out and "safe-0, safe-1 (new disks)" in shown.out
    assert poll(lambda: "of the pods have seen changes that safe-2 lacks" in cluster.safe("recover", "--dry-run").err)
    assert "1 secret has an applier" in shown.err and "recreate pods that read them only at startup" in shown.err
    assert cluster.safe("recover").code == 2, "nobody was asked"
    pid = cluster.node("safe-2").pid
    done = cluster.safe("recover", "--yes")
    assert done.code == 0 and cluster.node("safe-2").pid == pid, done
    cluster.wait_ready(cluster.names)
    assert poll(lambda: all(len(each["voters"]) == 3 for each in statuses(cluster).values()))
    assert poll(lambda: files(mount) == {"kept": b"old", "changed": b"in time"}), files(mount)
    assert key_ages(cluster) == ages
    assert '"cluster.recovered"' in (cluster.folders.logs / "safe-2.log").read_text()
    assert put(cluster, "changed", b"anew") == 2 and poll(lambda: files(mount)["changed"] == b"anew")

    # An old volume turns up: it gets no vote, and pods take nothing of it.
    cluster.kill("safe-1")
    data = cluster.folders.node_data("safe-1")
    shutil.rmtree(data)
    shutil.copytree(tmp_path / "safe-1", data)
    cluster.restart("safe-1")
    assert poll(lambda: "safe-1" in cluster.status())
    assert put(cluster, "changed", b"later") == 3 and poll(lambda: files(mount)["changed"] == b"later")
    assert not statuses(cluster)["safe-1"]["quorum"] and statuses(cluster)["safe-1"]["connected"] == []
    failed = poll(lambda: cluster.safe("status"), accept=lambda result: result.code != 0)
    assert failed.code == 1 and failed.err.count("belongs to another store") == 1, failed
    assert "the volume of safe-1 belongs to another store" in failed.err
    cluster.kill("safe-0")
    cluster.kill("safe-2")
    assert poll(lambda: "safe-1" in status(mount)["trouble"]), status(mount)
    assert files(mount) == {"kept": b"old", "changed": b"later"}, "what the old volume has is no news"
    cluster.restart("safe-0", "safe-2")
    cluster.wait_ready(["safe-0", "safe-2"])
