"""No value settles without proof, unless a user says so or no running pod reads it."""

import pytest

from raftsafe.model.attributes import NONE
from raftsafe.model.canaries import Evidence, Gap, Waiver
from raftsafe.node.store.rotation import NEXT, PREVIOUS, Rotation

from .cluster import Cluster
from .pods import OLD, RIGHT, WRONG
from .world import NAME

pytestmark = pytest.mark.slow

ON_DELETE = {"updateStrategy": {"type": "OnDelete"}}


def partition(ordinal):
    return {"kind": "StatefulSet", "updateStrategy": {"rollingUpdate": {"partition": ordinal}}}


def test_a_wrong_key_waits_for_a_paused_deployment_and_is_then_undone():
    cluster = Cluster()
    web, jobs = cluster.add(check="key"), cluster.add("jobs", 2)
    web.change(paused=True)
    cluster.put(WRONG)
    cluster.wait_long()
    assert (cluster.outcome(), cluster.gaps()) == ("blocked", {"web": Gap.PAUSED})
    web.change(paused=False)
    assert cluster.finish() == "undone"
    assert cluster.verdict().was_held
    assert (web.fewest_ready, jobs.reached(WRONG)) == (3, [])


@pytest.mark.parametrize(
    ("settings", "gap"),
    [
        ({"kind": "DaemonSet", **ON_DELETE}, Gap.PAUSED),
        ({"kind": "StatefulSet", **ON_DELETE}, Gap.PAUSED),
        (partition(3), Gap.PAUSED),
        ({"kind": ""}, Gap.NO_WORKLOAD),
        ({"layout": "old"}, Gap.NO_RESTART),
        ({"layout": "init", "notify": ""}, Gap.NO_SIDECAR),
    ],
    ids=str,
)
@pytest.mark.parametrize("has_prover", [False, True])
def test_a_workload_that_cannot_try_the_value_is_a_gap_or_else_blocks_it(settings, gap, has_prover):
    cluster = Cluster()
    stuck = cluster.add("stuck", **settings)
    if has_prover:
        cluster.add(check="key", watch=0)
    cluster.put(RIGHT)
    assert cluster.finish() == ("passed" if has_prover else "blocked")
    assert list(cluster.gaps().values()) == [gap]
    assert has_prover or not stuck.reached(RIGHT)


@pytest.mark.parametrize(
    ("owner", "attribute", "value", "gap"),
    [
        ("cluster", "restarts_allowed", False, Gap.RESTARTS_OFF),
        ("cluster", "control_is_up", False, Gap.NO_POD),
        ("web", "can_create", False, Gap.NO_POD),
        ("web", "can_schedule", False, Gap.NO_POD),
        ("web", "missing", ("shop/legacy",), Gap.CANNOT_START),
    ],
)
def test_a_verifying_workload_is_waited_for_until_its_obstacle_is_gone(owner, attribute, value, gap):
    cluster = Cluster()
    web, cache = cluster.add(check="key"), cluster.add("cache", 1, notify="http")
    subject = {"cluster": cluster, "web": web}[owner]
    before = getattr(subject, attribute)
    setattr(subject, attribute, value)
    cluster.step()
    cluster.put(RIGHT)
    cluster.wait_long()
    assert (cluster.outcome(), cluster.gaps(), cache.reached(RIGHT)) == ("blocked", {"web": gap}, [])
    setattr(subject, attribute, before)
    cluster.run(40)
    assert (cluster.finish(), cluster.gaps()) == ("passed", {})
    assert (web.runs_with(RIGHT), web.fewest_ready) == (True, 3)


def test_a_promotion_is_the_way_out():
    cluster = Cluster()
    cluster.add(check="key").change(paused=True)
    cluster.put(RIGHT)
    assert cluster.finish() == "blocked"
    cluster.promote()
    assert (cluster.verdict().waiver, cluster.gaps()) == (Waiver.PROMOTED, {"web": Gap.PAUSED})


def test_a_partitioned_update_passes_with_the_pods_that_it_replaces():
    cluster = Cluster()
    web = cluster.add(check="key", **partition(1))
    cluster.put(RIGHT)
    assert cluster.finish() == "passed"
    assert (sum(pod.started_with[NAME] == 2 for pod in web.pods), web.restarts) == (2, 1)
    assert cluster.seconds < 200


def test_a_workload_is_waited_for_while_it_is_between_two_pods():
    cluster = Cluster()
    web, jobs = cluster.add("web", 1, "StatefulSet", check="key"), cluster.add("jobs", 1)
    web.can_create = False
    cluster.put(WRONG)
    cluster.run(100)
    cluster.change_leader()
    cluster.run(100)
    web.can_create = True
    assert cluster.finish() == "undone"
    assert not jobs.reached(WRONG)


@pytest.mark.parametrize("seconds", [0, 10, 30])
def test_a_workload_that_is_scaled_to_zero_is_not_waited_for(seconds):
    cluster = Cluster()
    web = cluster.add(check="key")
    cluster.put(RIGHT)
    cluster.run(seconds)
    web.change(replicas=0)
    assert cluster.finish() == "untried"
    assert cluster.verdict().waiver is Waiver.NO_READER


