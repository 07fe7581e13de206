"""A running member is updated only on proof that the store can spare it, and a drain is never blocked for good."""

import threading
from typing import Any

import pytest
from aiohttp.test_utils import TestClient, TestServer

from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.control.controller.quorum.disruptions import LAG_MS
from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.control.injector.serving import server
from raftsafe.install import manifests
from raftsafe.install.installation import STATEFULSET, pod_names, webhook_name

from ..members import RUNNING, Members

pytestmark = pytest.mark.slow

UPDATING = ["the StatefulSet is being updated"]
NO_MAJORITY = "the members that would remain are not a connected majority without {}"


@pytest.fixture
def members(api: Any) -> Members:
    return Members(api)


@pytest.mark.parametrize("is_eviction", [False, True])
class TestUpdatesAndEvictions:
    def test_member_of_a_healthy_store_may_stop_without_delay(self, members, is_eviction):
        assert (members.check.obstacles("safe-2", is_eviction), members.now, members.cluster.denied) == ([], 0, [])

    def test_member_that_just_failed_holds_the_others_but_may_stop_itself(self, members, is_eviction):
        members.silent = {"safe-0"}
        assert members.check.obstacles("safe-2", is_eviction) == ["safe-0 is not responding"]
        assert members.check.obstacles("safe-0", is_eviction) == []

    def test_silent_target_needs_proof_too(self, members, is_eviction):
        members.silent = {"safe-0", "safe-2"}
        assert members.check.obstacles("safe-2", is_eviction) == ["safe-0 is not responding"]

    def test_target_that_votes_but_is_not_ready_yet_needs_proof_too(self, members, is_eviction):
        members.silent = {"safe-0"}
        members.put_pod("safe-1", ready="False")
        assert members.check.obstacles("safe-1", is_eviction) == ["safe-0 is not responding"]

    def test_member_whose_pod_is_still_ready_is_judged_by_its_own_report(self, members, is_eviction):
        members.reports["safe-0"] = {"ready": False}
        assert members.check.obstacles("safe-2", is_eviction) == ["safe-0 is not ready"]

    def test_terminating_pod_holds_the_others(self, members, is_eviction):
        members.put_pod("safe-0", finalizers=["example.com/keep"])
        members.delete_pod("safe-0")
        assert members.check.obstacles("safe-2", is_eviction) == ["safe-0 is terminating"]

    def test_pod_that_is_deleted_during_the_check_holds_the_others(self, members, is_eviction):
        members.on_request = lambda: "safe-0" in members.pods() and members.delete_pod("safe-0")
        assert members.check.obstacles("safe-2", is_eviction) == ["safe-0 is missing"]

    def test_member_that_fails_after_its_first_response_holds_the_others(self, members, is_eviction):
        rounds = iter([set(), {"safe-0"}])
        members.on_request = lambda: setattr(members, "silent", next(rounds))
        assert members.check.obstacles("safe-2", is_eviction) == ["safe-0 is not responding"]

    def test_member_that_lags_holds_the_others_until_it_has_caught_up(self, members, is_eviction):
        members.reports["safe-0"] = {"applied": 9}
        assert members.check.obstacles("safe-2", is_eviction) == ["safe-0 is catching up"]
        caught_up_at = members.now + 0.05
        members.on_request = lambda: members.now > caught_up_at and members.reports.clear()
        assert members.check.obstacles("safe-2", is_eviction) == []

    def test_members_that_reach_only_the_target_are_no_majority(self, members, is_eviction):
        members.reports = {name: {"connected": ["safe-2"]} for name in ("safe-0", "safe-1")}
        assert members.check.obstacles("safe-2", is_eviction) == [NO_MAJORITY.format("safe-2")]

    @pytest.mark.parametrize("node", [{"state": {"waiting": {}}}, RUNNING | {"started": False}])
    def test_member_that_does_not_run_may_stop_without_a_quorum(self, members, is_eviction, node):
        members.silent = set(members.voters)
        members.put_pod("safe-2", ready="False", node=node)
        assert members.check.obstacles("safe-2", is_eviction) == []

    def test_member_that_has_a_peer_runs_whatever_its_startup_probe_says(self, members, is_eviction):
        members.silent = {"safe-0", "safe-2"}
        members.put_pod("safe-2", ready="False", node=RUNNING | {"started": False})
        assert members.check.obstacles("safe-2", is_eviction) == ["safe-0 is not responding"]

    @pytest.mark.parametrize("replicas", [1, 0, None], ids=["one-member", "stopped", "uninstalled"])
    def test_store_without_a_quorum_to_protect_needs_no_proof(self, members, is_eviction, replicas):
        members.silent = set(members.voters)
        if replicas is None:
            members.cluster.delete(("apps", "statefulsets", "raftsafe", STATEFULSET))
        else:
            members.scale(replicas)
        assert members.check.obstacles("safe-0", is_eviction) == []


