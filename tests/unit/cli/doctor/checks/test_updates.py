"""Doctor reports a rolling update that waits, and only one that does."""

from typing import Any

import pytest

from raftsafe.cli.doctor.facts import Facts

from ..healthy import facts, installed, levels, pod, said


def store(*states: str, replicas: int = 3, strategy: dict[str, Any] | None = None, **more: Any) -> Facts:
    """`states`: of each pod, its revision, followed by "down" if it is not ready; or "missing"."""
    pods = []
    for ordinal, state in enumerate(states):
        member = pod(f"safe-{ordinal}", **({"status": {}} if state.endswith("down") else {}))
        member["metadata"]["labels"] = {"controller-revision-hash": state.split()[0]}
        pods += [] if state == "missing" else [member]
    documents = dict(installed().documents)
    spec = documents["StatefulSet safe"]["spec"] | {"replicas": replicas, "updateStrategy": strategy}
    documents["StatefulSet safe"] = {"spec": spec, "status": {"updateRevision": "new"}}
    return facts(installed=installed(documents=documents, pods=pods, **more))


@pytest.mark.parametrize(
    ("states", "operation", "target"),
    [
        (("old down", "old", "old"), "the rolling update", "safe-2"),
        (("missing", "old", "new"), "the rolling update", "safe-1"),
        (("new down", "new", "new", "new", "new"), "scaling down", "safe-4"),
    ],
)
def test_a_waiting_update_is_reported_with_the_pod_that_it_waits_for(states, operation, target):
    expected = f"{operation} waits before it deletes {target}, to protect the quorum: safe-0 is not ready ->"
    assert levels(store(*states), "updates") == ["warn"]
    assert said(store(*states), "updates").startswith(expected)


@pytest.mark.parametrize(
    ("states", "strategy"),
    [
        (("old", "old", "old"), None),
        (("old", "old", "new down"), None),
        (("new down", "new", "new"), None),
        (("old down", "old", "old"), {"rollingUpdate": {"partition": 3}}),
        (("old down", "old", "old"), {"type": "OnDelete"}),
    ],
)
def test_an_update_that_proceeds_is_finished_or_is_paused_is_not_reported(states, strategy):
    assert levels(store(*states, strategy=strategy), "updates") == ["ok"]


@pytest.mark.parametrize(
    ("reason", "message"),
    [("FailedDelete", "delete Pod safe-2 failed: a webhook"), ("UpdateWaiting", "it deletes safe-2, safe-1 is silent")],
)
def test_a_denial_is_quoted_until_its_pod_is_updated(reason, message):
    events = [{"involvedObject": {"kind": "StatefulSet", "name": "safe"}, "reason": reason, "message": message}]
    assert f"{message} -> it continues" in said(store("old", "old", "old", warnings=events), "updates")
    assert levels(store("old", "old", "new", warnings=events), "updates") == ["ok"]


def test_a_wait_for_safe_control_is_reported_with_a_way_around_it():
    finding = said(store("old", "old", "old", control=[]), "updates")
    assert "safe-control, which checks the members, has no ready replica" in finding and "delete pod safe-2" in finding


def test_scaling_to_zero_is_not_said_to_wait_for_safe_control():
    finding = said(store("old", "old", "old", replicas=0, control=[]), "updates")
    assert "safe-2 still runs" in finding and "delete pods -l " in finding and "safe-control" not in finding


def test_a_denial_from_an_earlier_update_is_not_reported():
    event = {"involvedObject": {"kind": "StatefulSet", "name": "safe"}, "reason": "FailedDelete"}
    event |= {"message": "delete Pod safe-1 failed", "lastTimestamp": "2026-01-01T10:00:00Z"}
    updating = store("old", "old", "new", warnings=[event])
    for created, level in (("09:59", "warn"), ("10:01", "ok")):
        updating.installed.pods[1]["metadata"]["creationTimestamp"] = f"2026-01-01T{created}:00Z"
        assert levels(updating, "updates") == [level]


def test_a_wait_for_a_member_and_for_safe_control_names_both():
    finding = said(store("old down", "old", "old", control=[]), "updates")
    assert "safe-0 is not ready" in finding and "safe-control, which checks the members, has no ready" in finding
    assert "safe-control updates that pod first" not in finding
