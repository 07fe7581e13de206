"""What `safe` and its doctor say about SafeSecrets and pods, with a real admin API behind an in-memory API server."""

import json

from ....fakes.installation import placed
from ..in_cluster import api, moved, safe
from ..leader import Leader

__all__ = ["api", "safe"]  # fixtures


def add_account(api, name):
    placed(api.cluster, {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"namespace": "shop", "name": name}})


def test_explain_names_a_granted_secret_that_no_pod_requests(safe, api):
    add_account(api, "default")
    placed(api.cluster, moved("careful"))
    assert safe("put", "shop/second", "--for", "shop/default", stdin=b"1").error == ""
    assert "no pod of shop/default requests shop/second" in safe("explain", "shop/default").error


def test_a_patch_turns_on_the_canary_of_rotations(safe, server):
    assert safe("put", "shop/db", stdin=b"one").code == 0
    done = safe("patch", "shop/db", "--generate", "--rotate-every", "30d", "--canary")
    assert done.code == 0, done.error
    assert json.loads(safe("get", "shop/db", "--json").text)["version"] == 1
    Leader(server.node, "shop/db").will_plan(is_blocked=True)
    assert safe("rotate", "shop/db").code == 3
    assert json.loads(safe("get", "shop/db", "--json").text)["canary"]["state"] == "running"
