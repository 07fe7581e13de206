"""`verify: container NAME`: an init container tests the value, and the application starts only after its success."""

import pytest

from raftsafe.model.canaries import Cause, Evidence, Way
from raftsafe.node.delivery.rollout import standing_of
from raftsafe.node.kube import census

from .apps import SHAPES
from .cluster import Cluster
from .pods import CHECKER, LATE, OLD, RIGHT, WRONG

WORKER = {"check": "key", "container_seconds": 4, "probe": "null"}


def assert_never_works_with_wrong_value(cluster, worker):
    for _ in range(100):
        cluster.step()
        assert not any(pod.started_at and pod.has_bad_key for pod in worker.listed)
    assert worker.runs_with(OLD)


@pytest.mark.parametrize("layout", ["native", "classic"])
@pytest.mark.parametrize("shape", SHAPES)
def test_its_failure_undoes_the_value_before_any_application_has_it(shape, layout):
    cluster = Cluster()
    worker = cluster.add("jobs", 2, layout=layout, **WORKER, **SHAPES[shape])
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
    assert cluster.seconds <= 30
    (first,) = worker.reached(WRONG)
    verdict = cluster.verdict()
    assert (verdict.cause, verdict.pod, verdict.was_held) == (Cause.CHECK_FAILED, first.full_name, True)
    assert verdict.detail == f"container {CHECKER} exited with code 3"
    assert first.started_at is None
    assert_never_works_with_wrong_value(cluster, worker)
    assert worker.fewest_ready >= worker.least_available


@pytest.mark.parametrize("layout", ["native", "classic"])
def test_its_success_is_the_proof(layout):
    cluster = Cluster()
    worker = cluster.add("jobs", layout=layout, **WORKER)
    cluster.put(RIGHT)
    cluster.until(lambda: cluster.plan().participants)
    (planned,) = cluster.plan().participants
    assert (planned.way, planned.is_required) == (Way.HOLD, True)
    assert cluster.finish() == "passed"
    assert [proof.evidence for proof in cluster.verdict().proofs] == [Evidence.CHECK]
    assert worker.runs_with(RIGHT)
    assert worker.restarts == 1


@pytest.mark.parametrize(("value", "outcome"), [(RIGHT, "passed"), (WRONG, "undone")])
def test_it_protects_a_web_server_whose_own_check_ignores_the_key(value, outcome):
    cluster = Cluster()
    web = cluster.add(check="ok", hold=False)
    cluster.add("jobs", 2, **WORKER)
    cluster.put(value)
    assert cluster.finish() == outcome
    assert not web.reached(WRONG)


def test_a_held_web_server_does_not_excuse_it_although_its_old_pods_are_unready():
    cluster = Cluster()
    cluster.add(check="ok")
    for pod in cluster.add("jobs", 2, **WORKER).pods:
        pod.sick_until = cluster.now + 1000
    cluster.run(40)
    cluster.put(WRONG)
    assert cluster.finish() == "undone"


def test_a_later_crash_of_the_application_is_no_failed_check():
    cluster = Cluster()
    cluster.add("jobs", **WORKER)
    cluster.put(LATE)
    assert cluster.finish() == "undone"
    assert (cluster.verdict().cause, cluster.verdict().was_held) == (Cause.CRASHED, False)


def test_a_pod_is_not_shown_as_held_during_its_watch():
    cluster = Cluster()
    worker = cluster.add("jobs", **WORKER)
    cluster.put(RIGHT)
    cluster.until(lambda: any(pod.is_ready for pod in worker.reached(RIGHT)))
    receipt = worker.reached(RIGHT)[0].stream.receipt(cluster.leader)
    assert receipt.report.held_for
    assert not standing_of(cluster.record, receipt, cluster.wall_ms, False, cluster.store.index).held_version


def test_a_test_that_hangs_undoes_the_value():
    cluster = Cluster()
    cluster.add("jobs", **WORKER | {"container_seconds": 5000})
    cluster.put(RIGHT)
    assert cluster.finish() == "undone"
    assert cluster.verdict().cause is Cause.NEVER_READY


def test_a_pod_without_the_trial_file_proves_nothing():
    cluster = Cluster()
    worker = cluster.add("jobs", **WORKER)
    cluster.put(WRONG)
    cluster.until(lambda: len(worker.created) > 3)
    skipping = worker.created[-1]
    skipping.lacks_trial_file = True
    assert cluster.finish() == "undone"
    assert skipping.has(WRONG) and not skipping.tested
    assert cluster.verdict().pod != skipping.full_name
    cluster.until(lambda: worker.runs_with(OLD))


def test_scaling_needs_no_provider_outside_a_canary():
    cluster = Cluster()
    worker = cluster.add("jobs", 1, **WORKER | {"check": "down"})
    cluster.put(RIGHT)
    assert cluster.finish() == "undone"
    worker.change(replicas=4)
    cluster.until(lambda: worker.runs_with(OLD))


@pytest.mark.parametrize("flaw", ["", "absent", "before the files", "keeps running", "no restart"])
def test_only_a_container_that_runs_between_the_files_and_the_application_is_a_check(flaw):
    pod = Cluster().add("jobs", 1, **WORKER).pods[0].document()
    sidecar, checker = pod["spec"]["initContainers"]
    pod["spec"]["initContainers"] = {
        "": [sidecar, checker],
        "absent": [sidecar],
        "before the files": [checker, sidecar],
        "keeps running": [sidecar, checker | {"restartPolicy": "Always"}],
        "no restart": [sidecar | {"env": [each for each in sidecar["env"] if each["name"] != "SAFE_NOTIFY"]}, checker],
    }[flaw]
    listed = census.Census(None, "raftsafe", None)._parse_pod(pod)
    assert listed.verifies == listed.holds == (not flaw)
