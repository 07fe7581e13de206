"""Which pods `safe rollout resume --check` checks, and when a result counts. Each check ends at the time 10."""

import dataclasses

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.cli.rollouts.check_results import FailedCheck, NoPod, Passed, Results, Target
from raftsafe.cli.rollouts.summary import summarize
from raftsafe.client.merge import Rollout
from raftsafe.model.api.answers import HIDDEN, CanaryWorkload, Pause, PausedWorkload, Standing, blamed_namespace

from ....fakes.answers import made

WEB = PausedWorkload(workload="shop/StatefulSet/web", pod="shop/web-0", uid="1")
WORKER = PausedWorkload(workload="shop/Deployment/worker", pod="shop/worker-a", uid="2")
NO_WEB = PausedWorkload(workload=WEB.workload)
NO_WORKER = PausedWorkload(workload=WORKER.workload)


def paused(*workloads: PausedWorkload, complete: bool = True, age_ms: int = 500, connected: bool = True) -> Rollout:
    names = tuple(each.pod for each in workloads if each.pod)
    pods = [made(Standing, namespace="shop", pod=name.partition("/")[2], connected=connected) for name in names]
    pause = Pause(pods=names, complete=complete, workloads=workloads, age_ms=age_ms)
    return Rollout(name="shop/key", version=2, pods=pods, absent=[], failures=[], pause=pause)


def from_old_store(rollout: Rollout) -> Rollout:
    return dataclasses.replace(rollout, pause=replace(rollout.pause, workloads=UNSET, age_ms=None))


def check(results: Results, rollout: Rollout, exit_code: int) -> str:
    target = results.next_step(rollout, 9)
    assert isinstance(target, Target)
    results.add(target, exit_code, 10)
    return target.pod


def test_each_pod_is_checked_when_it_is_ready_and_all_must_pass():
    results = Results([])
    early = paused(WEB, NO_WORKER, complete=False)
    assert check(results, early, 0) == WEB.pod
    assert results.next_step(early, 11) is None
    assert check(results, paused(WEB, WORKER), 0) == WORKER.pod
    assert results.next_step(paused(WEB, WORKER), 11) == Passed(unchecked=())


def test_failure_does_not_wait_for_other_workloads_and_begins_with_its_pod():
    results = Results([])
    early = paused(WEB, NO_WORKER, complete=False)
    check(results, early, 7)
    failure = results.next_step(early, 11)
    assert failure == FailedCheck(WEB.pod, 7)
    assert blamed_namespace(failure.why) == "shop"


@pytest.mark.parametrize(
    "option", ["web", "statefulset/web", "sts/web", "statefulset.apps/web", "shop/web", "shop/StatefulSet/web"]
)
@pytest.mark.parametrize("rollout", [paused(WORKER, WEB), paused(WEB, NO_WORKER, complete=False)])
def test_only_the_named_workload_is_checked_and_the_other_is_named(option, rollout):
    results = Results([option])
    assert check(results, rollout, 0) == WEB.pod
    assert results.next_step(rollout, 11) == Passed(unchecked=(WORKER.workload,))


@pytest.mark.parametrize("option", ["web", "work", "other/worker", "StatefulSet/worker"])
def test_each_named_workload_needs_a_pod(option):
    results = Results(["worker", option])
    check(results, paused(WORKER, NO_WEB), 0)
    assert results.next_step(paused(WORKER, NO_WEB, complete=False), 11) is None
    assert results.next_step(paused(WORKER, NO_WEB), 11) == NoPod()


def test_spared_and_hidden_workloads_count_as_unchecked():
    hidden = PausedWorkload(workload=f"{HIDDEN}/a", pod=f"{HIDDEN}/b")
    results = Results([])
    assert results.next_step(paused(hidden), 9) == NoPod()
    rollout = paused(hidden, WORKER, NO_WEB)
    assert check(results, rollout, 0) == WORKER.pod
    assert results.next_step(rollout, 11) == Passed(unchecked=(hidden.workload, WEB.workload))


@pytest.mark.parametrize("first_code", [0, 1])
@pytest.mark.parametrize("name", ["shop/web-0", "shop/web-1"])
def test_successor_decides_for_a_pod_that_was_removed_during_its_check(name, first_code):
    results = Results(["web"])
    check(results, paused(WEB), first_code)
    assert results.next_step(paused(WEB, age_ms=20_000), 25) is None, "this list is from before the check ended"
    assert results.next_step(paused(NO_WEB), 30) is None
    later = paused(replace(WEB, pod=name, uid="3"))
    assert check(results, later, 1 - first_code) == name
    expected = Passed(unchecked=()) if first_code else FailedCheck(name, 1)
    assert results.next_step(later, 40) == expected


def test_another_workload_does_not_make_up_for_a_failure():
    results = Results([])
    check(results, paused(WEB, WORKER), 1)
    check(results, paused(WORKER, NO_WEB), 0)
    assert results.next_step(paused(WORKER, NO_WEB), 11) is None


def test_failure_counts_only_while_its_pod_is_connected():
    results = Results([])
    check(results, paused(WEB), 1)
    assert results.next_step(paused(WEB, connected=False), 11) is None
    assert results.next_step(paused(WEB), 12) == FailedCheck(WEB.pod, 1)


def test_older_store_gets_time_to_notice_a_removal():
    rollout = from_old_store(paused(WEB))
    results = Results([])
    check(results, rollout, 1)
    assert results.next_step(rollout, 11) is None
    assert results.next_step(rollout, 15) == FailedCheck(WEB.pod, 1)


@pytest.mark.parametrize("complete", [True, False])
def test_pause_that_waits_for_a_person_is_not_said_to_wait_for_an_observation(complete):
    waiting = [CanaryWorkload(workload=WEB.workload, reason="observed")]
    rollout = dataclasses.replace(paused(WEB, complete=complete), waiting=waiting)
    assert ("is being observed" in summarize(rollout)) == (not complete)


@pytest.mark.parametrize(
    ("wanted", "concerned", "unaffected", "verdict"),
    [
        (["web"], [], [WEB], Passed(unchecked=())),
        (["web"], [WORKER], [WEB], Passed(unchecked=(WORKER.workload,))),
        ([], [], [WEB], Passed(unchecked=())),
        (["wbe"], [WORKER], [WEB], None),
        (["web"], [NO_WEB], [WORKER], None),
        (["web", "worker"], [NO_WORKER], [WEB], None),
        ([], [NO_WORKER], [WEB], None),
        ([], [], [], None),
    ],
)
def test_only_a_workload_that_does_not_read_the_change_needs_no_pod(wanted, concerned, unaffected, verdict):
    workloads = {each.workload for each in unaffected}
    assert Results(wanted).verdict_without(paused(*concerned).pause, workloads) == verdict
