"""etcd is restored from a snapshot. The store's volumes stay as they are."""

import pytest

from ..integrations.programs import blocks
from .cluster import RUNNING, until

IDENTITY = "/api/v1/namespaces/raftsafe/secrets/raftsafe-identity"
SAVE, _, WITHOUT_A_NODE = blocks("recovery.md", "Restoring etcd")


def rotate(cluster, key: str, *, retire: bool) -> str:
    """Returns what the rotation printed."""
    cluster.type(f"safe keys retire {key}", check=False)  # an earlier test may have left an old key
    done = cluster.type(f"safe keys rotate {key} --timeout 100")
    if retire:
        cluster.retype(f"safe keys retire {key}")
    return done.stdout + done.stderr


@pytest.mark.parametrize("keys", [(), ("root", "peer-ca", "server-ca")], ids=["same_keys", "retired_keys"])
def test_etcd_is_restored_under_running_members(cluster, keys):
    cluster.plane.snapshot()
    for key in keys:
        rotate(cluster, key, retire=True)
    cluster.retype("printf later | safe put shop/db --for shop/web")
    cluster.gets(RUNNING, "later")
    identity, before = cluster.get(IDENTITY)["data"], cluster.containers()
    cluster.plane.restore()
    until(lambda: cluster.get(IDENTITY)["data"] == identity, "the Secret has the current keys")
    assert cluster.retype("safe get shop/db --reveal").strip() == "later"
    cluster.works()
    assert before.items() <= cluster.containers().items()
    if keys:
        cluster.kubelet.cut_power()
        cluster.works()


def test_etcd_is_restored_from_before_a_new_root_key_while_no_member_runs(cluster):
    value = cluster.reads(RUNNING)
    cluster.plane.snapshot()
    assert "take a new copy of the Secret" in rotate(cluster, "root", retire=True)
    cluster.type(SAVE)
    with cluster.kubelet.powered_off():
        cluster.plane.restore()
    remedy = cluster.doctor_names_first("pods", "root key")
    assert "recovery.md#if-no-store-node-is-running" in remedy
    cluster.type(WITHOUT_A_NODE)
    cluster.type("rm raftsafe-key-replaced.yaml")
    cluster.gets(RUNNING, value)
    cluster.works()