@pytest.mark.parametrize("notify", ["restart", ""])
@pytest.mark.parametrize(("has_prover", "outcome"), [(False, "untried"), (True, "passed")])
def test_a_job_is_not_waited_for_and_proves_nothing(has_prover, outcome, notify):
    cluster = Cluster()
    cluster.add("report", 1, "Job", notify=notify)
    if has_prover:
        cluster.add(check="key", watch=0)
    cluster.put(RIGHT)
    assert (cluster.finish(), cluster.gaps()) == (outcome, {"report": Gap.JOB})


def test_a_job_that_ends_during_the_canary_is_still_named_as_a_job():
    cluster = Cluster()
    cluster.add(check="key")
    report = cluster.add("report", 1, "Job", notify="")
    cluster.put(RIGHT)
    cluster.until(lambda: cluster.plan().has_admitted)
    report.change(replicas=0)
    report.pods[0].delete()
    assert (cluster.finish(), cluster.gaps()) == ("passed", {"report": Gap.JOB})


def test_a_job_that_crashes_with_the_released_value_undoes_it():
    cluster = Cluster()
    cluster.add(check="ok", watch=0, start_seconds=20)
    report = cluster.add("report", 1, "Job", notify="", symptom="crash")
    cluster.put(WRONG)
    cluster.until(lambda: cluster.plan().released_ms)
    report.add_pod()
    assert cluster.finish() == "undone"
    assert cluster.verdict().pod == "shop/report-1"


@pytest.mark.parametrize(
    ("settings", "outcome"),
    [
        ({"notify": ""}, "blocked"),
        ({"notify": "none", "probe": "null"}, "blocked"),
        ({"notify": "none"}, "passed"),
        ({"notify": "http", "probe": "null"}, "passed"),
    ],
    ids=str,
)
def test_a_pod_that_only_gets_the_file_proves_nothing(settings, outcome):
    cluster = Cluster()
    web = cluster.add(**settings)
    cluster.put(RIGHT)
    cluster.wait_long()
    assert cluster.outcome() == outcome
    assert len(web.reached(RIGHT)) == (1 if outcome == "blocked" else 3)


def test_a_proof_does_not_carry_over_to_the_next_value():
    cluster = Cluster()
    cluster.add("files", notify="")
    prover = cluster.add("api", 1, notify="http")
    cluster.put(RIGHT)
    cluster.run(60)
    prover.change(replicas=0)
    cluster.put(WRONG)
    cluster.wait_long()
    assert cluster.outcome() == "blocked"


@pytest.mark.parametrize(("value", "outcome"), [(RIGHT, "passed"), (WRONG, "undone")])
def test_a_classic_pod_tries_the_value(value, outcome):
    cluster = Cluster()
    web = cluster.add(check="key", layout="classic")
    cluster.put(value)
    assert cluster.finish() == outcome
    assert (len(web.reached(value)), web.fewest_ready) == (3 if value == RIGHT else 1, 3)


def test_an_applier_takes_no_part():
    cluster = Cluster()
    applier = cluster.add("applier", 1, account="applier", notify="http", check="ok")
    cluster.put(OLD, canary=False, attributes=NONE.__replace__(applier="shop/applier"))
    cluster.confirm_as_applier()
    web = cluster.add(check="key", watch=0)
    cluster.put(RIGHT)
    cluster.run(60)
    assert (len(applier.reached(RIGHT)), web.restarts) == (1, 0)
    cluster.confirm_as_applier()
    assert cluster.finish() == "passed"
    assert [proof.workload for proof in cluster.verdict().proofs] == [web.full_name]


@pytest.mark.parametrize(("step", "restarts"), [(PREVIOUS, 1), (NEXT, 0)])
def test_a_step_of_a_rotation_restarts_pods_only_if_it_changes_the_current_value(step, restarts):
    cluster = Cluster()
    recipe = {"generate": {"value": "bytes:8"}, "overlap": "1h"}
    cluster.put({"value": OLD, "value.next": OLD, "value.previous": OLD}, canary=False, **recipe)
    web = cluster.add(check="key", watch=0)
    fields = {"value": RIGHT if step is PREVIOUS else OLD, "value.next": RIGHT, "value.previous": OLD}
    cluster.put(fields, purpose="step", rotation=Rotation(rotated_ms=1, step=step), **recipe)
    cluster.step()
    cluster.control_is_up = step is PREVIOUS
    assert cluster.finish() == ("passed" if restarts else "untried")
    assert web.restarts == restarts


@pytest.mark.parametrize(
    ("workload", "rendered", "evidence"),
    [
        ("web", "db", Evidence.CHECK),
        ("web", "", Evidence.CHECK),
        ("web", "mail", Evidence.NOTIFICATION),
    ],
)
def test_a_check_proves_only_a_secret_that_its_pod_names_or_its_teams_if_it_names_none(workload, rendered, evidence):
    cluster = Cluster()
    cluster.add(workload, notify="http", check="ok", secrets=(), rendered=rendered)
    cluster.put(RIGHT)
    assert cluster.finish() == "passed"
    assert [proof.evidence for proof in cluster.verdict().proofs] == [evidence]
