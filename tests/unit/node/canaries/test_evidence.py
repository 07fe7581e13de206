"""A canary passes only if a pod has tried the value, and every container and kind of pod can fail it."""

from typing import Any

import pytest

from raftsafe.node.store.proposing import promotion

from .cluster import Cluster, Pod, timestamp

pytestmark = pytest.mark.slow


def readers(cluster: Cluster, count: int, notify: str = "http", name: str = "web") -> list[Pod]:
    return [cluster.create(f"{name}-{number}", restart=False).start(notify=notify) for number in range(count)]


def begin(cluster: Cluster, wave: int = 1) -> None:
    cluster.step(100)
    cluster.put(b"two", canary=True)
    cluster.until(lambda: cluster.record.canary.pods and cluster.record.canary.wave == wave)
    cluster.step()


@pytest.mark.parametrize(("notify", "outcome"), [("none", "untried"), ("", "untried"), ("signal", "passed")])
def test_only_a_notified_pod_proves_anything(notify: str, outcome: str) -> None:
    cluster = Cluster()
    readers(cluster, 3, notify)
    begin(cluster)
    assert cluster.finish() == outcome


def test_spec_stands_in_for_an_older_sidecar() -> None:
    cluster = Cluster()
    (pod,) = readers(cluster, 1, "")
    pod.object["spec"]["initContainers"][0]["env"][1]["value"] = "signal HUP"
    begin(cluster)
    assert cluster.finish() == "passed"


def test_reloading_workload_that_cannot_be_scheduled_is_named() -> None:
    cluster = Cluster()
    readers(cluster, 1)
    cluster.create("big-0", restart=False).object["spec"]["initContainers"][0]["env"][1]["value"] = "signal HUP"
    begin(cluster)
    assert (cluster.finish(), cluster.record.skipped) == ("passed", (("shop/Deployment/big", "pending"),))


def test_notified_pod_that_is_not_ready_proves_nothing() -> None:
    cluster = Cluster()
    readers(cluster, 1)[0].set_ready(False)
    begin(cluster)
    assert cluster.finish() == "untried"


def test_pod_that_can_prove_goes_first_and_its_proof_outlives_it_and_the_leader() -> None:
    cluster = Cluster()
    readers(cluster, 12, "none")
    (prover,) = readers(cluster, 1, name="api")
    begin(cluster, wave=2)
    assert cluster.record.canary.first == "shop/api-0"
    prover.delete()
    cluster.leader = "safe-1"
    assert cluster.finish() == "passed"


def test_proof_does_not_carry_over_to_the_next_value() -> None:
    cluster = Cluster()
    readers(cluster, 12, "none")
    (prover,) = readers(cluster, 1, name="api")
    begin(cluster, wave=2)
    prover.delete()
    cluster.put(b"three", canary=True)
    assert cluster.finish() == "untried"


@pytest.mark.parametrize(("notify", "untried"), [("none", True), ("http", False)])
def test_promotion_invents_no_evidence(notify: str, untried: bool) -> None:
    cluster = Cluster()
    readers(cluster, 4, notify)
    begin(cluster, wave=2)
    origin: Any = {"rid": bytes(16), "t": 1, "actor": "me"}
    assert promotion(cluster.record, origin, None).untried is untried


@pytest.mark.parametrize("crashes", [False, True])
def test_pod_that_starts_during_a_wave_is_observed_and_proves(crashes: bool) -> None:
    cluster = Cluster()
    readers(cluster, 4, "none")
    begin(cluster, wave=3)
    new = cluster.create("web-new", restart=False).start(notify="none")
    cluster.run(85)
    if crashes:
        new.crash()
    assert cluster.finish().startswith("undone: shop/web-new" if crashes else "passed")


@pytest.mark.parametrize("failure", [{"ready": False}, {"ready": False, "restartCount": 1}])
def test_native_sidecar_fails_the_canary(failure: dict[str, Any]) -> None:
    cluster = Cluster()
    (pod,) = readers(cluster, 1)
    proxy = pod.add_init_container(restartPolicy="Always")
    begin(cluster)
    proxy.update(failure)
    pod.condition["status"] = "False"
    assert cluster.finish().startswith("undone: shop/web-0")


def run_job(cluster: Cluster, minute: int, exit_code: int, reason: str = "") -> None:
    """One run of a CronJob, which is over before any node reports it."""
    pod = cluster.create(f"report-{29000000 + minute}-x", kind="Job", restart=False).start(False, notify="none")
    pod.object["spec"]["restartPolicy"] = "Never"
    pod.object["status"].update(phase="Failed" if exit_code else "Succeeded", reason=reason)
    pod.container["state"] = {"terminated": {"exitCode": exit_code, "finishedAt": timestamp(cluster.now)}}
    pod.add_init_container(restartPolicy="Always")["state"] = {"terminated": {"exitCode": 143}}
    pod.disconnect(goodbye=True)


@pytest.mark.parametrize(
    ("earlier", "now", "reason", "outcome"),
    [((1, 0), 1, "", "undone"), ((0, 1), 1, "", "passed"), ((), 0, "", "passed"), ((), 137, "Evicted", "passed")],
)
def test_failed_job_undoes_the_value_unless_it_failed_before(
    earlier: tuple[int, ...], now: int, reason: str, outcome: str
) -> None:
    cluster = Cluster()
    readers(cluster, 4)
    for minute, exit_code in enumerate(earlier):
        run_job(cluster, minute, exit_code)
        cluster.step(60)
    begin(cluster, wave=3)
    run_job(cluster, 9, now, reason)
    assert cluster.finish().startswith(outcome)


@pytest.mark.parametrize("report", [{"unwell": "the answer was 503"}, {"told": 0}])
def test_reloading_workload_that_was_unhealthy_is_skipped(report: dict[str, Any]) -> None:
    cluster = Cluster()
    readers(cluster, 4)
    (broken,) = readers(cluster, 1, name="broken")
    broken.report = report
    broken.set_ready("unwell" in report)
    begin(cluster, wave=3)
    cluster.leader = "safe-1"
    assert (cluster.finish(), cluster.record.skipped) == ("passed", (("shop/Deployment/broken", "unhealthy"),))


@pytest.mark.parametrize("failure", ["", "readiness", "verify"])
def test_healthy_pods_count_although_an_update_of_their_workload_is_stuck(failure: str) -> None:
    cluster = Cluster()
    readers(cluster, 8)
    serving, stuck = readers(cluster, 2, "none", name="worker")
    stuck.object["metadata"]["labels"]["pod-template-hash"] = "77aa"
    stuck.object["metadata"]["ownerReferences"][0]["name"] = "worker-77aa"
    stuck.crash()
    stuck.set_ready(False)
    begin(cluster)
    cluster.until(lambda: 2 in serving.versions)
    serving.set_ready(failure != "readiness")
    serving.report = {"unwell": "the answer was 503"} if failure == "verify" else {}
    assert cluster.finish().startswith("undone: shop/worker-0" if failure else "passed")


def test_pod_that_was_pending_before_its_wave_is_observed_like_a_new_one() -> None:
    cluster = Cluster()
    readers(cluster, 4)
    late = cluster.create("worker-0", restart=False)
    begin(cluster, wave=3)
    late.start()
    cluster.run(45)
    late.crash()
    assert cluster.finish().startswith("undone: shop/worker-0")
