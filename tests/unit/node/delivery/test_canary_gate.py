"""Which new pods wait for a canary, and for how long. The store is real."""

import asyncio
import dataclasses
import json
from urllib.parse import parse_qs, urlsplit

import pytest

from raftsafe.model.canaries import Gap, Step, Way
from raftsafe.model.errors import Retry
from raftsafe.node.delivery import canary_gate, pending_specs
from raftsafe.node.delivery.canary_gate import ABANDONED_MS, UNCERTAIN_WAIT_MS, CanaryGate, Newcomer, must_wait
from raftsafe.node.delivery.first_set import FirstSet
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.store import authors
from raftsafe.node.store import commands as c
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons

from ....fakes.plans import BOTH_FORMS
from .stored_canary import NAME, WEB, StoredCanary, restarted
from .world import identity

pytestmark = pytest.mark.parametrize("store_level", BOTH_FORMS)

NOW = 1_000_000
POD = Newcomer("shop", "web", "web-2", "uid-web-2", frozenset(), frozenset(), NOW, WEB, "new")


@pytest.fixture
def canary(store_level):
    return StoredCanary(store_level, now_ms=NOW)


def waits(canary, after_ms=0, **pod):
    return must_wait(canary.record, dataclasses.replace(POD, **pod), NOW + after_ms)


@pytest.mark.parametrize(
    ("pod", "expected"),
    [
        ({}, True),
        ({"want": frozenset({NAME})}, True),
        ({"name": "web-1", "uid": "a successor of the first pod"}, True),
        ({"name": "web-1", "uid": "uid-web-1"}, False),
        ({"revision": "old"}, False),
        ({"uid": "uid-exempt"}, False),
        ({"workload": "shop/Deployment/worker"}, False),
        ({"want": frozenset({"shop/other"})}, False),
        ({"named": frozenset({"shop/other"})}, False),
        ({"namespace": "bank", "want": frozenset({NAME})}, False),
    ],
)
def test_only_the_other_pods_of_a_new_template_wait_for_the_first(canary, pod, expected):
    canary.plan(restarted("web-1", old=("old", "uid-exempt")))
    assert waits(canary, **pod) == expected


@pytest.mark.parametrize(
    ("participant", "plan", "expected"),
    [
        (restarted(), {}, True),
        (restarted(step=Step.QUEUED), {}, True),
        (restarted("web-1", step=Step.PASSED), {}, True),
        (restarted("web-1", way=Way.HOLD), {}, True),
        (restarted(), {"is_blocked": True}, True),
        (restarted("web-1"), {"is_blocked": True}, False),
        (restarted("web-1"), {"released_ms": NOW}, False),
        (restarted(), {"behind": "shop/other"}, False),
        (restarted(step=Step.QUEUED, obstacle=Gap.PAUSED), {}, False),
        (restarted("web-1", way=Way.RELOAD), {}, False),
    ],
)
def test_pod_waits_only_for_what_ends_by_itself(canary, participant, plan, expected):
    canary.plan(participant, **plan)
    assert waits(canary) == expected


def test_pause_delays_pods_only_until_it_has_its_first_one(store_level):
    canary = StoredCanary(store_level, now_ms=NOW, pause=True)
    canary.plan(restarted())
    assert waits(canary)
    canary.plan(restarted("web-1"))
    assert not waits(canary)
    canary.do(c.Resume)
    assert waits(canary)


@pytest.mark.parametrize("ending", [c.Undo, c.Delete])
def test_pod_does_not_wait_for_a_canary_that_is_not_running(canary, ending):
    canary.plan(restarted("web-1"))
    canary.do(ending)
    assert not waits(canary)


def test_pod_waits_only_briefly_for_a_plan(canary):
    assert waits(canary, UNCERTAIN_WAIT_MS - 1)
    assert not waits(canary, UNCERTAIN_WAIT_MS)
    assert not waits(canary, UNCERTAIN_WAIT_MS, since_ms=NOW + UNCERTAIN_WAIT_MS), "nor does each later pod"


