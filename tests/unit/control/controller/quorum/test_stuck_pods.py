"""Which pods and PVCs are recreated after an installation is corrected."""

from typing import Any

import pytest

from raftsafe.control.controller.quorum.stuck_pods import held_back, never_bound, stuck, uses_pvc

RUNS, PULLS = {"state": {"running": {}}}, {"state": {"waiting": {"reason": "ImagePullBackOff"}}}
CRASHES = {"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": {}}, "restartCount": 4}


def owner(lasting: bool = True, **update: Any) -> dict[str, Any]:
    spec = {"volumeClaimTemplates": [{}] if lasting else [], "updateStrategy": {"rollingUpdate": update}}
    return {
        "metadata": {"creationTimestamp": "2026-12-21T02:00:00Z"},
        "spec": spec,
        "status": {"updateRevision": "new"},
    }


def pod(revision: str, *containers: dict[str, Any]) -> dict[str, Any]:
    labels = {"controller-revision-hash": revision}
    statuses = [{"name": "node", **each} for each in containers]
    return {"metadata": {"labels": labels}, "spec": {}, "status": {"containerStatuses": statuses}}


@pytest.mark.parametrize(
    ("found", "lasting", "replaced"),
    [
        (pod("old", PULLS), True, True),
        (pod("old"), True, True),  # no machine has it yet
        (pod("old", CRASHES), True, True),
        (pod("old", RUNS), True, False),  # a voter, ready or not
        (pod("old", CRASHES, {"name": "extra", **RUNS}), True, True),
        (pod("new", PULLS), True, False),
        (pod("old", PULLS), False, True),
        (pod("old", CRASHES), False, False),  # its data would go with it
    ],
)
def test_only_a_pod_whose_node_is_not_running_is_replaced(found, lasting, replaced):
    assert list(held_back(owner(lasting), [found])) == ([found] if replaced else [])
    assert list(held_back(owner(lasting, partition=2), [found])) == []


def test_never_bound_pvc_of_an_earlier_statefulset_is_selected():
    old, new = "2026-12-21T01:00:00Z", "2026-12-21T02:00:01Z"

    def claim(made: str, phase: str, **spec: Any) -> dict[str, Any]:
        return {"metadata": {"creationTimestamp": made}, "spec": spec, "status": {"phase": phase}}

    unbound = claim(old, "Pending")
    others = [claim(old, "Bound", volumeName="v"), claim(old, "Pending", volumeName="v"), claim(new, "Pending")]
    assert list(never_bound(owner(), [unbound, *others])) == [unbound]


def test_pod_that_uses_a_pvc_is_found():
    found = {"spec": {"volumes": [{"emptyDir": {}}, {"persistentVolumeClaim": {"claimName": "data-safe-1"}}]}}
    assert uses_pvc(found, "data-safe-1") and not uses_pvc(found, "data-safe-0") and not uses_pvc({"spec": {}}, "x")


def running(revision: str, ready: str = "True", containers: str = "True") -> dict[str, Any]:
    """Return a pod whose conditions last changed at time 0."""
    member = pod(revision, RUNS)
    member["status"]["conditions"] = [
        {"type": kind, "status": status, "lastTransitionTime": "1970-01-01T00:00:00Z"}
        for kind, status in (("Ready", ready), ("ContainersReady", containers))
    ]
    return member


@pytest.mark.parametrize(
    ("first", "second", "seconds", "deleted"),
    [
        (running("old", "False", "False"), running("old"), 120, True),
        (running("old", "False", "False"), running("old"), 119, False),
        (running("new", "False", "False"), running("old"), 120, False),
        (running("old", "False", "True"), running("old"), 120, False),
        (running("old", "False", "False"), running("old", "False", "False"), 120, False),
    ],
    ids=["outdated", "catching-up", "updated", "on-a-failed-node", "no-ready-majority"],
)
def test_a_pod_that_stays_unready_is_updated_first(first, second, seconds, deleted):
    assert stuck(owner(), [first, second, running("old")], seconds * 1000) == ([first] if deleted else [])
