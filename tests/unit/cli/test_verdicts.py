"""Each outcome and each advice says what it rests on, and each wait names what it is for."""

import json

import pytest
from click.testing import CliRunner

from raftsafe.cli.commands import rollout
from raftsafe.model.canaries import Evidence, Gap
from raftsafe.sidecar.wire.messages import Report

from . import leader
from .node_view import NAME, kubernetes
from .rollouts.polls import simulate_clock

__all__ = ["kubernetes"]  # fixtures

pytestmark = pytest.mark.extended

WEB = "StatefulSet payments/web"


GOOD = {"payments/StatefulSet/good": Evidence.PROBE}


@pytest.fixture
def trying(safe, kubernetes):
    """A cluster in which one well-configured workload has version 2, whose canary is about to end."""
    assert safe("put", NAME, "--canary", stdin=b"two").code == 0
    kubernetes.add("good", "restart", version=2)
    return kubernetes


@pytest.fixture
def passed(trying):
    trying.leader.settle(leader.passed(GOOD))
    return trying


def test_pass_claims_only_health_and_the_advice_asks_for_a_request(safe, passed):
    done = safe("rollout", "status", NAME, "--wait")
    outcome = f"passed: version 2 passed its probes. Before you revoke the old value: safe history {NAME} --pods"
    assert (done.code, done.text.splitlines()[-1]) == (0, outcome)
    evidence, exceptions, verdict = safe("history", NAME, "--pods").text.splitlines()[-3:]
    assert evidence.startswith("all pods have version 2 since ") and evidence.endswith("started with it")
    assert exceptions == "not visible here: an old value in an application's memory, or in a pod in mode init"
    assert verdict == "once a request that uses version 2 has succeeded, you can revoke any other value"


def add_port_probe(cluster):
    cluster.add(notify="restart", version=2)
    cluster.lists["pods"][-1]["spec"]["containers"][0]["readinessProbe"] = {"tcpSocket": {}}


NO_PROBE = f"{WEB} (it has no readiness probe that does more than open a port"
UNPROVED = {
    "port probe": (add_port_probe, Evidence.START, NO_PROBE),
    "no probe": (lambda cluster: cluster.add(notify="restart", probe=False, version=2), Evidence.START, NO_PROBE),
    "signal": (
        lambda cluster: cluster.add(notify="signal", version=2),
        Evidence.NOTIFICATION,
        f"{WEB} (nothing checks",
    ),
    "reload": (lambda cluster: cluster.add(notify="http", version=2), Evidence.NOTIFICATION, f"{WEB} (nothing checks"),
    "CronJob": (lambda cluster: cluster.add_workload("cronjobs", "report"), None, "CronJob payments/report (a canary"),
    "no pod": (lambda cluster: cluster.add_workload("statefulsets", "web", replicas=0), None, f"{WEB} (it has no run"),
}


@pytest.mark.parametrize("case", UNPROVED)
def test_what_is_not_proved_makes_the_pass_partial_and_stands_above_the_advice(safe, trying, case):
    add, evidence, named = UNPROVED[case]
    add(trying)
    trying.leader.settle(leader.passed(GOOD | ({leader.WEB: evidence} if evidence else {})))
    done = safe("rollout", "status", NAME, "--wait")
    *above, outcome = done.text.splitlines()
    (line,) = (line for line in above if line.startswith("not proved: "))
    assert (done.code, outcome.partition(":")[0]) == (0, "passed") and named in line
    assert "with the exceptions above" in outcome
    assert json.loads(safe("rollout", "status", NAME, "--json").text)["unproved"] == [line]
    *above, verdict = safe("history", NAME, "--pods").text.splitlines()
    assert line in above and "what is not proved" in verdict


