"""What a user who may not list pods is told about a running pod whose sidecar is not connected."""

import json
import time
from types import SimpleNamespace

import pytest

from raftsafe.client.decoding import amended
from raftsafe.client.rollouts import census
from raftsafe.client.rollouts.census import Pod
from raftsafe.model.api.answers import HIDDEN
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.node.canaries.consumers import ConsumerFinder

from ....fakes import machines
from ...client.answers import NODES, accounted, pod
from ..node_view import NAME, Kubernetes

RECREATED = "its service account was recreated, which revoked its token"


@pytest.fixture
def api(server, safe):
    """One connected pod, and the pod payments/web-1, which no node knows."""
    api = Kubernetes(server.node)
    finder = ConsumerFinder(api, "", SimpleNamespace(now=lambda: 0.0, wall_ms=lambda: int(time.time() * 1000)))
    vars(server.node.services)["find_consumers"] = finder.find
    assert safe("put", NAME, "--for", "payments/api", stdin=b"one").code == 0
    api.add()
    api.absent = machines.workload("web-1", "m1")
    api.absent["metadata"]["creationTimestamp"] = machines.ago(86_400)
    api.absent["status"]["containerStatuses"] = [{"name": "app", "ready": True}]
    api.lists["pods"].append(api.absent)
    create_account(api, age=60)
    return api


def create_account(api, age):
    metadata = {"namespace": "payments", "name": "api", "creationTimestamp": machines.ago(age)}
    api.lists["serviceaccounts"] = [{"metadata": metadata}]


def kill_sidecar(api):
    api.absent["status"]["conditions"][0]["status"] = "False"
    api.absent["status"]["initContainerStatuses"] = [{"name": "raftsafe-sidecar", "ready": False}]


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        (lambda api: None, RECREATED),
        (lambda api: api.lists["serviceaccounts"].clear(), "its service account was deleted"),
        (lambda api: create_account(api, age=7200), "its sidecar reaches no store node"),
        (kill_sidecar, "its sidecar is not running"),
    ],
    ids=["recreated", "deleted", "blocked", "dead sidecar"],
)
def test_pod_is_counted_and_named_with_its_cause(safe, api, change, cause):
    change(api)
    done = safe("rollout", "status", NAME, "--wait", "--timeout", "0.2")
    assert done.code == 3 and "1 of 2 pods have it" in done.text
    assert [line for line in done.text.splitlines() if "payments/web-1 " in line and f"not connected: {cause}" in line]
    older = json.loads(safe("history", NAME, "--pods", "--json").text)["older"]
    assert not older["may_go"] and [each for each in older["unknown"] if "payments/web-1 " in each and cause in each]


@pytest.mark.parametrize(("secrets", "code"), [("", 0), (NAME, 3)])
def test_another_teams_pod_is_waited_for_only_if_it_names_the_secret(safe, api, secrets, code):
    assert safe("grant", NAME, "other/*").code == 0
    api.absent["metadata"]["namespace"] = "other"
    [sidecar] = api.absent["spec"]["initContainers"]
    kept = [each for each in sidecar["env"] if each["name"] != "SAFE_SECRETS"]
    sidecar["env"] = [*kept, {"name": "SAFE_SECRETS", "value": secrets}]
    done = safe("rollout", "status", NAME)
    assert done.code == code
    assert json.loads(safe("history", NAME, "--pods", "--json").text)["older"]["may_go"] == (code == 0)


@pytest.mark.parametrize(("version", "code"), [(0, 3), (1, 0)])
def test_last_report_decides_however_old_it_is(safe, api, server, monkeypatch, version, code):
    monkeypatch.setattr("raftsafe.node.delivery.rollout.RECONNECT_GRACE_MS", 0)
    server.node.sidecars.add("web-1", {NAME: version} if version else {}, connected=False)
    done = safe("rollout", "status", NAME)
    assert done.code == code and f"{1 + version} of 2 pods" in done.text and RECREATED in done.text


@pytest.mark.parametrize("case", ["terminating", "NotReady node", "Job", "init", "Pending"])
def test_other_pods_without_a_connection_are_not_waited_for(safe, api, case):
    if case == "terminating":
        api.absent["metadata"]["deletionTimestamp"] = machines.ago(0)
    elif case == "NotReady node":
        api.absent["status"] |= machines.pod_status(lost=True)
    elif case == "Job":
        api.absent["metadata"]["ownerReferences"] = [{"kind": "Job", "name": "report", "controller": True}]
    elif case == "init":
        del api.absent["spec"]["initContainers"][0]["restartPolicy"]
    else:
        api.absent["status"]["phase"] = "Pending"
    done = safe("rollout", "status", NAME)
    assert done.code == 0 and "1 of 1 pod has it" in done.text


def test_user_is_warned_if_nobody_can_list_the_pods(safe, api):
    api.status = 403
    assert "warning: running pods that are not connected may be missing" in safe("rollout", "status", NAME).error
    older = json.loads(safe("history", NAME, "--pods", "--json").text)["older"]
    assert not older["may_go"] and "whether running pods are missing" in " ".join(older["unknown"])


def test_hidden_pod_that_both_the_user_and_the_store_have_listed_counts_once():
    running = [Pod("bank", f"vault-{number}", "x", "m1", 1, False, False, True) for number in range(2)]
    rollout = accounted(amended(pod(), namespace=HIDDEN), following=running, nodes=NODES, grants=("*/*",))
    listed = tuple(
        Consumer(namespace=HIDDEN, pod=name, kind="Pod", workload=name, if_disconnected="account_recreated")
        for name in ("p", "q")
    )
    found = census.apply_consumers(rollout, Consumers(consumers=listed))
    assert [(each.pod, RECREATED in each.detail) for each in found.counted] == [("p", False), ("q", True)]
