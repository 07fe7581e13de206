"""Two canaries of different secrets, in a workload that can get a first pod only by a restart."""

from typing import Any

import pytest

from raftsafe.node.store import commands

from .holding import Web
from .shop import STEP_SECONDS, Shop, Workload
from .world import NAME

OTHER = "shop/mail"


class TwoSecrets(Shop):
    other_secrets = (OTHER,)

    def __init__(self, replicas: int, holds: bool, **spec: Any) -> None:
        super().__init__()
        self.evictions_allowed = False
        self.put(b"one", name=OTHER)
        self.web = Web(self, replicas, **spec) if holds else Workload(self, "web", replicas, **spec)

    def step(self, seconds: float = STEP_SECONDS) -> None:
        """Also act as safe-control for the other secret."""
        super().step(seconds)
        other = self.store.get(OTHER)
        if other is None or other.trying is None:
            return
        named = {first.evict for first in other.trying.first_pods if first.awaits_restart}
        running = [pod for pod in self.web.pods if pod.sidecar and pod.template == self.web.spec["template"]]
        waiting = [pod for pod in running if pod.sidecar.placed[OTHER] == 1]
        if any(pod.name in named or other.trying.accounts for pod in waiting):
            self.web.restart()

    def offered(self, name: str) -> tuple[str, ...]:
        pause = self.drivers[self.leader].pause(self.store.get(name))
        return pause.pods if pause and pause.complete else ()


def both_paused(replicas: int, steps_between: int, holds: bool, **spec: Any) -> TwoSecrets:
    shop = TwoSecrets(replicas, holds, **spec)
    shop.begin(pause=True)
    shop.run(steps_between)
    shop.put(b"two", canary=True, pause=True, name=OTHER)
    shop.run(20)
    return shop


@pytest.mark.parametrize("holds", [True, False])
@pytest.mark.parametrize(("replicas", "steps_between"), [(1, 0), (1, 2), (1, 4), (1, 6), (1, 45), (3, 20)])
def test_the_older_pause_keeps_its_pod(replicas: int, steps_between: int, holds: bool) -> None:
    shop = both_paused(replicas, steps_between, holds)
    shop.change_leader()
    shop.run(20)
    assert len(shop.web.created) == 2 * replicas
    (first,) = shop.web.with_value
    shop.until(lambda: shop.offered(NAME), 2)  # no pod is offered in a pass that commits a step
    assert shop.offered(NAME) == (f"shop/{first.name}",)


@pytest.mark.parametrize("holds", [True, False])
@pytest.mark.parametrize("decision", [commands.Resume, commands.Undo])
def test_the_newer_pause_says_why_it_waits_and_then_gets_its_pod(decision: type, holds: bool) -> None:
    shop = both_paused(1, 20, holds)
    shop.run(105)  # beyond the time limit for a restart
    (waiting,) = shop.drivers[shop.leader].waiting(shop.store.get(OTHER))
    assert "another secret's canary" in waiting.description
    shop.do(decision, name=NAME)
    shop.until(lambda: shop.offered(OTHER))
    assert shop.outcome != "running"
    assert shop.web.fewest_ready == 1


@pytest.mark.parametrize("spec", [{"strategy": {"type": "Recreate"}}, {"kind": "StatefulSet"}])
def test_no_pause_waits_if_one_new_pod_can_take_both_values(spec: dict[str, Any]) -> None:
    shop = both_paused(1, 20, holds=False, **spec)
    (pod,) = shop.web.pods
    assert shop.offered(NAME) == (f"shop/{pod.name}",)
    assert shop.offered(OTHER) == (f"shop/{pod.name}",)


@pytest.mark.parametrize("paused", [(NAME, OTHER), (NAME,), (OTHER,), ()], ids=["both", "older", "newer", "neither"])
@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("holds", [True, False])
def test_two_right_values_reach_all_pods_with_few_restarts(holds: bool, replicas: int, paused: tuple[str, ...]) -> None:
    """The user resumes a pause only when it offers a pod, and never to help the other canary."""
    shop = TwoSecrets(replicas, holds)
    shop.begin(pause=NAME in paused)
    shop.run(10)
    shop.put(b"two", canary=True, pause=OTHER in paused, name=OTHER)
    shop.run(20)
    shop.change_leader()
    shop.run(20)
    for name in (NAME, OTHER):
        if name not in paused:
            shop.until(lambda name=name: not shop.store.get(name).trying, 200)
    for name in paused:
        shop.until(lambda name=name: shop.offered(name), 200)
        shop.do(commands.Resume, name=name)
        shop.until(lambda name=name: not shop.store.get(name).trying, 200)

    assert [pod.sidecar.placed for pod in shop.web.pods] == [{NAME: 2, OTHER: 2}] * replicas
    assert shop.web.fewest_ready == replicas
    most_restarts = 5  # two for each canary, and one for a first pod that the other has replaced
    assert len(shop.web.created) <= replicas * (1 + most_restarts)
