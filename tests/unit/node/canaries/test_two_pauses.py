"""Two paused canaries of different secrets, in a workload that holds and can get a first pod only by a restart."""

from __future__ import annotations

import pytest

from node.store import commands

from .holding import Web
from .shop import STEP_SECONDS, Shop
from .world import NAME

OTHER = "shop/mail"


class TwoSecrets(Shop):
    other_secrets = (OTHER,)

    def __init__(self, replicas: int) -> None:
        super().__init__()
        self.evictions_allowed = False
        self.put(b"one", name=OTHER)
        self.web = Web(self, replicas)

    def step(self, seconds: float = STEP_SECONDS) -> None:
        """Also act as safe-control for the other secret."""
        super().step(seconds)
        other = self.store.get(OTHER)
        if other is None or other.trying is None:
            return
        named = {first.evict for first in other.trying.first_pods if first.awaits_restart}
        if any(pod.name in named and pod.template == self.web.spec["template"] for pod in self.web.pods):
            self.web.restart()

    def offered(self, name: str) -> tuple[str, ...]:
        pause = self.drivers[self.leader].pause(self.store.get(name))
        return pause.pods if pause and pause.complete else ()


def both_paused(replicas: int, steps_between: int) -> TwoSecrets:
    shop = TwoSecrets(replicas)
    shop.begin(pause=True)
    shop.run(steps_between)
    shop.put(b"two", canary=True, pause=True, name=OTHER)
    shop.run(20)
    return shop


@pytest.mark.parametrize(("replicas", "steps_between"), [(1, 0), (1, 2), (1, 4), (1, 6), (1, 45), (3, 20)])
def test_the_older_pause_keeps_its_pod(replicas: int, steps_between: int) -> None:
    shop = both_paused(replicas, steps_between)
    shop.change_leader()
    shop.run(20)
    assert len(shop.web.created) == 2 * replicas
    (first,) = shop.web.with_value
    assert shop.offered(NAME) == (f"shop/{first.name}",)


@pytest.mark.parametrize("decision", [commands.Resume, commands.Undo])
def test_the_newer_pause_says_why_it_waits_and_then_gets_its_pod(decision: type) -> None:
    shop = both_paused(1, 20)
    shop.run(105)  # beyond the time limit for a restart
    (waiting,) = shop.drivers[shop.leader].waiting(shop.store.get(OTHER))
    assert "another secret's canary" in waiting.description
    shop.do(decision, name=NAME)
    shop.until(lambda: shop.offered(OTHER))
    assert shop.outcome != "running"
    assert shop.web.fewest_ready == 1
