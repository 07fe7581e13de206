"""The hold works in each form of `verify`, and whatever else happens during the canary."""

from concurrent.futures import Future

import pytest

from ..applications.pods import is_ready
from . import sharing
from .environment import until
from .outcomes import assert_passed, assert_undone, contained, delivered
from .pipeline import Step
from .release import CHECK, INJECTED, RESTARTED, VERIFY, Release
from .shop import Shop
from .traffic import PROVIDER_DOWN

SLOW_CHECK = f"{CHECK} within=45 watch=30"
"""Keeps each key on trial for long enough that something else can happen meanwhile."""


@pytest.mark.parametrize("form", ["short", "long"])
def test_a_chart_without_ports(shop: Shop, form: str):
    release = shop.release()
    release.values["web"]["declaresPort"] = False
    if form == "long":  # which no other workload could pass
        release.values["web"]["annotations"] = INJECTED | {VERIFY: "http GET http://127.0.0.1:8080/checkout watch=0"}
        release.values["podAnnotations"] = RESTARTED
    release.install()

    wrong = release.wrong_key()
    with contained(release, wrong):
        assert_undone(release.put(wrong))

    right = release.right_key()
    with delivered(release, right):
        assert_passed(release.put(right))


def start_trial(release: Release, key: str) -> Future[Step]:
    """Return the running put, once a web server has started with its key."""
    put = release.start_put(key)
    until(lambda: put.done() or release.reach(key)["web"], f"a web server starts with {key}")
    assert not put.done(), put.result()
    return put


def ready_web_servers(release: Release) -> set[str]:
    pods = [pod for pod in release.pods.existing if pod["metadata"]["labels"]["app"] == "web"]
    return {pod["metadata"]["name"] for pod in pods if is_ready(pod)}


def test_a_hold_costs_no_serving_pod(shop: Shop):
    """Two replicas then survive the loss of one during the hold, although its replacement must warm up."""
    release = shop.release()
    strategy = {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
    release.values["web"] = {"replicas": 2, "strategy": strategy, "warmUpSeconds": 10}
    release.install()
    serving: list[int] = []
    release.pods.on_change = lambda: serving.append(len(ready_web_servers(release)))

    wrong = release.wrong_key()
    with contained(release, wrong):
        assert_undone(release.put(wrong))
    assert min(serving) == 2

    wrong = release.wrong_key()
    with contained(release, wrong, "a wrong key, and a lost pod", pods=2):
        put = start_trial(release, wrong)
        release.kubectl("delete", "pod", min(ready_web_servers(release)), "--wait=false")
        assert not put.done(), "the pod was lost only after the hold"
        assert_undone(put.result())


def deploy_during_trial(release: Release, key: str, build: str) -> Step:
    put = start_trial(release, key)
    release.values["build"] = build
    helm = release.ci.start(release.upgrade())
    until(lambda: any(pod["metadata"]["labels"]["build"] == build for pod in release.pods.existing), "a new pod exists")
    assert not put.done(), "the canary ended before the deployment began"
    assert_passed(helm.result())
    return put.result()


def test_deployment_in_the_middle(shop: Shop):
    release = shop.release()
    release.set_check(SLOW_CHECK)
    release.install()

    wrong = release.wrong_key()
    with contained(release, wrong, pods=2):
        assert_undone(deploy_during_trial(release, wrong, build="2"))

    right = release.right_key()
    with delivered(release, right, rollouts=2):
        assert_passed(deploy_during_trial(release, right, build="3"))
    assert {pod["metadata"]["labels"]["build"] for pod in release.pods.existing} == {"3"}


def kill_leader_during_trial(shop: Shop, release: Release, key: str) -> Step:
    leader = shop.store.member("leader")
    put = start_trial(release, key)
    shop.kill_store_node(leader)
    assert not put.done(), "the put did not outlast the leader"
    return put.result()


def test_killed_leader(shop: Shop):
    release = shop.release()
    release.set_check(SLOW_CHECK)
    release.install()

    with sharing.disturbed_store(shop.lab):
        wrong = release.wrong_key()
        with contained(release, wrong):
            assert_undone(kill_leader_during_trial(shop, release, wrong))

        right = release.right_key()
        with delivered(release, right):
            assert_passed(kill_leader_during_trial(shop, release, right))


def test_web_servers_scale_while_the_provider_is_down(shop: Shop):
    release = shop.release()
    release.set_check(SLOW_CHECK)
    release.install()
    key = release.right_key()

    with shop.provider.down():
        with release.measured("a scale-up"):
            release.scale_up("web")

        put = start_trial(release, key)
        with release.measured("a scale-up beside a key on trial"):
            release.scale_up("web")
        assert not put.done(), "the new pod became Ready only after the canary"
        (first_pod,) = release.pods_with(key)
        assert not is_ready(first_pod)

        # Nothing has shown that the key is right.
        assert_undone(put.result())
        release.wait_until_all_have(release.key)

    # No checkout can succeed without the provider, but a web server has answered each.
    assert set(release.traffic.failures()) == {PROVIDER_DOWN}
    assert release.reach(key) == {"web": 1}


def test_workers_scale_while_the_provider_is_down(shop: Shop):
    """Their init container calls the provider only with a key on trial."""
    release = shop.release()
    release.keep_only_worker()
    release.install()
    key = release.right_key()

    def callers_in_scale_up() -> set[str]:
        earlier = len(release.calls_with(release.key))
        release.scale_up("worker")
        return {call.workload for call in release.calls_with(release.key)[earlier:]}

    with shop.provider.down(), release.measured("two scale-ups, and a key between them"):
        assert "check" not in callers_in_scale_up()
        assert_undone(release.put(key))  # its pod can repeat the test with the previous key until it is replaced
        release.wait_until_all_have(release.key)
        assert "check" not in callers_in_scale_up()

    assert not release.reach(key)
    assert {call.workload for call in release.calls_with(key)} == {"check"}
