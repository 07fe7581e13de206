"""A held pod is blamed only for the value, and not for a slow start or a slow load balancer."""

import math

import pytest

from .holding import REJECTED, Web, set_sidecar_ready
from .shop import Shop

GATE = "balancer.example/healthy"


class ColdWeb(Web):
    """Its port is open at once, and it fails its probes and its check until it is warm."""

    def __init__(self, shop, cold_seconds, is_wrong):
        self.cold_seconds = cold_seconds
        self.is_wrong = is_wrong
        super().__init__(shop, 2, answer=REJECTED)

    def start(self, pod):
        self.answer = REJECTED
        super().start(pod)
        pod.container["ready"] = pod not in self.held

    def _run(self, pod, age):
        if pod in self.held:
            warm_seconds = self.shop.now - self.held[pod] - self.cold_seconds
            pod.container["ready"] = warm_seconds >= 0
            has_checked_again = warm_seconds >= 15  # five seconds of pause, and a slow provider
            self.answer = "" if has_checked_again and not self.is_wrong else REJECTED
        super()._run(pod, age)


class GatedWeb(Web):
    """A load balancer opens the gate of each pod with the new value after a while."""

    def __init__(self, shop, gate_seconds):
        self.gate_seconds = gate_seconds
        super().__init__(shop, 2)
        shop.step(5)
        for pod in self.pods:
            set_sidecar_ready(pod, True)  # so these have needed five seconds

    @property
    def ready(self):
        return [pod for pod in super().ready if pod.condition["status"] == "True"]

    def _run(self, pod, age):
        was_held = pod in self.held
        unready = dict(pod.condition)
        super()._run(pod, age)
        if was_held and pod not in self.held:
            pod.object["spec"]["readinessGates"] = [{"conditionType": GATE}]
            pod.condition.update(unready, reason="ReadinessGatesNotReady")
        elif pod.condition.get("reason") and age >= self.gate_seconds:
            del pod.condition["reason"]
            set_sidecar_ready(pod, True)


@pytest.mark.parametrize("event", ["", "new leader", "no API server"])
@pytest.mark.parametrize("cold_seconds", [12, 20, 45])
def test_a_right_value_passes_after_a_warm_up(cold_seconds, event):
    shop = Shop()
    web = ColdWeb(shop, cold_seconds, is_wrong=False)
    shop.begin()
    shop.until(lambda: web.held)
    shop.run(2)
    if event == "new leader":
        shop.change_leader()
    shop.api_is_up = event != "no API server"
    shop.run(10)
    shop.api_is_up = True
    assert shop.finish() == "passed"


@pytest.mark.parametrize(("cold_seconds", "limit"), [(0, 50), (20, 70), (math.inf, 120)])
def test_a_wrong_value_is_undone_with_the_answer(cold_seconds, limit):
    shop = Shop()
    ColdWeb(shop, cold_seconds, is_wrong=True)
    shop.begin()
    outcome = shop.finish()
    assert outcome.startswith("undone")
    assert REJECTED in outcome
    assert shop.now - shop.began <= limit


def test_a_slow_readiness_gate_undoes_nothing():
    shop = Shop()
    GatedWeb(shop, 200)
    shop.begin()
    shop.run(100)
    assert shop.finish() == "passed"


def test_a_readiness_gate_that_stays_closed_is_named():
    shop = Shop()
    GatedWeb(shop, math.inf)
    shop.begin()
    assert f"its readiness gate {GATE} is closed" in shop.finish()
    assert shop.now - shop.began >= 300
