"""Changes that reach a pod in a canary while its application is still starting."""

import pytest

from raftsafe.node.canaries.progress import PROGRESS_TIMEOUT_SECONDS
from raftsafe.node.store import commands as c

from .cluster import Cluster, Pod, admitted, first_wave
from .world import NAME

REFUSED = "POST http://127.0.0.1:8080/reload: connection refused"


class SlowPod(Pod):
    """Its sidecar has sent no receipt for a minute, as while each notification fails with the same error."""

    def receipt(self):
        receipt = super().receipt()
        self.sidecar.at_ms -= 60_000
        return self.sidecar.receipt(receipt.node)


def join(cluster: Cluster) -> None:
    content = {"fields": (("value", 1),), "generation": 1, "write_id": b"three", "sealed": b"three"}
    cluster.do(c.Put, name=NAME, grants=None, canary=True, purpose="join", **content)
    assert (cluster.record.version, cluster.record.trying.before) == (3, 1)


def create_in_last_wave() -> tuple[Cluster, Pod]:
    cluster, _, _ = first_wave()
    cluster.until(lambda: cluster.record.canary.wave == 3)
    cluster.listed.append(SlowPod(cluster, "web-new", "web", "ReplicaSet", False, {"periodSeconds": 1}))
    return cluster, cluster.listed[-1]


def notified_while_starting(error: str = REFUSED) -> tuple[Cluster, Pod]:
    cluster, new = create_in_last_wave()
    new.start(ready=False)
    cluster.run(3)
    join(cluster)
    new.report = {"notify": error, "unwell": error}
    return cluster, new


@pytest.mark.parametrize("leader", ["safe-0", "safe-1"])
def test_canary_waits_for_a_starting_pod_that_refuses_the_notification_of_a_patch(leader: str) -> None:
    cluster, new = notified_while_starting()
    cluster.run(20)
    cluster.leader = leader
    cluster.run(20)
    assert cluster.outcome == "running"
    new.set_ready(True)
    cluster.run(5)
    cluster.leader = "safe-0"
    cluster.run(5)
    assert cluster.outcome == "running", "the sidecar has not retried yet"
    new.report = {}
    cluster.run(15)
    assert cluster.outcome == "passed"


def test_ready_pod_that_still_refuses_the_notification_undoes_the_value() -> None:
    cluster, new = notified_while_starting()
    cluster.run(5)
    new.set_ready(True)
    cluster.run(25)
    assert cluster.outcome == f"undone: shop/web-new: {REFUSED}"


def test_pod_that_never_finishes_starting_undoes_the_value() -> None:
    cluster, _ = notified_while_starting()
    for _ in range(int(PROGRESS_TIMEOUT_SECONDS) // 10 + 4):
        cluster.step(10)
    assert cluster.outcome.startswith("undone: shop/web-new") and "has not reported healthy" in cluster.outcome


def test_starting_pod_that_rejects_the_notification_undoes_the_value() -> None:
    cluster, _ = notified_while_starting("the answer was 500")
    cluster.run(3)
    assert cluster.outcome == "undone: shop/web-new: the answer was 500"


def test_starting_pod_does_not_hide_the_failure_of_another_pod_on_its_node() -> None:
    cluster, new = notified_while_starting()
    other = cluster.create("web-other", restart=False)
    other.node = new.node
    other.start().report = {"unwell": "the answer was 503"}
    cluster.run(3)
    assert cluster.outcome == "undone: shop/web-other: the answer was 503"


def test_pod_that_is_scheduled_just_after_a_patch_has_not_lost_readiness() -> None:
    cluster, new = create_in_last_wave()
    cluster.run(2)
    join(cluster)
    new.set_ready(False)  # the kubelet's first status
    new.start(ready=False)
    cluster.run(4)
    assert cluster.outcome == "running"
    new.set_ready(True)
    cluster.run(15)
    assert cluster.outcome == "passed"


def test_restarted_pod_may_refuse_its_health_check_until_it_has_started() -> None:
    cluster, (old,) = admitted(1)
    new = cluster.create("web-new").start(ready=False)
    new.report = {"told": 0, "unwell": "GET http://127.0.0.1:8080/healthz: connection refused"}
    cluster.run(40)
    new.set_ready(True)
    new.report = {}
    old.delete()
    assert cluster.finish() == "passed"
