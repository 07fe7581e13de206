"""Replicas against the API server in memory, with the manifests' rights and a clock that the test moves."""

import logging
import random

import pytest
from kubernetes.leaderelection import leaderelection

from raftsafe.control.controller import lease
from raftsafe.control.controller.lease import DURATION_SECONDS, RENEW_DEADLINE_SECONDS, Lease
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster

from ....fakes.cluster import Refusal

KEY = ("coordination.k8s.io", "leases", "raftsafe", "safe-control")


class Clock:
    """Stands in for the module `time`. `step`: how far the wall clock has been set forward."""

    now, step = 1000.0, 0.0

    def monotonic(self):
        return self.now

    def time(self):
        return 1_800_000_000.25 + self.now + self.step


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(lease, "time", clock)
    monkeypatch.setattr(leaderelection, "time", clock)
    return clock


@pytest.fixture
def replica(api):
    client = Api(in_cluster(*api.found))
    return lambda name: Lease(client, "raftsafe", name)


def spec(api):
    return api.cluster.read(*KEY)["spec"]


def written_by_0_2_0(api, second, **more):
    held = {
        "holderIdentity": "old",
        "leaseDurationSeconds": 15,
        "acquireTime": "2026-11-24T12:00:00.000000Z",
        "renewTime": f"2026-11-24T12:00:{second:02}.000000Z",
        "leaseTransitions": 3,
    }
    api.cluster.put(*KEY[:2], {"metadata": {"namespace": KEY[2], "name": KEY[3]}, "spec": held | more})


def test_second_replica_takes_over_after_the_lease_duration(api, clock, replica):
    one, two = replica("a"), replica("b")
    assert one.campaign() and one.leading and not two.campaign()
    clock.now += DURATION_SECONDS - 0.1
    assert not two.campaign() and not two.leading and not one.leading
    clock.now += 0.2
    assert two.campaign() and spec(api)["holderIdentity"] == "b" and not one.campaign()
    assert api.cluster.denied == []


def test_a_released_lease_is_taken_at_once(api, clock, replica):
    one, two = replica("a"), replica("b")
    assert one.campaign() and not two.campaign()
    two.release()
    assert spec(api)["holderIdentity"] == "a"
    one.release()
    assert not one.leading and two.campaign()


def test_the_lease_of_release_0_2_0_is_respected_until_it_is_released(api, clock, replica):
    new = replica("new")
    for second in range(0, 40, 5):
        written_by_0_2_0(api, second)
        assert not new.campaign()
        clock.now += 5
    written_by_0_2_0(api, 35, holderIdentity="", leaseDurationSeconds=1)
    assert new.campaign()


def test_lease_has_the_fields_that_release_0_2_0_needs(api, clock, replica):
    """It waits for leaseDurationSeconds after each change of the Lease, unless holderIdentity is empty."""
    new = replica("new")
    assert new.campaign()
    first = spec(api)
    clock.now += lease.RENEW_INTERVAL_SECONDS
    assert new.campaign() and spec(api)["renewTime"] > first["renewTime"]
    assert (spec(api)["holderIdentity"], spec(api)["leaseDurationSeconds"]) == ("new", 15)
    new.release()
    assert not spec(api).get("holderIdentity")


def test_a_step_of_the_wall_clock_does_not_expire_a_live_lease(clock, replica):
    one, ours, theirs = replica("a"), replica("b"), replica("c")._election
    assert one.campaign() and not ours.campaign() and not theirs.try_acquire_or_renew()
    clock.step = 3600.0
    assert not ours.campaign()
    assert theirs.try_acquire_or_renew(), "the package alone takes it"


def test_leader_that_cannot_renew_logs_why_and_stops_before_another_starts(api, clock, replica, caplog):
    one, rights = replica("a"), api.cluster.rights
    assert one.acquire_or_renew()
    api.cluster.rights = []
    clock.now += lease.RENEW_INTERVAL_SECONDS
    with caplog.at_level(logging.DEBUG):
        assert one.acquire_or_renew(), "one failure is survived"
    reason = "raftsafe/safe-control may not get leases"
    assert caplog.messages == [f"lease: the API server refused with status 403: {reason}"]
    clock.now += RENEW_DEADLINE_SECONDS - lease.RENEW_INTERVAL_SECONDS
    assert not one.acquire_or_renew()
    api.cluster.rights = rights
    clock.now += lease.RETRY_SECONDS
    assert one.acquire_or_renew()


def test_a_late_response_does_not_extend_the_lease(api, clock, replica):
    """The package counts from the response, by when another replica may have taken over."""
    one, replace = replica("a"), api.cluster.replace
    assert one.campaign()

    def slow(*request):
        written = replace(*request)
        clock.now += DURATION_SECONDS
        return written

    api.cluster.replace = slow
    assert one.campaign() and not one.leading


@pytest.mark.parametrize("seed", range(2))
def test_two_replicas_never_lead_at_once(api, clock, replica, seed):
    rng, replace = random.Random(seed), api.cluster.replace
    replicas, led = {name: replica(name) for name in "abc"}, set()

    def unreliable(*request):
        clock.now += rng.uniform(0, 30) if rng.random() < 0.1 else 0  # paused between reading and writing
        written = replace(*request)
        if rng.random() < 0.1:
            raise Refusal(504)  # applied, but the response is lost
        return written

    api.cluster.replace = unreliable
    for _ in range(120):
        clock.now += rng.uniform(0, 6)
        clock.step = rng.choice([clock.step, rng.uniform(-100, 100)])
        replicas[rng.choice("abc")].campaign()
        leaders = {name for name, each in replicas.items() if each.leading}
        assert len(leaders) <= 1
        led |= leaders
    assert len(led) > 1, "an idle run proves nothing"
