"""`raftsafe.io/notify: restart` at admission, and the message for a pod that nothing would restart."""

import pytest

from .webhook import ask, denial, pod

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
