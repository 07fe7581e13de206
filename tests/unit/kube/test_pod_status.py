"""What is read from the status of a pod."""

from typing import Any

import pytest

from raftsafe.kube import pod_status
from raftsafe.model.kube.pod import decode


def pod(name: str = "safe-0", ready: str = "True", uid: str = "u", **status: Any) -> dict[str, Any]:
    return {
        "metadata": {"name": name, "uid": uid},
        "status": {"conditions": [{"type": "Ready", "status": ready}], **status},
    }


def container(name: str, **state: Any) -> dict[str, Any]:
    return {"name": name, "restartCount": 2, "state": state}


@pytest.mark.parametrize(
    ("status", "said"),
    [
        ({}, ""),
        ({"containerStatuses": [container("app", waiting={"reason": "PodInitializing"})]}, ""),
        (
            {"containerStatuses": [container("app", waiting={"reason": "ErrImagePull", "message": "not there"})]},
            "app: ErrImagePull not there",
        ),
        (
            {"initContainerStatuses": [container("raftsafe-sidecar", terminated={"reason": "Error", "exitCode": 3})]},
            "raftsafe-sidecar: Error with code 3",
        ),
        (
            {"conditions": [{"type": "PodScheduled", "status": "False", "message": "0/1 nodes fit"}]},
            "PodScheduled: 0/1 nodes fit",
        ),
        ({"reason": "DeadlineExceeded"}, "DeadlineExceeded"),
        ({"initContainerStatuses": [container("identity", terminated={"reason": "Completed", "exitCode": 0})]}, ""),
        (
            {
                "containerStatuses": [
                    {
                        **container("node", running={}),
                        "lastState": {"terminated": {"reason": "OOMKilled", "exitCode": 137}},
                    }
                ]
            },
            "node: OOMKilled with code 137",
        ),
        (
            {
                "initContainerStatuses": [
                    {
                        **container("identity", terminated={"reason": "Completed", "exitCode": 0}),
                        "lastState": {"terminated": {"reason": "Error", "exitCode": 70}},
                    }
                ]
            },
            "",
        ),
        (
            {
                "initContainerStatuses": [
                    container(
                        "identity",
                        terminated={
                            "reason": "Error",
                            "exitCode": 70,
                            "message": "a\nb: no key\nb: hint: restore it\n",
                        },
                    )
                ]
            },
            "identity: Error with code 70 b: no key hint: restore it",
        ),
    ],
)
def test_why_a_pod_does_not_run(status: dict[str, Any], said: str) -> None:
    assert pod_status.problem(pod(**status)) == said


def test_restarts_and_ends() -> None:
    assert pod_status.restarts(pod(containerStatuses=[container("app")])) == {"app": 2}
    assert [pod_status.ended(pod(phase=phase)) for phase in ("Running", "Failed", "Succeeded")] == [False, True, True]


AUDIT = '{"event":"cluster.status","hint: ":"x","seq":7,"mac":"0f"}'
CAUSE = "safe-node: wal-1.seg is damaged"


@pytest.mark.parametrize(
    ("log", "quoted"),
    [
        ([CAUSE, "hint: replace it", AUDIT], f"{CAUSE} hint: replace it"),
        (["INFO started", CAUSE, AUDIT, "hint: replace it", AUDIT], f"{CAUSE} hint: replace it"),
        ([CAUSE, "WARNING node a late line", "safe-node: the last audit lines could not be written"], CAUSE),
        (["Traceback (most recent call last):", "KeyError: 'term'", AUDIT], "KeyError: 'term'"),
        ([AUDIT[20:], AUDIT], ""),
        ([AUDIT[-3:], AUDIT], ""),
    ],
)
def test_the_cause_is_quoted_and_no_audit_line(log: list[str], quoted: str) -> None:
    ended = container("node", terminated={"reason": "Error", "exitCode": 70, "message": "\n".join(log)})
    assert pod_status.problem(pod(containerStatuses=[ended])) == f"node: Error with code 70 {quoted}".strip()


@pytest.mark.parametrize(
    ("reason", "containers", "abandoned"),
    [("", "True", True), ("ContainersNotReady", "False", False), ("ReadinessGatesNotReady", "True", False)],
)
def test_only_the_node_controller_makes_a_pod_unready_without_a_reason(reason, containers, abandoned) -> None:
    conditions = [
        {"type": "Ready", "status": "False", "reason": reason},
        {"type": "ContainersReady", "status": containers},
    ]
    assert decode({"status": {"conditions": conditions}}).status.is_abandoned is abandoned
