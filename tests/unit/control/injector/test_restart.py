"""`raftsafe.io/notify: restart` at admission, and the message for a pod that nothing would restart."""

import pytest

from raftsafe.model.kube.workloads import RESTARTED_AT

from .webhook import ask, denial, injected, pod

ASKED = {"raftsafe.io/notify": "restart"}


def warned(kind: str) -> list[str]:
    asked = pod(ASKED)
    if kind:
        asked["metadata"]["ownerReferences"] = [
            {"kind": "Node", "name": "n"},
            {"kind": kind, "name": "x", "controller": True},
        ]
    response = ask(asked)
    assert response["allowed"]
    return response.get("warnings", [])


@pytest.mark.parametrize("kind", ["ReplicaSet", "StatefulSet", "DaemonSet"])
def test_restart_of_a_supported_workload_causes_no_warning(kind):
    assert warned(kind) == []


@pytest.mark.parametrize(
    ("kind", "said"), [("Task", "a pod of Task x is not"), ("", "a pod without a workload is not")]
)
def test_restart_without_a_supported_workload_causes_a_warning(kind, said):
    (warning,) = warned(kind)
    assert said in warning


def test_restart_in_init_mode_is_denied():
    assert "in mode init" in denial(pod({**ASKED, "raftsafe.io/mode": "init"}))


def test_pod_of_a_restarted_workload_is_injected():
    assert not RESTARTED_AT.startswith("raftsafe.io/"), "the webhook of 0.11.0 would deny it after a rollback"
    assert injected(pod({RESTARTED_AT: "2030-01-01T00:00:00Z"}))["spec"] == injected(pod({}))["spec"]
