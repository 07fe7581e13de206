"""What a write prints of the plan of its canary, and what it warns of beside that."""

import json
import time
from types import SimpleNamespace

import pytest

from raftsafe.cli.advice.canary_notes import PLAN_SECONDS, find_held_traffic
from raftsafe.client.together import BackgroundCall
from raftsafe.kube import budget
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.canaries import Evidence, Gap, Waiver, Way
from raftsafe.node.store.verdict import Untried

from ....waiting import until
from ..leader import entry, held, reloading
from ..node_view import NAME, kubernetes
from ..rollouts import polls

__all__ = ["kubernetes"]  # fixtures

pytestmark = pytest.mark.slow

FOLLOW = f"follow it: safe rollout status {NAME} --wait"
HELD = "one new pod of StatefulSet payments/web must pass verify with it before any other pod gets it"
WORKER = "payments/StatefulSet/worker"
FILE = json.dumps({"secrets": {NAME: {"value": "three", "canary": True}}}).encode()


def put(safe, *options):
    done = safe("put", NAME, "--canary", *options, stdin=b"two")
    assert done.code == 0, done.error
    return done.error.splitlines()


def warnings(safe):
    return [line for line in put(safe) if line.startswith("warning: ")]


def put_while(safe, kubernetes, act):
    """Return the lines of a put, during which the leader acts a moment after the write."""
    kubernetes.leader.wait_for_test()
    command = BackgroundCall(lambda: put(safe))
    until(lambda: kubernetes.node.store.get(NAME).trying, "the canary is stored")
    time.sleep(0.3)
    act()
    return command.result()


def test_put_waits_for_the_plan_and_prints_only_that_and_the_next_command(safe, kubernetes):
    kubernetes.add(notify="restart", verify=True)
    assert put_while(safe, kubernetes, lambda: kubernetes.leader.advance(held())) == [HELD, FOLLOW]


def test_put_says_that_its_canary_has_ended_without_a_reader(safe, kubernetes):
    verdict = Untried(Waiver.NO_READER, gaps=(("payments/Job/export", Gap.JOB),))
    said = put_while(safe, kubernetes, lambda: kubernetes.leader.settle(verdict))
    assert said[0].startswith("version 2 goes to all pods untested, because no running pod")
    assert said[1].startswith("did not try it: Job payments/export")


def test_put_promises_nothing_if_no_plan_comes(safe, kubernetes):
    kubernetes.add(notify="restart", verify=True, holds=True)
    kubernetes.leader.wait_for_test()
    began = time.monotonic()
    assert put(safe) == [FOLLOW]
    assert time.monotonic() - began >= PLAN_SECONDS


def test_put_names_the_obstacle_its_remedy_and_the_way_out(safe, kubernetes):
    kubernetes.leader.will_plan(held(obstacle=Gap.RESTARTS_OFF), is_blocked=True)
    state, obstacle, way_out, last = put(safe)
    assert "blocked" in state
    assert obstacle.startswith("warning: StatefulSet payments/web must try the value, but cannot: ")
    assert "--restart-workloads" in obstacle
    assert f"safe rollout promote {NAME}" in way_out
    assert last == FOLLOW


def test_put_with_a_pause_names_the_command_that_ends_it(safe, kubernetes):
    kubernetes.leader.will_plan(entry())
    plan, last = put(safe, "--pause")
    assert plan.endswith("the canary is paused")
    assert last == f"next: safe rollout resume {NAME} --check COMMAND --if-version 2"


@pytest.mark.parametrize(
    ("workload", "start", "remedy"),
    [
        (entry(way=Way.RELOAD, evidence=Evidence.NONE), "will not try", "add `raftsafe.io/notify: restart` or"),
        (entry(way=Way.NONE, obstacle=Gap.NO_RESTART), "will not try", "add `raftsafe.io/notify: restart` to"),
        (entry(way=Way.NONE, obstacle=Gap.NO_SIDECAR), "will not try", "remove `raftsafe.io/mode: init`"),
        (entry(way=Way.NONE, obstacle=Gap.JOB), "will not try", "keep the old value valid"),
        (entry(way=Way.NONE, obstacle=Gap.NO_WORKLOAD), "will not try", "use a Deployment"),
        (entry(way=Way.RELOAD, evidence=Evidence.NOTIFICATION), "may not notice", 'add `raftsafe.io/verify: ":PORT'),
        (entry(evidence=Evidence.START), "may not notice", "container NAME"),
    ],
)
def test_gap_is_named_although_another_workload_tries_the_value(safe, kubernetes, workload, start, remedy):
    kubernetes.leader.will_plan(entry(WORKER), workload)
    (warning,) = warnings(safe)
    assert warning.startswith(f"warning: StatefulSet payments/web {start}")
    assert remedy in warning


@pytest.mark.parametrize(
    ("web_reads", "worker_reads", "warns"),
    [("db:*", "db:queue", False), ("db:key", "db:key", False), ("db:key", "db:queue", True), ("db:key", "db:*", True)],
)
def test_a_check_protects_a_worker_only_in_the_fields_that_both_read(safe, kubernetes, web_reads, worker_reads, warns):
    for name, variables in ("web", web_reads), ("worker", worker_reads):
        kubernetes.add(name, "restart")
        kubernetes.lists["pods"][-1]["spec"]["initContainers"][0]["env"].append(
            {"name": "SAFE_ENV", "value": variables}
        )
    kubernetes.leader.will_plan(held(), entry(WORKER, evidence=Evidence.START, turn=4))
    assert any("payments/worker may not notice a wrong value" in line for line in warnings(safe)) == warns


