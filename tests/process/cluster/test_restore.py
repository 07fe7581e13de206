"""Restores a completely lost store from a backup. A real sidecar follows immediately, and keeps nothing that the
restored store lacks.
"""

import base64
import threading
from pathlib import Path
from typing import Any

import pytest

from raftsafe.dev.harness import DevCluster

from ...waiting import until
from .patience import poll
from .store_steps import lose_everything
from .workload import files, put, status

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def saved(cluster: DevCluster, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A backup of three secrets, after which one was changed, one deleted and one made."""
    folder = tmp_path_factory.mktemp("away")
    assert cluster.safe("backup", "keygen", str(folder / "recovery.key")).code == 0
    for _ in range(5):
        put(cluster, "changed", b"as in the backup")
    put(cluster, "same", b"the same")
    put(cluster, "deleted", b"deleted since")
    assert cluster.safe("backup", "save", str(folder / "backup")).code == 0
    for _ in range(5):
        put(cluster, "changed", b"after the backup")
    put(cluster, "made", b"made since")
    cluster.client(20.0).change("DELETE", "/v1/secrets/demo/deleted")
    return folder


WHOLE = {"changed": b"as in the backup", "same": b"the same", "deleted": b"deleted since"}


@pytest.mark.parametrize("early", [False, True])
def test_pods_follow_a_restored_store_at_once(cluster: DevCluster, saved: Path, early: bool) -> None:
    """`early`: the new store has a secret before it is restored, as a SafeSecret brings it, and pods have taken over."""
    mount = cluster.workloads["web"].mount
    if not early:
        since = {"changed": b"after the backup", "same": b"the same", "made": b"made since"}
        assert poll(lambda: files(mount) == since), files(mount)
    else:
        put(cluster, "made", b"made since")
        assert poll(lambda: files(mount) == {**WHOLE, "made": b"made since"})
    before = status(mount)["store"]
    lose_everything(cluster)
    if early:
        put(cluster, "same", b"the same")
        assert poll(lambda: status(mount)["store"] not in ("", before) and "demo/made" in status(mount)["former"])
    assert files(mount)["made"] == b"made since", "nobody has taken it away yet"
    assert poll(lambda: "from a former store: demo/" in cluster.safe("sidecars").out)
    said = cluster.safe("doctor", "--json").out
    assert "secrets of a former store" in said and "keygen" not in said, said
    planned = cluster.safe("backup", "restore", str(saved / "backup"), "--dry-run")
    assert planned.code == 0 and "demo/changed" in planned.out and cluster.safe("get", "demo/changed").code == 1
    assert "copy any newer values from the pods first" in planned.err
    done = cluster.safe("backup", "restore", str(saved / "backup"))
    assert done.code == 0 and f"{3 if early else 4} secrets are restored" in done.out, done
    assert poll(lambda: files(mount) == WHOLE), files(mount)
    assert poll(lambda: status(mount)["former"] == [] and status(mount)["connected"])
    assert poll(lambda: cluster.safe("rollout", "status", "demo/changed").code == 0)
    assert poll(lambda: "former store" not in cluster.safe("doctor", "--json").out)
    assert "keygen" not in cluster.safe("doctor").out, "the recovery key is back"
    assert "0 secrets are restored" in cluster.safe("backup", "restore", str(saved / "backup")).out
    assert "from the pods" not in cluster.safe("backup", "restore", str(saved / "backup"), "--dry-run").err
    assert put(cluster, "changed", b"goes on") == 2 and poll(lambda: files(mount)["changed"] == b"goes on")
    put(cluster, "changed", b"as in the backup")


def test_a_node_that_dies_in_the_middle_of_a_restore_loses_nothing(cluster: DevCluster, saved: Path) -> None:
    value = base64.b64encode(b"one of many").decode()
    for batch in range(10):
        many = [{"name": f"many/n{batch}-{number}", "fields": {"value": value}} for number in range(200)]
        cluster.client(20.0).change("POST", "/v1/apply", body={"secrets": many})
    assert cluster.safe("backup", "save", str(saved / "many")).code == 0
    lose_everything(cluster)
    done: list[Any] = []
    restoring = threading.Thread(target=lambda: done.append(cluster.safe("backup", "restore", str(saved / "many"))))
    restoring.start()
    client = cluster.client(20.0)
    until(
        lambda: (
            not restoring.is_alive() or len(client.read("/v1/secrets", {"namespace": "many"}).data["secrets"]) >= 50
        ),
        "the restore has begun",
        seconds=120,
        pause=0.01,
    )
    in_the_middle = restoring.is_alive()
    cluster.kill("safe-0")  # the one that is asked first
    restoring.join()
    cluster.restart("safe-0")
    assert in_the_middle and done[0].code == 0, done
    assert "0 secrets are restored" in cluster.safe("backup", "restore", str(saved / "many")).out, "all were there"


def test_a_running_store_is_taken_back_and_pods_follow(cluster: DevCluster, saved: Path) -> None:
    mount, backup = cluster.workloads["web"].mount, str(saved / "backup")
    for name, value in WHOLE.items():
        put(cluster, name, value)
    put(cluster, "changed", b"by mistake")
    put(cluster, "made", b"made since")
    assert poll(lambda: files(mount) == {**WHOLE, "changed": b"by mistake", "made": b"made since"}), files(mount)
    unasked = cluster.safe("backup", "restore", backup, "--replace")
    assert unasked.code == 2 and "--yes" in unasked.err and "1 secret would be replaced\n" in unasked.out, unasked
    one = cluster.safe("backup", "restore", backup, "--replace", "--yes", "--secret", "demo/changed")
    assert one.code == 0 and "1 secret is replaced" in one.out, one
    assert poll(lambda: files(mount) == {**WHOLE, "made": b"made since"}), files(mount)
    done = cluster.safe("backup", "restore", backup, "--replace", "--yes", "--namespace", "demo")
    assert done.code == 0 and "1 secret is deleted" in done.out and poll(lambda: files(mount) == WHOLE), done
