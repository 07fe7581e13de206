"""safe-control reports why an update waits, and continues it while the StatefulSet controller backs off."""

from typing import Any

import pytest

from raftsafe.control.controller.quorum.stuck_pods import STUCK_TIMEOUT_SECONDS
from raftsafe.control.controller.quorum.update_events import HoldReporter
from raftsafe.control.controller.replacement import read
from raftsafe.control.controller.tasks import PeriodicTask, Tasks
from raftsafe.kube.api import utc_now

from ..members import Members

ALL = ["safe-0", "safe-1", "safe-2"]


@pytest.fixture
def members(api: Any) -> Members:
    return Members(api)


@pytest.fixture
def pods_after_a_while(members: Any) -> Any:
    """Runs safe-control for as long as it takes to delete a stuck pod, and returns the remaining pods."""
    unused: Any = None
    parts = unused, unused, members, unused, unused, unused
    tasks = Tasks(members.api, *parts, "raftsafe", str, lambda: members.now, disruptions=members.check)

    def run() -> list[str]:
        tasks.do(PeriodicTask.MEMBERS)
        members.sleep(STUCK_TIMEOUT_SECONDS)
        tasks.do(PeriodicTask.MEMBERS)
        assert members.cluster.denied == []
        return members.pods()

    return run


def events(members: Members) -> list[str]:
    found = members.cluster.list("", "events", "raftsafe", "", "")
    assert all((each["reason"], each["involvedObject"]["kind"]) == ("UpdateWaiting", "StatefulSet") for each in found)
    return [each["message"] for each in found]


def test_update_waits_with_an_event_and_continues_without_a_change_to_any_pod(members, pods_after_a_while):
    members.update()
    for name in ("safe-0", "safe-1"):
        members.silent = {name}
        assert pods_after_a_while() == ALL
        (message,) = events(members)
        assert f"before it deletes safe-2, to protect the quorum: {name} is not responding" in message
    members.silent = set()
    assert pods_after_a_while() == ["safe-0", "safe-1"]
    assert pods_after_a_while() == ["safe-0", "safe-1"], "the next pod waits for this one"


def test_event_names_the_unready_pods_if_the_members_were_not_asked(members):
    members.update()
    members.put_pod("safe-0", ready="False")
    owner, pods = read.statefulset(members.api, "raftsafe"), read.pods(members.api, "raftsafe")
    HoldReporter(members.api).report(owner, pods.values(), 0.0)
    (message,) = events(members)
    assert "safe-0 is not ready" in message


def test_member_that_fails_just_before_the_deletion_prevents_it(members, pods_after_a_while):
    members.update()
    requests = iter(range(100))
    members.on_request = lambda: next(requests) >= 4 and members.silent.add("safe-0")  # after two whole checks
    assert pods_after_a_while() == ALL


@pytest.mark.parametrize(
    "spec",
    [{"updateStrategy": {"type": "OnDelete"}}, {"updateStrategy": {"rollingUpdate": {"partition": 3}}}],
    ids=["on-delete", "partition"],
)
def test_paused_update_stays_paused(members, pods_after_a_while, spec):
    members.update(**spec)
    assert (pods_after_a_while(), events(members)) == (ALL, [])


def test_update_keeps_min_ready_seconds(members, pods_after_a_while):
    members.update(minReadySeconds=3600)
    members.put_pod("safe-2", revision="new", since=utc_now())
    assert pods_after_a_while() == ALL
    members.put_pod("safe-2", revision="new")
    assert pods_after_a_while() == ["safe-0", "safe-2"]


def test_copy_of_a_pod_is_not_taken_for_a_surplus_member(members, pods_after_a_while):
    members.update()
    members.put_pod("safe-debug")
    assert pods_after_a_while() == ["safe-0", "safe-1", "safe-debug"]


def test_running_pod_that_stays_unready_is_updated_first_but_only_on_proof(members, pods_after_a_while):
    members.update()
    members.put_pod("safe-0", ready="False")
    members.silent = {"safe-1"}
    assert pods_after_a_while() == ALL
    members.silent = set()
    assert pods_after_a_while() == ["safe-1", "safe-2"]


def test_pods_that_never_started_are_repaired_without_any_member(members, pods_after_a_while):
    members.update()
    members.silent = set(ALL)
    for name in ALL:
        members.put_pod(name, ready="False", node={"state": {"waiting": {}}})
    assert pods_after_a_while() == []
