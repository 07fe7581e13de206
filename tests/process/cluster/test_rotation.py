"""Generated secrets on real nodes and sidecars: the manual's page, a dead node, a node without quorum, a lost store."""

import re
import shlex
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsafe.dev.harness import Options

from .patience import poll
from .rotating import Cluster
from .store_steps import lose_everything
from .workload import put, status

pytestmark = pytest.mark.slow

PAGE = Path(__file__).parents[3] / "docs" / "rotation.md"
KEY = ("--generate", "key=bytes:32", "--for", "demo/*")
DECLARED = (
    b"secrets: {demo/git: {fields: {key: {generate: 'bytes:32'}, user: %b}, overlap: 1s, for: ['demo/*']},"
    b" demo/plain: {value: %b, for: ['demo/*']}}"
)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    options = Options(port=0, private=True, restart=False, workloads=2, settings={"SAFE_RETIRE_AFTER": "0"})
    with Cluster(options) as made:
        yield made


def alike(text):
    return " ".join(re.sub(r"\S+T\S+Z|\((just now|[^)]* ago)\)", "*", text).split())


def test_the_page_as_it_is_typed(cluster):
    """The pod web-2 hangs. `safe get` is typed again until the store has got so far."""
    steps = re.findall(r"^\$ safe (.+)\n((?:[^$`].*\n)*)", PAGE.read_text("utf-8"), re.MULTILINE)
    assert len(steps) == 7
    hung = cluster.supervisor[cluster.workloads["web-2"].process]
    for line, shown in steps:
        answers = []

        def typed(line=line, shown=shown, answers=answers):
            done = cluster.safe(*shlex.split(line))
            answers.append(done.out + done.err)
            return all(alike(part) in alike(answers[-1]) for part in shown.split("...\n"))

        if line == "rotate demo/cookie":
            assert poll(lambda: cluster.held("cookie", "web-2"))
            hung.signal(signal.SIGSTOP)
        assert poll(typed) if line.startswith("get") else typed(), answers[-1]
    hung.signal(signal.SIGCONT)
    assert poll(lambda: cluster.held("cookie", "web-2") == cluster.value("cookie"))
    assert sorted(cluster.held("cookie")) == ["key", "key.next", "key.previous"]
    assert len(set(cluster.value("cookie").values())) == 1
    cluster.run("purge", "demo/cookie", "--yes")


def test_the_schedule_goes_on_with_a_dead_leader_and_a_new_data_key(cluster):
    cluster.run("put", "demo/scheduled", *KEY, "--rotate-every", "2s", "--overlap", "1s")
    cluster.run("keys", "rotate", "data")
    cluster.run("keys", "retire", "data", "--timeout", "50")
    assert poll(lambda: cluster.rotation("scheduled").step == "next")
    cluster.kill(leader := cluster.leader())
    seen = set()
    assert poll(lambda: seen.add(cluster.held("scheduled").get("key")) or len(seen - {None}) > 3)
    cluster.run("purge", "demo/scheduled", "--yes")
    cluster.restart(leader)
    cluster.wait_ready(cluster.names)


def test_a_new_pod_does_not_start_from_a_node_without_quorum_unless_it_finds_no_other(cluster):
    cluster.run("put", "demo/parted", *KEY, "--overlap", "1s")
    cluster.wait_applied()
    old, cut = cluster.value("parted"), next(name for name in cluster.names if name != cluster.leader())
    cluster.part([cut], silent=True, deaf=True)
    cluster.run("rotate", "demo/parted", "--now")
    cluster.first = cut
    stranded = cluster.add_workload("stranded")
    log = cluster.folders.logs / f"{stranded.process}.log"
    assert poll(lambda: log.exists() and "is lagging, so it may have secrets" in log.read_text())
    assert not cluster.held("parted", "stranded")
    assert poll(lambda: cluster.held("parted", "stranded") == old)
    cluster.first = ""
    cluster.mend()
    cluster.end_workload("stranded")
    cluster.run("purge", "demo/parted", "--yes")
    cluster.wait_ready(cluster.names)


def test_pods_keep_their_value_until_the_restore_brings_it_back(cluster, tmp_path):
    cluster.run("apply", "-f", "-", stdin=DECLARED % (b"old", b"old"))
    cluster.run("backup", "keygen", str(tmp_path / "recovery.key"))
    cluster.run("backup", "save", str(tmp_path / "backup"))
    saved, mount = cluster.value("git"), cluster.workloads["web"].mount
    assert poll(lambda: cluster.held("git") == saved)
    lose_everything(cluster)
    cluster.run("apply", "-f", "-", stdin=DECLARED % (b"new", b"new"))
    assert poll(lambda: (mount / "plain").read_bytes() == b"new")
    cluster.kill_all()  # so the sidecar reconnects, now to a store that it knows
    cluster.restart(*cluster.names)
    cluster.wait_ready(cluster.names)
    put(cluster, "plain", b"newer")
    assert poll(lambda: (mount / "plain").read_bytes() == b"newer")
    assert cluster.held("git") == saved and cluster.value("git")["key"] != saved["key"]

    cluster.run("backup", "restore", str(tmp_path / "backup"))
    assert cluster.value("git") == saved | {"user": b"new"}
    assert poll(lambda: cluster.held("git") == saved | {"user": b"new"} and status(mount)["former"] == [])
    assert "unchanged" in cluster.run("apply", "-f", "-", stdin=DECLARED % (b"new", b"newer")).splitlines()[1]
    cluster.run("rotate", "demo/git")
    assert poll(lambda: cluster.rotation("git").step == "idle" and cluster.held("git")["key"] != saved["key"])


def test_a_rotation_goes_through_its_canaries(cluster):
    cluster.run("put", "demo/tried", *KEY, "--overlap", "1s", "--canary")
    first = cluster.value("tried")
    assert cluster.safe("rotate", "demo/tried").code == 3, "no pod can test the value"
    cluster.run("rollout", "undo", "demo/tried")
    assert (cluster.rotation("tried").failure, cluster.value("tried")) == ("its canary was undone", first)
    assert "the rotation of demo/tried: failed" in cluster.safe("doctor").out
    cluster.add_checked_workload("checked")
    cluster.run("rotate", "demo/tried")
    assert poll(lambda: cluster.rotation("tried").step == "idle")
    assert not cluster.rotation("tried").failure and first["key"] not in cluster.value("tried").values()
