"""Restarts for running pods that are not connected: with the real client, a real admin API and the real rights."""

import dataclasses
import time
from typing import Any

import pytest

from raftsafe.control.controller.restarting.cut_off import RECONNECT_SECONDS, SCAN_SECONDS

from .....fakes import machines
from .....fakes.installation import placed
from .plain_restarts import ASKS, Workload, clock, restarts, server

__all__ = ["clock", "restarts", "server"]  # fixtures

pytestmark = pytest.mark.slow

LONG = RECONNECT_SECONDS + 3 * SCAN_SECONDS


class Shop(Workload):
    """The Deployment or StatefulSet web, whose service account is a day old."""

    def __init__(self, api: Any, server: Any, restarts: Any, clock: Any, kind: str = "Deployment") -> None:
        super().__init__(api, server, kind)
        self.restarts, self.clock = restarts, clock
        self.create_account(age=86_400)

    def create_account(self, age: int) -> None:
        metadata = {"namespace": "shop", "name": "api", "creationTimestamp": machines.ago(age)}
        self.cluster.put("", "serviceaccounts", {"metadata": metadata})

    def running(self, name: str, age: int = 7200, sidecar_ready: bool = True, lost: bool = False, **env: str) -> None:
        """Add a pod of the present template that has never connected."""
        pod = machines.workload(name, "m1", lost, **env)
        template = self.cluster.read("apps", self.plural, "shop", "web")["spec"]["template"]
        pod["metadata"] |= {
            "namespace": "shop",
            "labels": {"raftsafe.io/injected": "true"},
            "annotations": template["metadata"]["annotations"],
            "creationTimestamp": machines.ago(age),
            "ownerReferences": [{"kind": self.kind, "name": "web", "controller": True}],
        }
        pod["status"]["initContainerStatuses"] = [{"name": "raftsafe-sidecar", "ready": sidecar_ready}]
        placed(self.cluster, pod)

    def connected(self, name: str, seconds: int) -> None:
        self.running(name)
        self.tells(name, due=False, since_ms=int((time.time() - seconds) * 1000))

    def run(self, seconds: float) -> None:
        for _ in range(int(seconds / SCAN_SECONDS)):
            self.clock.seconds += SCAN_SECONDS
            self.restarts.reconcile()

    @property
    def events(self) -> list[str]:
        return [event["message"] for event in self.cluster.list("", "events", "shop")]


@pytest.fixture
def web(api, server, restarts, clock) -> Shop:
    return Shop(api, server, restarts, clock)


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
def test_recreated_account_causes_one_restart(api, server, restarts, clock, kind):
    web = Shop(api, server, restarts, clock, kind)
    for number in range(3):
        web.running(f"old-{number}")
    web.create_account(age=60)
    web.run(SCAN_SECONDS)
    assert web.restarted is None, "the pods may be moving to another store node"
    web.run(SCAN_SECONDS)
    assert web.restarted == "moment-0"
    web.running("new", age=0)
    web.run(2 * LONG)
    assert web.restarted == "moment-0" and api.cluster.denied == []


def test_restart_that_git_reverts_is_not_repeated(web):
    web.running("old")
    web.create_account(age=60)
    web.run(LONG)
    assert web.restarted == "moment-0"
    reverted = {
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"template": {"metadata": {"annotations": ASKS}, "spec": {"containers": []}}},
    }
    web.cluster.put("apps", "deployments", reverted)
    web.run(LONG)
    assert web.restarted is None


def test_blocked_pod_is_replaced_only_once_another_has_connected_since(web):
    web.running("blocked")
    web.connected("spared", seconds=3600)
    web.run(LONG)
    [event] = web.events
    assert web.restarted is None and "a new pod might be cut off too: its sidecar reaches no store node" in event
    web.connected("new", seconds=0)
    web.run(SCAN_SECONDS)
    assert web.restarted == "moment-0"


def test_replacement_that_is_cut_off_again_causes_no_loop(web):
    web.running("old", sidecar_ready=False)
    web.run(RECONNECT_SECONDS)
    assert web.restarted is None, "the kubelet may restart the sidecar"
    web.run(SCAN_SECONDS)
    assert web.restarted == "moment-0"
    web.running("new", age=0, sidecar_ready=False)
    web.run(2 * LONG)
    assert web.restarted == "moment-0" and "it already replaces a pod that was cut off" in web.events[0]


def test_only_pod_of_a_statefulset_is_not_stopped_for_a_sidecar_that_may_never_start(api, server, restarts, clock):
    web = Shop(api, server, restarts, clock, "StatefulSet")
    web.running("web-0", sidecar_ready=False)
    web.run(LONG)
    assert web.restarted is None and "its sidecar is not running" in web.events[0]


def test_nothing_is_restarted_without_a_service_account(web):
    web.running("old")
    web.connected("other", seconds=0)
    web.cluster.delete(("", "serviceaccounts", "shop", "api"))
    web.run(LONG)
    assert web.restarted is None and "its service account was deleted" in web.events[0]


def test_nothing_is_restarted_if_a_new_pod_would_wait_for_its_secret(web):
    web.running("old", SAFE_SECRETS="shop/purged")
    web.create_account(age=60)
    web.run(LONG)
    assert web.restarted is None and "they would wait for shop/purged" in web.events[0]


def test_nothing_is_restarted_while_a_store_node_is_silent(web, store, monkeypatch):
    web.running("old")
    web.create_account(age=60)
    whole = store.sidecars
    monkeypatch.setattr(store, "sidecars", lambda: dataclasses.replace(whole(), whole=False))
    web.run(LONG)
    monkeypatch.undo()
    web.run(SCAN_SECONDS)
    assert web.restarted is None
    web.run(SCAN_SECONDS)
    assert web.restarted == "moment-0"


@pytest.mark.parametrize("case", ["connected", "NotReady node", "terminating", "no notify"])
def test_other_pods_cause_no_restart(web, case):
    web.running("old", lost=case == "NotReady node")
    web.create_account(age=60)
    if case == "connected":
        web.tells("old", due=False)
    changes = {"terminating": {"deletionTimestamp": machines.ago(0)}, "no notify": {"annotations": None}}
    web.cluster.patch(("", "pods", "shop", "old"), {"metadata": changes.get(case, {})})
    web.run(LONG)
    assert web.restarted is None and not web.events