def test_secret_of_another_team_delays_only_the_pods_that_name_it(store_level):
    canary = StoredCanary(store_level, "bank/key", NOW)
    canary.plan(restarted())
    assert not waits(canary)
    assert waits(canary, want=frozenset({"bank/key"})) and waits(canary, named=frozenset({"bank/key"}))


@pytest.mark.parametrize("watch_ms", [0, 3_600_000])
def test_pod_starts_after_all_if_the_canary_is_abandoned(canary, watch_ms):
    canary.plan(restarted("web-1", step=Step.WATCHED, watched_until_ms=NOW + watch_ms))
    assert waits(canary, watch_ms + ABANDONED_MS)
    assert not waits(canary, watch_ms + ABANDONED_MS + 1)


class Node:
    """A node that is up to date, and an API server on which every pod belongs to the Deployment web."""

    def __init__(self, canary, trouble=""):
        self.now_ms, self.trouble, self.requests = NOW, trouble, 0
        self.observed_generation = 1
        self.gate = CanaryGate(self, canary.log.store, self).check
        self._first_set = FirstSet(self._confirm, lambda: False, self, gate=self.gate)

    def wall_ms(self):
        return self.now_ms

    async def _confirm(self, timeout):
        return True

    async def request(self, method, path, most):
        """A pod is called web-TEMPLATE-NUMBER."""
        self.requests += 1
        if path == f"/apis/raftsafe.io/v1alpha1/namespaces/{NAME.replace('/', '/safesecrets/')}":
            return await self._safesecret()
        assert (method, urlsplit(path).path) == ("GET", "/api/v1/namespaces/shop/pods")
        name = parse_qs(urlsplit(path).query)["fieldSelector"][0].removeprefix("metadata.name=")
        if self.trouble == "down":
            raise ApiUnavailable("it cannot be reached")
        if self.trouble == "hangs":
            await asyncio.Event().wait()
        if self.trouble == "slow":
            await asyncio.sleep(0.05)
        replica_set = name.rpartition("-")[0]
        metadata = {
            "namespace": "shop",
            "name": name,
            "uid": "its predecessor" if self.trouble == "stale" else f"uid-{name}",
            "labels": {"pod-template-hash": replica_set.removeprefix("web-")},
            "ownerReferences": [{"kind": "ReplicaSet", "name": replica_set, "controller": True}],
        }
        bodies = {"no JSON": b"<html>", "no list": b"[]"}
        body = bodies.get(self.trouble, json.dumps({"items": [{"metadata": metadata}]}).encode())
        return 403 if self.trouble == "forbidden" else 200, {}, body

    async def _safesecret(self):
        if self.trouble == "down":
            raise ApiUnavailable("it cannot be reached")
        if self.trouble == "hangs":
            await asyncio.Event().wait()
        resource = {"metadata": {"generation": 2}, "status": {"observedGeneration": self.observed_generation}}
        return 403 if self.trouble == "forbidden" else 200, {}, json.dumps(resource).encode()

    async def serves(self, pod="web-new-2", account="web", **hello):
        hello = m.Hello(
            versions=(3,), token="t", pod="web", instance="1", agent="", **{"tries_at_startup": True} | hello
        )
        try:
            await self._first_set.check(identity("shop", account, pod, 0), hello)
        except Retry:
            return False
        return True


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch):
    monkeypatch.setattr(canary_gate, "_POLL_SECONDS", 0)
    monkeypatch.setattr(canary_gate, "_LOOKUP_SECONDS", 0.01)
    monkeypatch.setattr(pending_specs, "LOOKUP_SECONDS", 0.01)


async def test_new_pod_waits_until_the_release_and_is_read_only_once(canary):
    node = Node(canary)
    canary.plan(restarted("web-new-1", old=("old",)))
    node.now_ms += UNCERTAIN_WAIT_MS
    assert not await node.serves() and not await node.serves()
    assert node.requests == 1
    assert await node.serves("web-new-1") and await node.serves("web-old-1")
    canary.release()
    assert await node.serves()


