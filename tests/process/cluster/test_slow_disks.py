"""While the disks of a majority are slower than SAFE_DISK_STALL, the errors, the logs and doctor say so."""

from __future__ import annotations

import json

import pytest

from node.model import requests, routes
from statefulset.client.errors import ClientError
from statefulset.dev.harness import DevCluster, Options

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
SLOW = ("safe-1", "safe-2")


class Store(DevCluster):
    def settings_of(self, name):
        site = self.folders.logs / "site"
        site.mkdir(exist_ok=True)
        (site / "sitecustomize.py").write_text(HANGING_SYNC)
        return {"PYTHONPATH": str(site), "HANG_WHILE": str(self.folders.logs / "hang")} if name in SLOW else {}


def test_a_node_with_a_healthy_disk_names_the_slow_ones():
    with Store(Options(3, 0, port=0, private=True, restart=False)) as store:
        assert store.safe("put", "demo/key", "--timeout", f"{PATIENCE:g}", stdin=b"one").code == 0
        (store.folders.logs / "hang").touch()

        def refusal_names_disks():
            with store.client(7, nodes=["safe-0"]) as client, pytest.raises(ClientError) as refused:
                client.send(routes.PUT_SECRET, "demo/key", requests.Put(fields={"value": b"two"}))
            return "safe-1, safe-2 take longer than SAFE_DISK_STALL" in refused.value.message

        until(refusal_names_disks, "the error names the disks", seconds=PATIENCE)
        for name in SLOW:
            assert f"disk of {name} takes longer than SAFE_DISK_STALL" in "\n".join(store.node(name).tail())
        checks = json.loads(store.safe("doctor", "--json").out)["checks"]
        (storage,) = (each for each in checks if each["check"] == "storage")
        assert storage["level"] == "FAIL"
        assert "safe-1, safe-2" in storage["what"]
        assert "raise SAFE_DISK_STALL" in storage["remedy"]

        (store.folders.logs / "hang").unlink()
        store.wait_ready(store.names, PATIENCE)
        assert store.safe("put", "demo/key", "--timeout", f"{PATIENCE:g}", stdin=b"three").code == 0
