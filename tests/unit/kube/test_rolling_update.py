"""The first step of a rolling update, and when a rollout is complete."""

import pytest

from raftsafe.model.kube import rolling_update


def workload(kind, replicas, strategy=None, /, **status):
    key = "strategy" if kind == "Deployment" else "updateStrategy"
    status = {"observedGeneration": 2, "desiredNumberScheduled": replicas, **status}
    return {"metadata": {"generation": 2}, "spec": {"replicas": replicas, key: strategy}, "status": status}


@pytest.mark.parametrize(
    ("kind", "replicas", "rolling", "stopped", "started"),
    [
        ("Deployment", 1, {}, 0, 1),
        ("Deployment", 10, {}, 2, 5),
        ("Deployment", 3, {"maxSurge": 0, "maxUnavailable": "10%"}, 1, 1),
        ("Deployment", 4, {"maxUnavailable": "100%"}, 4, 4),
        ("StatefulSet", 3, {}, 1, 1),
        ("StatefulSet", 3, {"maxUnavailable": 3, "partition": 1}, 2, 2),
        ("DaemonSet", 3, {"maxUnavailable": "50%"}, 2, 2),
        ("DaemonSet", 1, {"maxSurge": 1, "maxUnavailable": 0}, 0, 1),
    ],
)
def test_first_step_rounds_as_kubernetes_does(kind, replicas, rolling, stopped, started):
    step = rolling_update.first_step(kind, workload(kind, replicas, {"rollingUpdate": rolling}))
    assert (step.stopped, step.started) == (stopped, started)


@pytest.mark.parametrize(
    ("kind", "replicas", "strategy", "expected"),
    [
        ("Deployment", 2, None, False),
        ("Deployment", 1, {"type": "Recreate"}, False),
        ("Deployment", 3, {"type": "Recreate"}, True),
        ("Deployment", 3, {"rollingUpdate": {"maxUnavailable": "100%"}}, True),
        ("StatefulSet", 2, None, True),
        ("StatefulSet", 3, None, False),
    ],
)
def test_update_of_several_pods_that_spares_none(kind, replicas, strategy, expected):
    assert rolling_update.first_step(kind, workload(kind, replicas, strategy)).spares_no_pod == expected


@pytest.mark.parametrize(
    "lagging", [{"observedGeneration": 1}, {"updatedReplicas": 1}, {"availableReplicas": 1}, {"replicas": 3}]
)
def test_rollout_is_complete_only_with_all_pods_updated_and_available(lagging):
    complete = {"replicas": 2, "updatedReplicas": 2, "availableReplicas": 2}
    assert rolling_update.is_rolled_out("Deployment", workload("Deployment", 2, **complete))
    assert not rolling_update.is_rolled_out("Deployment", workload("Deployment", 2, **complete | lagging))