def test_update_waits_if_no_member_responds_and_an_eviction_is_left_to_the_budget(members):
    members.silent = set(members.voters)
    assert members.check.obstacles("safe-2") == ["safe-0 is not responding", "safe-1 is not responding"]
    assert members.check.obstacles("safe-2", is_eviction=True) == []
    members.delete_pod("safe-0")
    assert members.check.obstacles("safe-2", is_eviction=True) == ["safe-0 is missing"]


def test_update_waits_if_the_check_fails_and_an_eviction_is_left_to_the_budget(members):
    def fail() -> None:
        raise ClientError("no CA certificate", code="unavailable", exit_code=UNAVAILABLE)

    members.on_request = fail
    assert members.check.obstacles("safe-2") and not members.check.obstacles("safe-2", is_eviction=True)


def test_update_waits_for_a_pod_that_has_long_been_unready_and_an_eviction_is_left_to_the_budget(members):
    members.silent = {"safe-0"}
    members.put_pod("safe-0", ready="False")
    members.sleep(LAG_MS / 1000)
    assert members.check.obstacles("safe-2") == ["safe-0 is not ready"]
    assert members.check.obstacles("safe-2", is_eviction=True) == []


def test_no_running_member_is_updated_without_a_quorum(members):
    for name in members.voters:
        members.put_pod(name, ready="False")
    assert all(members.check.obstacles(name) for name in members.voters)


def test_store_of_five_keeps_a_spare_but_repairs_two_broken_members(api):
    members = Members(api, 5)
    for name in ("safe-0", "safe-1"):
        members.put_pod(name, ready="False")
        members.reports[name] = {"ready": False}
    assert members.check.obstacles("safe-0") == []
    members.put_pod("safe-1")
    members.reports.pop("safe-1")
    assert members.check.obstacles("safe-4") == ["safe-0 is not ready"]


def test_store_of_two_is_updated_while_the_other_member_is_ready(api):
    members = Members(api, 2)
    assert members.check.obstacles("safe-1") == []
    members.silent = {"safe-0"}
    assert members.check.obstacles("safe-1") == ["safe-0 is not responding"]


@pytest.mark.parametrize("report", [None, {"ready": False}], ids=["silent", "not-ready"])
def test_one_of_two_voters_waits_while_the_third_member_joins(members, report):
    members.voters = ("safe-0", "safe-2")
    members.put_pod("safe-1", ready="False")
    members.silent, members.reports = (set(), {"safe-2": report}) if report else ({"safe-2"}, {})
    assert members.check.obstacles("safe-2") == ["safe-1 is not ready"]
    members.silent, members.reports = set(), {}
    assert members.check.obstacles("safe-1") == []


def test_one_of_two_voters_is_not_scaled_away_before_it_is_removed(api):
    members = Members(api, 2)
    members.scale(1)
    assert members.check.obstacles("safe-1") == [NO_MAJORITY.format("safe-1")]
    members.voters = pod_names(1)
    assert members.check.obstacles("safe-1") == []


def test_scaling_down_waits_until_the_remaining_members_are_a_majority(api):
    members = Members(api, 5)
    members.scale(3)
    assert members.check.obstacles("safe-4") == []
    members.silent = {"safe-0"}
    assert members.check.obstacles("safe-4") == ["safe-0 is not responding"]
    members.voters = pod_names(3)
    assert members.check.obstacles("safe-4") == []


