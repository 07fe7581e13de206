"""Canaries of applications that read a secret only at startup."""

import dataclasses
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from raftsafe.node.canaries.health import MIN_STARTUP_SECONDS, Listing
from raftsafe.node.canaries.hold_facts import Holds
from raftsafe.node.canaries.progress import NO_POD_SECONDS, PROGRESS_TIMEOUT_SECONDS, Admission
from raftsafe.node.canaries.recipients import TrialPods
from raftsafe.node.canaries.report import build_report
from raftsafe.node.canaries.seen import Seen
from raftsafe.node.canaries.trial import Trial
from raftsafe.node.canaries.updates import STALLED_SECONDS
from raftsafe.node.kube.census import Census
from raftsafe.node.store.canary import OVER
from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import NEXT, PREVIOUS, Rotation

from .cluster import Cluster, admitted, restarting

pytestmark = pytest.mark.slow

TIMEOUT = int(PROGRESS_TIMEOUT_SECONDS) + 5


def test_good_value_passes_when_the_only_workload_is_replaced() -> None:
    cluster, old = admitted()
    other = cluster.create("worker-0").start(tries=False)
    for number, pod in enumerate(old):
        assert cluster.create(f"web-new{number}").start().versions == [2]
        cluster.run(20)
        assert (cluster.outcome, pod.versions, other.versions) == ("running", [1], [1])
        pod.delete()
    assert cluster.finish() == "passed"


def test_crash_of_an_old_pod_undoes_nothing() -> None:
    cluster, old = admitted()
    old[0].crash()
    old[1].set_ready(False)
    cluster.run(20)
    assert cluster.outcome == "running"


@pytest.mark.parametrize("obstacle", ["permission", "older sidecar", "no workload", "Job"])
def test_value_is_untried_if_no_pod_can_be_restarted_with_it(obstacle: str) -> None:
    cluster = Cluster()
    cluster.restarts_allowed = obstacle != "permission"
    kind = {"no workload": "", "Job": "Job"}.get(obstacle, "ReplicaSet")
    cluster.create("web-0", kind=kind).start(tries=obstacle != "older sidecar")
    cluster.put(b"two", canary=True)
    cluster.run(15)
    assert cluster.outcome == "untried"


@pytest.mark.extended
def test_value_is_undone_and_not_released_if_nothing_restarts() -> None:
    cluster, old = admitted()
    cluster.run(TIMEOUT)
    assert "no pod of this service account was restarted" in cluster.outcome
    assert old[0].versions == [1, 3]


def test_value_is_not_released_untried_while_the_api_server_is_down() -> None:
    cluster = Cluster()
    cluster.create("web-0").start()
    cluster.api_is_up = False
    cluster.put(b"two", canary=True)
    cluster.run(60)
    assert cluster.outcome == "running"
    cluster.api_is_up = True
    cluster.until(lambda: restarting(cluster) == "shop/web", 5)


@pytest.mark.extended
def test_next_service_account_is_admitted_if_the_first_is_not_restarted() -> None:
    cluster = Cluster()
    cluster.create("api-0", "api").start()
    for number in range(2):
        cluster.create(f"web-{number}").start()
    cluster.put(b"two", canary=True)
    cluster.until(lambda: restarting(cluster) == "shop/api", 15)
    assert cluster.create("web-2").start().versions == [1]
    cluster.until(lambda: restarting(cluster) == "shop/web", TIMEOUT)
    assert cluster.create("api-1", "api").start().versions == [1]


def test_pending_replacement_undoes_nothing() -> None:
    cluster, (old,) = admitted(1)
    new = cluster.create("web-new")
    cluster.run(TIMEOUT)
    assert cluster.outcome == "running"
    new.start()
    old.delete()
    assert cluster.finish() == "passed"


def test_partitioned_update_passes_with_the_pods_that_were_replaced() -> None:
    cluster, old = admitted(3, "StatefulSet")
    old[2].delete()
    cluster.create("web-2", kind="StatefulSet").start()
    cluster.run(int(STALLED_SECONDS))
    assert cluster.outcome == "running"
    assert cluster.finish() == "passed"


def test_stateful_set_pod_is_not_judged_by_its_predecessor_of_the_same_name() -> None:
    cluster, (old,) = admitted(1, "StatefulSet")
    old.crash()
    old.terminate()
    cluster.run(3)
    old.delete()
    cluster.run(2)
    cluster.create("web-0", kind="StatefulSet").start()
    assert cluster.finish() == "passed"


@pytest.mark.extended
def test_slow_update_passes_across_leader_changes() -> None:
    cluster, old = admitted(3)
    for number, pod in enumerate(old):
        cluster.create(f"web-new{number}").start()
        pod.terminate()
        cluster.run(120)
        assert cluster.outcome == "running"
        pod.delete()
        if number == 2:
            cluster.leader = "safe-1"
    assert cluster.finish() == "passed"


def test_new_leader_sees_a_crash_from_before_its_election() -> None:
    cluster, _ = admitted()
    cluster.create("web-new").start().crash()
    cluster.leader = "safe-2"
    cluster.run(4)
    assert cluster.outcome.startswith("undone: shop/web-new")


def test_ready_pod_of_a_job_does_not_pass_the_canary() -> None:
    cluster, _ = admitted()
    cluster.create("report-0", kind="Job").start()
    cluster.run(int(STALLED_SECONDS) + 20)
    assert cluster.outcome == "running"


