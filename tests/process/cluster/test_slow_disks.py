"""While the disks of a majority are slower than SAFE_DISK_STALL, the errors, the logs and doctor say so."""

import json

import pytest

from raftsafe.client.errors import ClientError
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.model.api import requests, routes

from ...waiting import until
from .patience import PATIENCE

pytestmark = pytest.mark.slow

HANGING_SYNC = """
import os, time
def hanging(sync):
    def hanging_sync(descriptor):
        while os.path.exists(os.environ["HANG_WHILE"]):
            time.sleep(0.05)
        return sync(descriptor)
    return hanging_sync
os.fdatasync, os.fsync = hanging(os.fdatasync), hanging(os.fsync)
"""


class Store(DevCluster):
    def settings_of(self, name):
        site = self.folders.logs / "site"
        site.mkdir(exist_ok=True)
        (site / "sitecustomize.py").write_text(HANGING_SYNC)
        return {"PYTHONPATH": str(site), "HANG_WHILE": str(self.folders.logs / f"hang-{name}")}


@pytest.mark.parametrize("has_leader", [True, False], ids=["asked-leader", "asked-follower"])
def test_a_node_with_a_healthy_disk_names_the_slow_ones(has_leader):
    with Store(Options(3, 0, port=0, private=True, restart=False)) as store:
        assert store.safe("put", "demo/key", "--timeout", f"{PATIENCE:g}", stdin=b"one").code == 0
        leader = store.leader()
        healthy = next(name for name in store.names if (name == leader) == has_leader)
        slow = [name for name in store.names if name != healthy]
        for name in slow:
            (store.folders.logs / f"hang-{name}").touch()
        messages = []

        def refusal_names_disks():
            with store.client(7, nodes=[healthy]) as client, pytest.raises(ClientError) as refused:
                client.send(routes.PUT_SECRET, "demo/key", requests.Put(fields={"value": b"two"}))
            messages.append(refused.value.message)
            return f"{', '.join(slow)} take longer than SAFE_DISK_STALL" in messages[-1]

        until(refusal_names_disks, lambda: f"the error names the disks: {messages}", seconds=PATIENCE)
        for name in slow:
            assert f"disk of {name} takes longer than SAFE_DISK_STALL" in "\n".join(store.node(name).tail())
        checks = json.loads(store.safe("doctor", "--json").out)["checks"]
        (storage,) = (each for each in checks if each["check"] == "storage")
        assert storage["level"] == "FAIL"
        assert ", ".join(slow) in storage["what"]
        assert "raise SAFE_DISK_STALL" in storage["remedy"]

        for name in slow:
            (store.folders.logs / f"hang-{name}").unlink()
        store.wait_ready(store.names, PATIENCE)
        assert store.safe("put", "demo/key", "--timeout", f"{PATIENCE:g}", stdin=b"three").code == 0
