"""A wrong value stops at one pod, in each way that a pod can fail with it.

The README promises this, so its test command runs these tests. Do not mark them `slow`.
"""

import pytest

from raftsafe.model.canaries import Cause

from .apps import SHAPES
from .cluster import Cluster
from .pods import LATE, OLD, REJECTED, RIGHT, WRONG

FAILURES = {
    "held": ({"check": "key"}, WRONG, Cause.CHECK_FAILED),
    "not held": ({"check": "key", "hold": False}, WRONG, Cause.CHECK_FAILED),
    "reloading": ({"check": "key", "notify": "http"}, WRONG, Cause.CHECK_FAILED),
    "crash": ({"symptom": "crash"}, WRONG, Cause.CRASHED),
    "late crash": ({"check": "key"}, LATE, Cause.CRASHED),
    "late crash after a reload": ({"notify": "http"}, LATE, Cause.CRASHED),
    "never Ready": ({"symptom": "unready"}, WRONG, Cause.NEVER_READY),
    "lost readiness": ({"symptom": "unready", "symptom_seconds": 20}, WRONG, Cause.LOST_READINESS),
}


@pytest.mark.parametrize("failure", FAILURES)
def test_it_reaches_one_of_three_replicas(failure):
    settings, value, cause = FAILURES[failure]
    cluster = Cluster()
    web = cluster.add(**settings)
    cluster.put(value)
    assert cluster.finish() == "undone"
    (first,) = web.reached(value)
    assert (cluster.verdict().cause, cluster.verdict().pod) == (cause, first.full_name)
    assert web.fewest_ready >= 2
    cluster.until(lambda: web.runs_with(OLD))


def test_a_held_pod_costs_no_serving_pod_and_shields_the_other_workloads():
    cluster = Cluster()
    others = [cluster.add("jobs", 2), cluster.add("cache", 1, notify="http")]
    web = cluster.add(check="key")
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
    assert cluster.why() == f"shop/web-3: {REJECTED}; the pod was held, and never became Ready"
    assert cluster.seconds <= 50
    assert web.fewest_ready == 3
    assert not any(app.reached(WRONG) or app.restarts for app in others)


WITHOUT_SPARE_PODS = [("recreate", 2), ("recreate", 8), ("stateful", 2), ("parallel", 2), ("daemon", 2)]


@pytest.mark.parametrize(("shape", "replicas"), WITHOUT_SPARE_PODS)
@pytest.mark.parametrize("value", [WRONG, LATE])
def test_old_pods_keep_serving_although_an_update_would_stop_them_all(shape, replicas, value):
    cluster = Cluster()
    web = cluster.add("web", replicas, check="key", **SHAPES[shape])
    cluster.put(value)
    assert cluster.finish() == "undone"
    cluster.until(lambda: web.runs_with(OLD))
    assert len(web.reached(value)) == 1
    assert web.fewest_ready == replicas - 1 and web.restarts == 0


@pytest.mark.parametrize(("shape", "replicas"), WITHOUT_SPARE_PODS)
def test_old_pods_keep_serving_if_a_user_undoes_a_healthy_first_pod(shape, replicas):
    cluster = Cluster()
    web = cluster.add("web", replicas, check="key", **SHAPES[shape])
    cluster.put(RIGHT)
    cluster.run(50)
    cluster.undo()
    cluster.until(lambda: web.runs_with(OLD))
    assert len(web.reached(RIGHT)) == 1 and web.fewest_ready == replicas - 1


@pytest.mark.parametrize("symptom", ["", "unready", "crash"])
def test_a_check_that_ignores_the_key_does_not_vouch_for_a_wrong_one_after_a_revocation(symptom):
    cluster = Cluster()
    cluster.add(check="key", symptom=symptom)
    cluster.add("api", 2, check="ok")
    cluster.is_old_key_revoked = True
    cluster.run(10)
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
