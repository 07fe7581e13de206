"""`safe rollout status` does not take the absence of pods for proof, unless none should have the secret."""

import json

import pytest

from ..node_view import NAME, kubernetes

__all__ = ["kubernetes"]  # fixtures

pytestmark = pytest.mark.extended


@pytest.fixture
def cluster(kubernetes):
    return kubernetes


def status(safe):
    return safe("rollout", "status", NAME, "--wait", "--timeout", "0.1")


def add_refused(cluster, namespace="payments"):
    cluster.node.sidecars.add("web-0", {}, namespace=namespace, serviceaccount="web", want=frozenset({NAME}))


def test_only_pod_is_refused(safe, cluster):
    add_refused(cluster)
    done = status(safe)
    assert done.code == 1 and f"safe grant {NAME} payments/web" in done.error
    assert json.loads(safe("rollout", "status", NAME, "--json").text)["complete"] is False


def test_refused_pod_of_another_team_fails_nothing(safe, cluster):
    add_refused(cluster, "other")
    assert status(safe).code == 0


def test_refused_pod_beside_a_running_one_is_only_shown(safe, cluster):
    cluster.add("api")
    add_refused(cluster)
    done = status(safe)
    assert done.code == 0 and "not granted (not waited for)" in done.text


def test_only_pod_is_stuck_in_init_until_it_gets_the_secret(safe, cluster):
    cluster.add(ready=False)
    cluster.lists["pods"][0]["status"]["phase"] = "Pending"
    receipt = cluster.node.sidecars.all.pop()
    done = status(safe)
    assert done.code == 3 and "waiting for the start of payments/web-0" in done.text
    cluster.node.sidecars.all.append(receipt)
    assert status(safe).code == 0
    cluster.node.sidecars.all.clear()
    cluster.add()
    assert status(safe).code == 0


@pytest.mark.parametrize(("replicas", "code"), [(2, 3), (0, 0)])
def test_workload_lacks_its_pods(safe, cluster, replicas, code):
    cluster.add_workload("deployments", "web", replicas=replicas)
    done = status(safe)
    assert done.code == code and ("Deployment payments/web, which has no pod" in done.text) == bool(code)


@pytest.mark.parametrize("has_pod", [True, False])
def test_listing_fails(safe, cluster, has_pod):
    if has_pod:
        cluster.add()
    cluster.status = 500
    done = status(safe)
    assert done.code == 3 and "may be missing" in done.error


def test_secret_that_is_granted_to_nobody(safe, cluster):
    assert safe("revoke", NAME, "*/api").code == 0
    add_refused(cluster)
    cluster.status = 500
    done = status(safe)
    assert done.code == 0 and "it is granted to nobody" in done.text
