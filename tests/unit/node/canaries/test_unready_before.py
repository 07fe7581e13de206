"""Pods that fail for another reason than the value on trial. The oracle is what the user is told."""

import pytest

from raftsafe.node.store import commands as c

from .cluster import Cluster
from .shop import Shop, Workload, wait_long

pytestmark = pytest.mark.slow

OTHER = "shop/other"


def stuck(replicas: int, unready: int, **spec) -> tuple[Shop, Workload]:
    """Start a canary for a StatefulSet whose lowest ordinals are not Ready with the previous value."""
    shop = Shop()
    web = Workload(shop, "web", replicas, "StatefulSet", **spec)
    shop.step(100)
    for pod in web.created[:unready]:
        pod.set_ready(False)
    shop.step(100)
    shop.begin()
    return shop, web


def to_delete(shop: Shop) -> list[tuple[str, tuple[str, ...]]]:
    return [(each.reason, each.blocking_pods) for each in shop.drivers[shop.leader].waiting(shop.record)]


@pytest.mark.parametrize(("replicas", "unready"), [(1, 1), (3, 3), (3, 2), (3, 1)])
def test_statefulset_that_waits_for_its_pods_names_them_and_undoes_nothing(replicas: int, unready: int) -> None:
    shop, web = stuck(replicas, unready)
    expected = [("stalled", tuple(f"web-{number}" for number in range(unready)))]
    shop.run(8)
    assert to_delete(shop) == expected
    wait_long(shop)
    shop.change_leader()
    wait_long(shop)
    assert (shop.outcome, to_delete(shop), len(web.created)) == ("running", expected, replicas)
    for pod in web.created[:unready]:
        pod.terminate()
    shop.run(8)
    assert len(web.created) == replicas, "no other pod is evicted meanwhile"
    for pod in web.created[:unready]:
        web.remove(pod)
    assert (shop.finish(), shop.record.skipped) == ("passed", ())
    assert all(pod in web.with_value for pod in web.pods)


def test_pod_that_turns_unready_after_the_eviction_undoes_nothing() -> None:
    shop, web = stuck(3, 0)
    web.can_create = False  # as the StatefulSet's controller behaves once web-0 is not Ready
    shop.until(lambda: len(web.pods) == 2)
    web.created[0].set_ready(False)
    wait_long(shop)
    assert to_delete(shop) == [("stalled", ("web-0",))]
    web.created[0].terminate()
    shop.run(8)
    web.remove(web.created[0])
    web.can_create = True
    assert shop.finish() == "passed"


def test_pod_below_the_unready_ordinal_goes_first() -> None:
    shop = Shop()
    web = Workload(shop, "web", 3, "StatefulSet")
    shop.step(100)
    web.created[1].set_ready(False)
    shop.begin()
    shop.until(lambda: web.with_value)
    assert [pod.name for pod in web.with_value] == ["web-0"]


def test_parallel_statefulset_is_not_held_up() -> None:
    shop, web = stuck(3, 1, podManagementPolicy="Parallel")
    shop.until(lambda: web.with_value, 20)
    assert [pod.name for pod in web.with_value] == ["web-2"] and not to_delete(shop)[0][1]


def write(cluster: Cluster, name: str, value: bytes, grant: str = "shop/web", canary: bool = False) -> None:
    content = {"fields": (("value", 1),), "generation": 1, "write_id": value, "sealed": value}
    cluster.do(c.Put, name=name, grants=(grant,), canary=canary, **content)


def undo_by_new_pod(cluster: Cluster, meanwhile=lambda: None) -> str:
    """Replace the only pod with one that crashes, and return what the undo adds to that."""
    cluster.put(b"two", canary=True)
    cluster.until(lambda: cluster.record.canary.accounts)
    cluster.listed[0].delete()
    cluster.step()
    new = cluster.create("web-new").start()
    cluster.run(3)
    meanwhile()
    new.crash()
    outcome, _, addition = cluster.finish().partition("; ")
    assert outcome == "undone: shop/web-new: container app exited with code 1"
    return addition


@pytest.mark.parametrize(
    ("change", "is_named"),
    [
        ("plain put", True),
        ("running canary", True),
        ("undone canary", True),
        ("canary without this pod", False),
        ("long ago", False),
        ("first version", False),
        ("not granted", False),
    ],
)
def test_undo_names_another_secret_that_has_changed_in_the_pod(change: str, is_named: bool) -> None:
    cluster = Cluster()
    cluster.create("web-0").start()
    grant = "shop/api" if change == "not granted" else "shop/web"
    write(cluster, OTHER, b"old", grant)
    if change != "first version":
        write(cluster, OTHER, b"new", grant, canary="canary" in change)
    if change == "long ago":
        cluster.step(3600)
    if change in ("running canary", "undone canary"):
        cluster.do(c.Admit, name=OTHER, index=cluster.store.get(OTHER).index, wave=1, account="shop/web")
    for driver in cluster.drivers.values():  # this test takes the steps of the other canary
        active = driver._active_canaries
        driver._active_canaries = lambda active=active: [each for each in active() if each.name != OTHER]

    def undo_other() -> None:
        if change == "undone canary":
            cluster.do(c.Undo, name=OTHER, if_version=2, why="it crashed")

    named = f"another suspect is {OTHER}, which has changed in that pod too"
    assert undo_by_new_pod(cluster, undo_other) == (named if is_named else "")


@pytest.mark.parametrize(
    ("failure", "seconds", "is_named"), [("crash", 20, True), ("unready", 100, True), ("crash", 200_000, False)]
)
def test_undo_says_that_the_workload_failed_before(failure: str, seconds: int, is_named: bool) -> None:
    cluster = Cluster()
    old = cluster.create("web-0").start()
    cluster.step(75)
    old.crash() if failure == "crash" else old.set_ready(False)
    cluster.step(seconds)
    named = "another suspect is Deployment shop/web itself, which also failed before it had this version"
    assert undo_by_new_pod(cluster) == (named if is_named else "")