def test_pods_that_read_files_go_first() -> None:
    cluster = Cluster()
    readers = [cluster.create(f"api-{number}", "api", restart=False).start() for number in range(3)]
    old = cluster.create("web-0").start()
    cluster.put(b"two", canary=True)
    cluster.until(lambda: restarting(cluster) == "shop/web")
    assert [pod.versions for pod in readers] == [[1, 2]] * 3 and old.versions == [1]
    cluster.create("web-new").start()
    old.delete()
    assert cluster.finish() == "passed"


def test_new_canary_first_undoes_the_version_that_pods_started_with() -> None:
    cluster, _ = admitted()
    new = cluster.create("web-new").start()
    cluster.put(b"three", canary=True)
    cluster.step()
    assert (cluster.record.version, new.versions, restarting(cluster)) == (4, [2, 3], "")


def test_new_pod_on_a_not_ready_node_undoes_nothing() -> None:
    cluster, _ = admitted(1)
    new = cluster.create("web-new").start()
    cluster.run(2)
    new.disconnect(goodbye=False)
    new.condition["status"] = "False"
    for _ in range(40):
        cluster.step(10)
    assert cluster.outcome == "running"


def test_closed_readiness_gate_counts_as_not_ready() -> None:
    cluster, _ = admitted(1)
    cluster.create("web-new").start().condition.update(status="False", reason="ReadinessGatesNotReady")
    cluster.run(int(MIN_STARTUP_SECONDS) + 5)
    assert "was not Ready" in cluster.outcome


@pytest.mark.parametrize(("step", "expected"), [("", "shop/web"), (PREVIOUS, "shop/web"), (NEXT, None)])
def test_rotation_step_is_tried_at_startup_if_it_changes_the_current_value(
    make_record: Callable[..., Record], step: Any, expected: str | None
) -> None:
    cluster = Cluster()
    cluster.create("web-0").start()
    listing = Listing([Census(None, "", None)._parse_pod(cluster.listed[0].object)], 0.0, "", (("shop", True),))
    record = replace(make_record(contents="step"), rotation=Rotation(rotated_ms=1, step=step))
    heard, trial = {"safe-0": build_report(record, [], held=TrialPods(candidates=("shop/web",)))}, Trial()
    seen = Seen(record=record, by_node=heard, listing=listing, now=0.0, holds=Holds())
    assert trial.next_step(seen) is None
    admission = trial.next_step(dataclasses.replace(seen, now=NO_POD_SECONDS))
    assert admission == (
        Admission(1, account=expected, restart_stage="first") if expected else Admission(OVER, untried=True)
    )


PAUSED = {"paused": True}
ON_DELETE = {"updateStrategy": {"type": "OnDelete"}}


def partition(ordinal: int) -> dict[str, Any]:
    return {"updateStrategy": {"rollingUpdate": {"partition": ordinal}}}


@pytest.mark.parametrize(
    ("kind", "path", "spec", "outcome"),
    [
        ("ReplicaSet", "deployments/web", PAUSED, "untried"),
        ("DaemonSet", "daemonsets/web", ON_DELETE, "untried"),
        ("StatefulSet", "statefulsets/web", ON_DELETE, "untried"),
        ("StatefulSet", "statefulsets/web", partition(2), "untried"),
        ("StatefulSet", "statefulsets/web", partition(1), "running"),
        ("ReplicaSet", "deployments/web", {}, "running"),
        ("ReplicaSet", "deployments/web", None, "running"),
        ("ReplicaSet", "deployments/other", PAUSED, "running"),
    ],
)
def test_value_is_untried_only_if_a_restart_would_replace_no_pod(kind: str, path: str, spec: Any, outcome: str) -> None:
    cluster = Cluster()
    cluster.workloads[path] = spec
    for number in range(2):
        cluster.create(f"web-{number}", kind=kind).start()
    cluster.put(b"two", canary=True)
    cluster.run(15)
    assert (cluster.outcome, restarting(cluster)) == (outcome, "shop/web" if outcome == "running" else "")


@pytest.mark.parametrize("status", [403, 500])
def test_service_account_is_admitted_if_its_workload_cannot_be_read(status: int) -> None:
    cluster = Cluster()
    cluster.workloads["deployments/web"], cluster.workload_status = PAUSED, status
    cluster.create("web-0").start()
    cluster.put(b"two", canary=True)
    cluster.until(lambda: restarting(cluster) == "shop/web", 15)


@pytest.mark.parametrize("may_list", [True, False])
def test_paused_workload_excludes_only_a_service_account_that_has_no_other(may_list: bool) -> None:
    cluster = Cluster()
    cluster.may_list_workloads = may_list
    cluster.workloads = {"deployments/api": PAUSED, "deployments/web": PAUSED, "deployments/worker": {}}
    for name, account in (("api-0", "api"), ("web-0", "web"), ("worker-0", "web")):
        cluster.create(name, account).start()
    cluster.put(b"two", canary=True)
    cluster.until(lambda: restarting(cluster) == "shop/web", 15)


def test_pausing_a_workload_after_its_admission_does_not_release_the_value() -> None:
    cluster, _ = admitted()
    cluster.workloads["deployments/web"] = PAUSED
    cluster.run(TIMEOUT)
    assert cluster.outcome.startswith("undone")
