"""A canary that begins while the first pod of an undone one is still terminating in its StatefulSet."""

import pytest

from raftsafe.node.store import commands

from .cluster import Pod
from .holding import REJECTED, Web
from .shop import STEP_SECONDS, Shop, Workload
from .world import NAME


def put_after_undo(replicas: int, holds: bool) -> tuple[Shop, Workload, Pod]:
    shop = Shop()
    web = Web(shop, replicas, REJECTED, kind="StatefulSet") if holds else Workload(shop, "web", replicas, "StatefulSet")
    web.fails_after = 60
    shop.begin()
    shop.until(lambda: web.with_value)
    (rejected,) = web.with_value
    shop.do(commands.Undo, name=NAME)
    rejected.terminate()
    shop.step()
    shop.put(b"three", canary=True)
    shop.new_version = shop.record.version
    return shop, web, rejected


@pytest.mark.parametrize("grace_seconds", [60, 180])
@pytest.mark.parametrize("replicas", [2, 3])
@pytest.mark.parametrize("holds", [True, False])
def test_only_the_successor_of_that_pod_gets_a_wrong_value(holds: bool, replicas: int, grace_seconds: int) -> None:
    shop, web, rejected = put_after_undo(replicas, holds)
    others = [pod for pod in web.pods if pod is not rejected]
    shop.run(grace_seconds // STEP_SECONDS)
    web.remove(rejected)
    assert shop.finish().startswith("undone")
    assert [pod.name for pod in web.with_value] == [rejected.name]
    assert web.restarted_at is None
    assert web.ready == others


def test_a_pod_that_never_finishes_terminating_delays_the_canary_by_five_minutes_at_most() -> None:
    shop, web, _ = put_after_undo(3, holds=False)
    shop.run(330 // STEP_SECONDS)
    assert len(web.with_value) == 1