def test_update_waits_until_members_that_were_scaled_away_no_longer_vote(api):
    members = Members(api, 5)
    members.scale(3)
    assert members.check.obstacles("safe-2") == [NO_MAJORITY.format("safe-2")]


@pytest.mark.parametrize("is_observed", [False, True])
def test_only_the_update_passes_if_an_eviction_is_reviewed_at_the_same_time(members, is_observed):
    members.on_request = lambda: members.update(is_observed=is_observed)
    assert members.check.obstacles("safe-0", is_eviction=True) == UPDATING
    assert members.check.obstacles("safe-2") == []


def test_pod_that_is_updated_next_may_be_evicted(members):
    members.update()
    assert members.check.obstacles("safe-2", is_eviction=True) == []


def test_stalled_update_does_not_hold_evictions(members):
    members.update()
    members.sleep(LAG_MS / 1000)
    assert members.check.obstacles("safe-0", is_eviction=True) == []


def hook(name: str, namespace: str = "raftsafe") -> Any:
    (found,) = (each for each in manifests.webhook(webhook_name(namespace))["webhooks"] if each["name"] == name)
    return found


@pytest.mark.parametrize("namespace", ["raftsafe", "other"])
@pytest.mark.parametrize(("name", "policy"), [("updates.raftsafe.io", "Fail"), ("quorum.raftsafe.io", "Ignore")])
def test_webhooks_select_only_their_own_namespace_and_only_updates_fail_closed(namespace, name, policy):
    entry = hook(name, namespace)
    selected = {"key": "kubernetes.io/metadata.name", "operator": "In", "values": [namespace]}
    assert entry["namespaceSelector"] == {"matchExpressions": [selected]}
    assert (entry["failurePolicy"], entry["timeoutSeconds"]) == (policy, server.DISRUPTION_TIMEOUT_SECONDS)


@pytest.fixture
async def review(members):
    """Sends the review of safe-2's update or eviction to the path that the manifests name."""
    injector = InjectorSettings("sidecar", "node:8400")
    app = server.application(injector, "raftsafe", lambda: True, find_obstacles=members.check.obstacles)
    async with TestClient(TestServer(app)) as client:

        async def send(namespace: str = "raftsafe", *, is_eviction: bool = False) -> Any:
            request = {"uid": "1", "namespace": namespace, "name": "safe-2", "subResource": "eviction" * is_eviction}
            path = hook("quorum.raftsafe.io" if is_eviction else "updates.raftsafe.io")["clientConfig"]["service"][
                "path"
            ]
            assert (await client.post(path, json={"request": []})).status == 400
            response = await client.post(path, json={"apiVersion": "admission.k8s.io/v1", "request": request})
            assert response.headers["Connection"] == "close"
            return (await response.json())["response"]

        yield send


@pytest.mark.parametrize("is_eviction", [False, True])
async def test_webhook_denies_with_429_and_the_cause(members, review, is_eviction):
    assert await review(is_eviction=is_eviction) == {"uid": "1", "allowed": True}
    members.silent = {"safe-0"}
    denial = await review(is_eviction=is_eviction)
    assert (denial["allowed"], denial["status"]["code"]) == (False, 429)
    assert "safe-0 is not responding" in denial["status"]["message"]


async def test_webhook_allows_only_the_eviction_of_another_stores_member(review):
    assert not (await review("other"))["allowed"] and (await review("other", is_eviction=True))["allowed"]


async def test_webhook_allows_only_an_eviction_if_the_check_times_out(members, review, monkeypatch):
    monkeypatch.setattr(server, "DISRUPTION_TIMEOUT_SECONDS", 0.05)
    released = threading.Event()

    def hang() -> None:
        released.wait(30)
        raise ClientError("timed out", code="unavailable", exit_code=UNAVAILABLE)

    members.on_request = hang
    try:
        assert not (await review())["allowed"] and (await review(is_eviction=True))["allowed"]
    finally:
        released.set()
