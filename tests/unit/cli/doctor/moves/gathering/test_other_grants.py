"""A workload that names no secret can get all its secrets from other namespaces."""

import json

import pytest

from raftsafe.install.installation import CONTROL_SELECTOR

from .....node.api.rig import ADMIN
from ....in_cluster import api, safe
from ...documents import workload

__all__ = ["api", "safe"]  # fixtures
pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def shared(safe, api):
    for pod in api.cluster.list("", "pods", "raftsafe", CONTROL_SELECTOR):
        api.cluster.put("", "pods", pod | {"spec": {"containers": [{"name": "control", "image": "safe"}]}})
    assert safe("put", "platform/ca", "--for", "shop/default", stdin=b"x").code == 0


def findings(safe, check, manifest):
    done = safe("doctor", "-n", "shop", "-f", "-", "--json", stdin=manifest.encode())
    assert done.text, done.error
    return [each for each in json.loads(done.text)["checks"] if each["check"] == check]


def test_a_grant_from_another_namespace_counts_until_its_secret_is_deleted(safe):
    (granted,) = findings(safe, "secrets", workload())
    assert granted["level"] == "ok"
    safe("delete", "platform/ca")
    (deleted,) = findings(safe, "secrets", workload())
    assert deleted["level"] == "warn"
    assert "has no secret" in deleted["what"]


def test_such_a_workload_uses_the_store_although_it_keeps_a_kubernetes_secret(safe):
    manifest = workload(pod={"containers": [{"name": "app", "envFrom": [{"secretRef": {"name": "db"}}]}]})
    assert "nothing would use the store" not in str(findings(safe, "references", manifest))
    safe("delete", "platform/ca")
    assert "nothing would use the store" in str(findings(safe, "references", manifest))


def test_a_team_is_told_what_could_not_be_checked(safe, server):
    server.node.authorizer.rights[ADMIN] = {("*", "safesecrets", "shop", "*")}
    (finding,) = findings(safe, "secrets", workload())
    assert finding["level"] == "skipped"
    assert "other namespaces cannot be checked" in finding["what"]


@pytest.mark.parametrize("listable", ["shop", "another"])
def test_grants_that_cannot_be_listed_neither_fail_nor_pass_the_references(safe, server, listable):
    server.node.authorizer.rights[ADMIN] = {("*", "safesecrets", listable, "*")}
    manifest = workload(pod={"containers": [{"name": "app", "envFrom": [{"secretRef": {"name": "db"}}]}]})
    manifest += "\n---\n" + json.dumps({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}})
    (finding,) = findings(safe, "references", manifest)
    assert finding["level"] == "skipped"
    assert "shop/db from Kubernetes, and whether they also use the store cannot be checked" in finding["what"]