@pytest.mark.parametrize(("pod", "gap"), [({"version": 2}, Gap.FILE_ONLY), ({"mode": "init"}, Gap.NO_SIDECAR)])
def test_a_gap_of_the_verdict_makes_the_pass_partial_and_is_named_once(safe, trying, pod, gap):
    trying.add(**pod)
    trying.leader.settle(leader.passed(GOOD, gaps=((leader.WEB, gap),)))
    *above, outcome = safe("rollout", "status", NAME, "--wait").text.splitlines()
    (line,) = (line for line in above if WEB in line)
    assert outcome.startswith("passed: ") and "with the exceptions above" in outcome
    *above, verdict = safe("history", NAME, "--pods").text.splitlines()
    if gap is Gap.FILE_ONLY:
        assert "you can revoke" not in verdict
    else:
        assert [each for each in above if WEB in each] == [line]


def test_pod_that_has_since_started_with_the_value_is_no_exception(safe, passed):
    passed.add(version=2, year=2999)
    assert "not proved" not in safe("history", NAME, "--pods").text


def test_version_without_a_canary_has_no_exceptions_in_its_status(safe, passed):
    assert safe("put", NAME, stdin=b"three").code == 0
    add_port_probe(passed)
    assert "not proved" not in safe("rollout", "status", NAME).text


def add_outdated(cluster, name="web", **pod):
    """Add a pod that has version 2 in its files, and that has started with version 1."""
    cluster.add(name, "restart", **pod)
    cluster.lists["pods"][-1]["status"]["containerStatuses"][0]["state"] = {
        "running": {"startedAt": "1970-01-01T00:00:01Z"}
    }
    name = cluster.node.sidecars.all.pop().pod
    report, pinned = Report(told=1, started={NAME: 1}), frozenset("*")
    cluster.node.sidecars.add(
        name, {NAME: 2}, report=report, notify_kind="restart", tries_at_startup=True, pinned=pinned
    )


@pytest.mark.parametrize(
    ("ready", "spec", "is_stuck"),
    [(False, {}, True), (True, {}, False), (False, {"podManagementPolicy": "Parallel"}, False)],
)
def test_status_names_the_workload_and_how_to_replace_a_pod_that_holds_it_up(
    safe, kubernetes, monkeypatch, ready, spec, is_stuck
):
    assert safe("put", NAME, stdin=b"two").code == 0
    kubernetes.spec |= spec
    add_outdated(kubernetes, ready=ready)
    add_outdated(kubernetes)
    slept = []
    simulate_clock(monkeypatch, slept)
    done = CliRunner().invoke(rollout.status, [NAME, "--wait", "--timeout", "5"], env=safe.env, catch_exceptions=False)
    assert done.exit_code == 3 and f"waiting for the restart of {WEB}" in done.stderr.splitlines()[0]
    assert done.stderr.count("kubectl -n payments delete pod web-0\n") == 2 * is_stuck, "while it waits, and at the end"


def test_no_line_says_that_a_restart_ends_the_use_of_a_version(safe, kubernetes):
    """A container that restarts reads the newest files, and during a canary a new pod gets the old version again."""
    assert safe("put", NAME, stdin=b"two").code == 0
    add_outdated(kubernetes)
    for command in (("rollout", "status", NAME), ("history", NAME, "--pods"), ("sidecars",)):
        said = safe(*command).text
        assert "started with" in said and "until it restarts" not in said


@pytest.mark.parametrize("was_tried", [True, False])
def test_history_trusts_an_init_container_only_after_its_canary(safe, kubernetes, was_tried):
    assert safe("put", NAME, "--canary" if was_tried else "--no-canary", stdin=b"two").code == 0
    if was_tried:
        kubernetes.leader.settle(leader.passed({leader.WEB: Evidence.CHECK}))
    kubernetes.add(notify="restart", verify=True, probe=False, version=2)
    containers = kubernetes.lists["pods"][-1]["spec"]["initContainers"]
    (setting,) = (each for each in containers[0]["env"] if each["name"] == "SAFE_VERIFY")
    setting["value"] = "container check"
    containers.append({"name": "check"})
    assert ("not proved" in safe("history", NAME, "--pods").text) != was_tried
