"""The reason of an undo points to a probe, because the exit code of a container that fails it misleads."""

from typing import Any

import pytest

from raftsafe.model.kube.pod import decode
from raftsafe.node.kube import health

CREATED, STARTED, ENDED = (f"2026-01-01T00:00:{second}Z" for second in (10, 12, 30))


def last_crash(code: int = 137, reason: str = "Error", probe: str = "startupProbe", unready: str = CREATED) -> str:
    ended = {"exitCode": code, "reason": reason, "startedAt": STARTED, "finishedAt": ENDED}
    state = {
        "name": "web",
        "restartCount": 1,
        "state": {"running": {"startedAt": ENDED}},
        "lastState": {"terminated": ended},
    }
    conditions = [{"type": "Ready", "status": "False", "lastTransitionTime": unready}]
    pod = decode(
        {
            "metadata": {},
            "spec": {"containers": [{"name": "web", probe: {"exec": {"command": ["check"]}}}]},
            "status": {"phase": "Running", "conditions": conditions, "containerStatuses": [state]},
        }
    )
    status = health.of(pod)
    assert status is not None
    return status.last_crash


@pytest.mark.parametrize(("code", "reason"), [(137, "Error"), (143, "Error"), (0, "Completed")])
def test_container_that_was_stopped_before_it_was_ready(code: int, reason: str) -> None:
    assert last_crash(code, reason) == f"container web was probably stopped by its startup probe (exit code {code})"


@pytest.mark.parametrize("unready", [CREATED, ENDED])
def test_container_that_was_stopped_and_has_a_liveness_probe(unready: str) -> None:
    said = last_crash(0, "Completed", "livenessProbe", unready)
    assert said == "container web was probably stopped by its liveness probe (exit code 0)"


@pytest.mark.parametrize(
    "other", [{"code": 1}, {"reason": "OOMKilled"}, {"probe": "readinessProbe"}, {"unready": ENDED}], ids=str
)
def test_probe_is_not_blamed_for_other_exits(other: dict[str, Any]) -> None:
    assert last_crash(**other) == f"container web exited with code {other.get('code', 137)}"