async def test_pod_is_served_in_the_attempt_during_which_it_becomes_the_first(canary):
    node = Node(canary)
    canary.plan(restarted())
    attempt = asyncio.create_task(node.serves())
    while not node.requests:
        await asyncio.sleep(0)
    canary.plan(restarted("web-new-2"))
    assert await attempt


@pytest.mark.parametrize("hello", [{"tries_at_startup": False}, {"index": 5}, {"have": {NAME: 1}}, {"pod": None}])
async def test_pod_that_has_files_or_cannot_try_the_version_never_waits(canary, hello):
    node = Node(canary)
    canary.plan(restarted())
    assert await node.serves(**hello) and node.requests == 0


async def test_api_server_is_not_asked_without_a_canary(canary):
    node = Node(canary)
    canary.settle()
    assert await node.serves() and node.requests == 0


@pytest.mark.parametrize("trouble", ["down", "hangs", "forbidden", "stale", "no JSON", "no list"])
async def test_pod_that_cannot_be_read_waits_briefly_if_its_service_account_is_in_the_plan(canary, trouble):
    node = Node(canary, trouble)
    canary.plan(restarted())
    assert await node.serves("worker-new-1", "worker")
    assert not await node.serves()
    node.now_ms += UNCERTAIN_WAIT_MS
    assert await node.serves()


async def test_pod_keeps_waiting_if_the_api_server_answers_only_after_its_hello(canary):
    node = Node(canary, "slow")
    canary.plan(restarted("web-new-1"))
    assert not await node.serves()
    await asyncio.sleep(0.1)
    node.now_ms += UNCERTAIN_WAIT_MS
    assert not await node.serves()
    assert node.requests == 1


async def test_waiting_sidecar_gets_no_value_and_is_no_refusal_in_the_audit_log(canary, start_site, audit_lines):
    canary.plan(restarted())
    site = await start_site(gate=Node(canary).gate)
    site.put(NAME, b"one", grants=("shop/web",))
    client = await site.join("shop/web/web-new-2", tries_at_startup=True)
    await client.until(lambda: client.ended or client.full)
    assert client.held == {} and client.refused.code == reasons.CANARY_WAIT
    assert client.refused.retry_ms > 0, "an init container gives up otherwise"
    assert NAME in client.refused.message and f"safe rollout status {NAME}" in client.refused.hint
    assert audit_lines() == []


@pytest.fixture
def declared(canary):
    """No canary is running, and a SafeSecret has written the secret."""
    canary.settle()
    canary.put(b"three", author=authors.SAFESECRET)
    return canary


async def test_pod_waits_for_the_canary_of_a_safesecret_that_is_not_written_yet(declared):
    node = Node(declared)
    assert not await node.serves(want=(NAME,))
    assert await node.serves("web-new-3", want=("shop/other",))
    declared.put(b"four", canary=True, author=authors.SAFESECRET)
    node.observed_generation = 2
    declared.plan(restarted("web-new-1"))
    assert not await node.serves(want=(NAME,))
    declared.release()
    assert await node.serves(want=(NAME,))


async def test_pod_waits_only_briefly_for_a_safesecret(declared):
    node = Node(declared)
    assert not await node.serves(named=(NAME,))
    node.now_ms += UNCERTAIN_WAIT_MS
    assert await node.serves(named=(NAME,))


@pytest.mark.parametrize("trouble", ["down", "hangs", "forbidden"])
async def test_pod_does_not_wait_for_a_safesecret_that_cannot_be_read(declared, trouble):
    assert await Node(declared, trouble).serves(want=(NAME,))


async def test_only_the_successor_of_a_replaced_pod_waits_with_an_old_template(canary):
    canary.plan(restarted(old=("old",), replaced_uid="uid-web-old-1"))
    assert not await Node(canary).serves("web-old-2")
    canary.plan(restarted("web-old-2", old=("old",)))
    assert await Node(canary).serves("web-old-3")
