"""A wrong value stops at one pod, in each way that a pod can fail with it.

The README promises this, so its test command runs these tests. Do not mark them `slow`.
"""

from collections.abc import Callable

import pytest

from raftsafe.node.canaries.health import MIN_STARTUP_SECONDS
from raftsafe.node.canaries.progress import PROGRESS_TIMEOUT_SECONDS

from .cluster import Cluster, Pod, admitted, first_wave, restarting
from .shop import STEP_SECONDS, Shop, Workload


def test_one_of_three_replicas_gets_it_and_the_others_stay_ready() -> None:
    shop = Shop()
    web = Workload(shop, "web", replicas=3)
    shop.begin()
    web.fails_after = 3 * STEP_SECONDS
    assert shop.finish().startswith(f"undone: shop/{web.with_value[0].name}: ")
    assert (len(web.with_value), web.fewest_ready) == (1, 2)


def lose_readiness(pod: Pod) -> None:
    pod.set_ready(False)


@pytest.mark.parametrize("new_leader", ["safe-0", "safe-1"])
@pytest.mark.parametrize(("failure", "why"), [(lose_readiness, "lost readiness"), (Pod.crash, "exited with code 1")])
def test_failure_of_a_ready_pod_undoes_the_value(failure: Callable[[Pod], None], why: str, new_leader: str) -> None:
    cluster, first, others = first_wave()
    failure(first)
    cluster.leader = new_leader
    cluster.run(4)
    assert cluster.outcome.startswith(f"undone: shop/{first.name}: ") and why in cluster.outcome
    assert not any(2 in pod.versions for pod in others)


def test_crash_of_a_new_pod_undoes_the_value_and_old_pods_never_get_it() -> None:
    cluster, old = admitted()
    new = cluster.create("web-new").start(ready=False)
    new.crash()
    cluster.run(4)
    assert cluster.outcome == "undone: shop/web-new: container app exited with code 1"
    assert [pod.versions for pod in (*old, new)] == [[1, 3], [1, 3], [2, 3]]
    assert restarting(cluster) == "" and cluster.create("web-later").start().versions == [3]


def test_new_pod_that_never_becomes_ready_undoes_the_value() -> None:
    cluster, _ = admitted()
    cluster.create("web-new").start(ready=False)
    cluster.run(int(MIN_STARTUP_SECONDS) - 1)
    assert cluster.outcome == "running"
    cluster.run(6)
    assert "shop/web-new: it started with this version, and was not Ready" in cluster.outcome


def test_failed_verify_undoes_the_value_although_the_pod_is_ready() -> None:
    cluster, _ = admitted()
    cluster.create("web-new").start().report = {"unwell": "the answer was 503"}
    cluster.run(3)
    assert cluster.outcome == "undone: shop/web-new: the answer was 503"


@pytest.mark.extended
def test_ready_pod_that_never_passes_verify_does_not_pass() -> None:
    cluster, (old,) = admitted(1)
    cluster.create("web-new").start().report = {"told": 0}
    old.delete()
    cluster.run(int(PROGRESS_TIMEOUT_SECONDS) + 5)
    assert "its sidecar has not reported it healthy" in cluster.outcome


@pytest.mark.parametrize("spec", [{}, {"restartPolicy": "Always"}])
def test_init_container_that_hangs_fails_the_canary(spec: dict[str, str]) -> None:
    cluster = Cluster()
    cluster.create("web-0").start()
    cluster.put(b"two", canary=True)
    cluster.until(lambda: cluster.record.canary.restarting)
    new = cluster.create("web-new").start(ready=False)
    new.container["state"] = {"waiting": {"reason": "PodInitializing"}}
    new.add_init_container(**spec).update(ready=False, started=False)
    assert "was not Ready" in cluster.finish()