@pytest.mark.parametrize(("turn", "replicas", "warns"), [(0, 1, True), (0, 2, False), (4, 1, False)])
def test_a_workload_that_goes_first_and_stops_all_its_pods_is_named(safe, kubernetes, turn, replicas, warns):
    kubernetes.spec["replicas"] = replicas
    kubernetes.add(notify="restart")
    kubernetes.leader.will_plan(held(WORKER), entry(turn=turn))
    assert ["payments/web is down until the undo" in line for line in warnings(safe)] == [True] * warns


def test_every_write_with_a_canary_warns(safe, kubernetes):
    kubernetes.leader.will_plan(entry(way=Way.NONE, obstacle=Gap.NO_RESTART))
    writes = [
        (("put", NAME, "--canary", "--json"), b"two"),
        (("patch", NAME, "--canary"), b"2"),
        (("apply", "-f", "-"), FILE),
        (("put", NAME, "--canary", "--generate", "value=bytes:32", "--rotate-every", "30d"), b""),
    ]
    for words, stdin in writes:
        done = safe(*words, stdin=stdin)
        assert done.code == 0, done.error
        assert "payments/web will not try the value" in done.error, words
        assert safe("rollout", "promote", NAME).code == 0


def test_a_dry_run_does_not_take_the_plan_of_a_running_canary_for_its_own(safe, kubernetes):
    kubernetes.add_workload("cronjobs", "report")
    kubernetes.leader.will_plan(held())
    put(safe)
    previewed = safe("apply", "-f", "-", "--dry-run", stdin=FILE).error
    assert "payments/web" not in previewed
    assert "CronJob payments/report will not try" in previewed
    assert f"{NAME}: {HELD}" in safe("apply", "-f", "-", stdin=FILE).error


def test_cron_jobs_and_service_accounts_without_pods_are_named(safe, kubernetes):
    for name, secrets in (("report", "db"), ("nightly", "key, db"), ("unrelated", "key")):
        kubernetes.add_workload("cronjobs", name, secrets)
    assert safe("grant", NAME, "payments/migrate").code == 0
    jobs, idle = warnings(safe)
    assert jobs.startswith("warning: CronJob payments/nightly, CronJob payments/report will not try")
    assert idle.startswith("warning: ServiceAccount payments/migrate will not try")


def test_workloads_that_are_scaled_to_zero_are_named_under_a_wildcard_grant(safe, kubernetes):
    kubernetes.add(verify=True)
    kubernetes.leader.will_plan(reloading())
    kubernetes.add_workload("statefulsets", "web", replicas=1)
    kubernetes.add_workload("statefulsets", "queue", replicas=0)
    kubernetes.add_workload("deployments", "worker", replicas=0)
    kubernetes.add_workload("deployments", "other-secret", secrets="key", replicas=0)
    kubernetes.add_workload("deployments", "not-granted", account="other", replicas=0)
    kubernetes.add_workload("daemonsets", "gpu", status={"desiredNumberScheduled": 0})
    assert warnings(safe) == [
        "warning: DaemonSet payments/gpu, Deployment payments/worker, StatefulSet payments/queue will not try the "
        "value: it has no running pod; keep the old value valid until it has run with the new one"
    ]


def test_one_unhealthy_pod_of_a_healthy_workload_is_no_gap(safe, kubernetes):
    kubernetes.add(verify=True, unwell="503")
    kubernetes.add(verify=True)
    assert warnings(safe) == []


def test_put_says_when_the_canary_starts(safe, kubernetes):
    kubernetes.add(verify=True)
    assert "the canary does not start before 2099-01-01T00:00:00Z" in put(safe, "--not-before", "2099-01-01")
    for command in (("get", NAME), ("rollout", "status", NAME), ("doctor",)):
        result = safe(*command)
        assert "does not start before 2099-01-01T00:00:00Z" in " ".join((result.text + result.error).split()), command


def test_put_prints_the_plan_although_the_workloads_cannot_be_listed(safe, kubernetes):
    kubernetes.leader.will_plan(held())
    kubernetes.status = 503
    plan, unlisted, _ = put(safe)
    assert plan == HELD
    assert "workloads without pods could not be listed" in unlisted


def test_services_beyond_the_budget_of_their_namespace_are_reported(monkeypatch):
    monkeypatch.setattr(budget, "NAMESPACE_BYTES", 1 << 20)
    services = ({"metadata": {"name": f"web-{number}"}, "spec": {"type": "x" * 400_000}} for number in range(8))
    session = SimpleNamespace(items=lambda path: services, get=lambda path: {"metadata": {}, "spec": {}})
    rollout = polls.running([], polls.first("wanted", way="hold"))
    consumers = Consumers(consumers=(Consumer(namespace="shop", pod="web-0", kind="Deployment", workload="web"),))
    (remark,) = find_held_traffic(session, rollout, consumers)
    assert "not all Services are known: the objects in the namespace shop" in remark.problem
