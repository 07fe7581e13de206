"""All volumes are restored from copies, and a new value gets the number of one that a pod already has."""

import json
import shutil
import signal

import pytest

from ...waiting import until
from ..upgrade.cluster import NEW, Cluster
from .patience import PATIENCE

pytestmark = pytest.mark.slow


class Store(Cluster):
    rendered = ""

    def succeeds(self, *arguments, stdin=b""):
        done = self.safe(*arguments, "--timeout", f"{PATIENCE:g}", stdin=stdin)
        assert done.code == 0, done.out + done.err
        return done.out

    def start_again(self):
        self.restart(*self.names)
        self.wait_ready(self.names, PATIENCE)


@pytest.fixture
def store(tmp_path):
    (tmp_path / "store").mkdir()
    with Store(NEW, tmp_path / "store", lambda _: None, nodes=1) as started:
        yield started


def test_the_pod_gets_the_stores_value_under_a_reused_number(store, tmp_path):
    store.succeeds("put", "demo/key", "--for", "demo/web", stdin=b"first")
    store.add_pods(["web"])
    file = store.workloads["web"].mount / "key"
    (node,) = store.names
    volume = store.folders.node_data(node)
    store.kill_all()
    shutil.copytree(volume, tmp_path / "copy")
    store.start_again()
    store.succeeds("put", "demo/key", stdin=b"wrong")
    until(lambda: file.read_bytes() == b"wrong", "the pod has the wrong value", seconds=PATIENCE)

    sidecar = store.supervisor["sidecar-web"]
    sidecar.signal(signal.SIGSTOP)  # so that no node sees it ahead of the store
    store.kill_all()
    shutil.rmtree(volume)
    shutil.copytree(tmp_path / "copy", volume)
    store.start_again()
    store.succeeds("put", "demo/key", stdin=b"right")
    store.succeeds("put", "demo/other", stdin=b"any")
    sidecar.signal(signal.SIGCONT)

    def is_called_current():
        status = json.loads(store.safe("rollout", "status", "demo/key", "--json").out)
        return (status["version"], status["current"]) == (2, 1)

    until(is_called_current, "the pod is called current", seconds=PATIENCE)
    assert file.read_bytes() == b"right"
