"""Which pods `safe rollout resume --check` checks, and when a result counts."""

import pytest
from msgspec.structs import replace

from raftsafe.cli.rollouts.check_results import FailedCheck, NoPod, Passed, Results, Target
from raftsafe.client.merge import Rollout
from raftsafe.model.api.answers import HIDDEN, Pause, PausedWorkload, Standing

from ....fakes.answers import made

WEB = PausedWorkload(workload="shop/StatefulSet/web", pod="shop/web-0", uid="1")
WORKER = PausedWorkload(workload="shop/Deployment/worker", pod="shop/worker-a", uid="2")
NO_WEB = PausedWorkload(workload=WEB.workload)
NO_WORKER = PausedWorkload(workload=WORKER.workload)


def paused(*workloads: PausedWorkload, complete: bool = True, **standing: object) -> Rollout:
    names = tuple(each.pod for each in workloads if each.pod)
    reported = {"namespace": "shop", "connected": True, "version": 2} | standing
    pods = [made(Standing, pod=name.partition("/")[2], **reported) for name in names]
    pause = Pause(pods=names, complete=complete, workloads=workloads)
    return Rollout(name="shop/key", version=2, pods=pods, absent=[], failures=[], pause=pause)


def check(results: Results, rollout: Rollout, exit_code: int) -> str:
    target = results.next_step(rollout)
    assert isinstance(target, Target)
    results.add(target, exit_code)
    return target.pod


def test_each_pod_is_checked_when_it_is_ready_and_all_must_pass():
    results = Results([])
    early = paused(WEB, NO_WORKER, complete=False)
    assert check(results, early, 0) == WEB.pod
    assert results.next_step(early) is None
    assert check(results, paused(WEB, WORKER), 0) == WORKER.pod
    assert results.next_step(paused(WEB, WORKER)) == Passed(unchecked=())


def test_failure_does_not_wait_for_other_workloads():
    results = Results([])
    early = paused(WEB, NO_WORKER, complete=False)
    check(results, early, 7)
    failure = results.next_step(early)
    assert failure == FailedCheck(WEB.pod, 7)


def test_the_stored_reason_names_no_pod_of_another_namespace():
    failure = FailedCheck(WEB.pod, 7)
    assert WEB.pod in failure.stored_reason("shop/key")
    assert "shop" not in failure.stored_reason("platform/key")


@pytest.mark.parametrize(
    "option", ["web", "statefulset/web", "sts/web", "statefulset.apps/web", "shop/web", "shop/StatefulSet/web"]
)
@pytest.mark.parametrize("rollout", [paused(WORKER, WEB), paused(WEB, NO_WORKER, complete=False)])
def test_only_the_named_workload_is_checked_and_the_other_is_named(option, rollout):
    results = Results([option])
    assert check(results, rollout, 0) == WEB.pod
    assert results.next_step(rollout) == Passed(unchecked=(WORKER.workload,))


@pytest.mark.parametrize("option", ["web", "work", "other/worker", "StatefulSet/worker"])
def test_each_named_workload_needs_a_pod(option):
    results = Results(["worker", option])
    check(results, paused(WORKER, NO_WEB), 0)
    assert results.next_step(paused(WORKER, NO_WEB, complete=False)) is None
    assert results.next_step(paused(WORKER, NO_WEB)) == NoPod()


def test_spared_and_hidden_workloads_count_as_unchecked():
    hidden = PausedWorkload(workload=f"{HIDDEN}/a", pod=f"{HIDDEN}/b")
    results = Results([])
    assert results.next_step(paused(hidden)) == NoPod()
    rollout = paused(hidden, WORKER, NO_WEB)
    assert check(results, rollout, 0) == WORKER.pod
    assert results.next_step(rollout) == Passed(unchecked=(hidden.workload, WEB.workload))


@pytest.mark.parametrize("first_code", [0, 1])
@pytest.mark.parametrize("name", ["shop/web-0", "shop/web-1"])
def test_successor_decides_for_a_pod_that_was_removed_during_its_check(name, first_code):
    results = Results(["web"])
    check(results, paused(WEB), first_code)
    results.keep_only(running=())
    assert results.next_step(paused(WEB)) is None, "the plan still names the pod"
    assert results.next_step(paused(NO_WEB)) is None
    later = paused(replace(WEB, pod=name, uid="3"))
    assert check(results, later, 1 - first_code) == name
    expected = Passed(unchecked=()) if first_code else FailedCheck(name, 1)
    assert results.next_step(later) == expected


def test_another_workload_does_not_make_up_for_a_failure():
    results = Results([])
    check(results, paused(WEB, WORKER), 1)
    check(results, paused(WORKER, NO_WEB), 0)
    assert results.next_step(paused(WORKER, NO_WEB)) is None


def test_failure_counts_only_while_its_pod_is_connected():
    results = Results([])
    check(results, paused(WEB), 1)
    assert results.next_step(paused(WEB, connected=False)) is None
    assert results.next_step(paused(WEB)) == FailedCheck(WEB.pod, 1)


@pytest.mark.parametrize("exit_code", [0, 1])
def test_a_result_does_not_count_for_a_successor_of_the_same_name_that_the_plan_has_yet_to_notice(exit_code):
    results = Results([])
    check(results, paused(WEB, since_ms=1), exit_code)
    results.keep_only(running=[WEB.pod])
    assert results.next_step(paused(WEB, since_ms=2, version=1)) is None, "it has started with the old value"
    assert isinstance(results.next_step(paused(WEB, since_ms=2)), Target)


def test_a_removed_pod_keeps_the_others_from_deciding_alone():
    results = Results([])
    check(results, paused(WEB, WORKER), 0)
    check(results, paused(WEB, WORKER), 0)
    results.keep_only(running=[WORKER.pod])
    assert results.next_step(paused(WEB, WORKER)) is None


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
