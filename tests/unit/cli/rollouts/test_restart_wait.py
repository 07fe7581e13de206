"""`safe rollout status` covers the restart of pods with `notify: restart`. The clock is simulated."""

import json

import pytest
from click.testing import CliRunner

from raftsafe.cli.commands import rollout
from raftsafe.cli.rollouts.patience import RESTART_SECONDS
from raftsafe.control.controller.restarting.pauses import MAX_PAUSE_SECONDS
from raftsafe.sidecar.wire.messages import Report

from ..node_view import NAME, kubernetes
from .polls import simulate_clock

__all__ = ["kubernetes"]  # fixtures


@pytest.fixture
def cluster(safe, kubernetes):
    """A cluster in which version 2 of the secret was wrong, and version 3 is its rollback."""
    assert safe("put", NAME, stdin=b"wrong").code == safe("rollback", NAME).code == 0
    return kubernetes


def add_outdated(cluster, namespace="payments", in_use=2, missing=(), **pod):
    """Add a pod that has version 3 in its files, and whose application started with another."""
    cluster.add(notify="restart", namespace=namespace, **pod)
    cluster.node.sidecars.all.clear()
    cluster.node.sidecars.add(
        cluster.lists["pods"][-1]["metadata"]["name"],
        {NAME: 3},
        namespace=namespace,
        report=Report(told=1, started={NAME: in_use}, missing=missing),
        notify_kind="restart",
        tries_at_startup=True,
        pinned=frozenset("*"),
    )


def wait(safe, monkeypatch, steps, *options):
    """Run the wait, take each step at its time, and return the exit code and the seconds that it took."""
    slept = []

    def sleep(seconds):
        slept.append(max(seconds, 20))
        for at in [at for at in steps if at <= sum(slept)]:
            steps.pop(at)()

    simulate_clock(monkeypatch, slept, sleep)
    done = CliRunner().invoke(rollout.status, [NAME, "--wait", *options], env=safe.env, catch_exceptions=False)
    return done.exit_code, sum(slept)


def test_pod_that_will_be_restarted_holds_the_rollout(safe, cluster):
    add_outdated(cluster)
    done = safe("rollout", "status", NAME)
    assert done.code == 3 and "waiting for the restart of 1 pod" in done.text and "payments/web-0" in done.error
    shown = json.loads(safe("rollout", "status", NAME, "--json").text)
    assert (shown["complete"], shown["restarting"]) == (False, ["payments/web-0"])


@pytest.mark.parametrize(
    ("kind", "permits_restarts", "spec", "why"),
    [
        ("Job", True, {}, "the pod of a Job"),
        ("", True, {}, "safe-control cannot restart it"),
        ("StatefulSet", False, {}, "--restart-workloads"),
        ("StatefulSet", True, {"updateStrategy": {"type": "OnDelete"}}, "OnDelete"),
    ],
)
def test_pod_that_nothing_restarts_is_named_and_not_waited_for(safe, cluster, kind, permits_restarts, spec, why):
    cluster.permits_restarts, cluster.spec = permits_restarts, spec
    add_outdated(cluster, kind=kind)
    done = safe("rollout", "status", NAME, "--wait")
    (row,) = [line for line in done.text.splitlines() if line.startswith("payments/web-0")]
    assert done.code == 0 and "its restart is not waited for" in row and why in row


def test_pod_whose_replacement_could_not_start_is_named_and_not_waited_for(safe, cluster):
    add_outdated(cluster, missing=("payments/key",))
    done = safe("rollout", "status", NAME)
    assert done.code == 0 and "a new pod would wait for a secret that is missing" in done.text


def test_secret_that_another_namespace_has_added_is_not_waited_for(safe, cluster):
    add_outdated(cluster, namespace="shop", in_use=0)
    assert safe("rollout", "status", NAME).code == 0


@pytest.mark.parametrize(("names_it", "code"), [(True, 3), (False, 0)])
def test_pod_of_another_namespace_is_waited_for_only_if_it_names_the_secret(safe, cluster, names_it, code):
    add_outdated(cluster, namespace="shop")
    if names_it:
        cluster.lists["pods"][0]["spec"]["initContainers"][0]["env"].append({"name": "SAFE_SECRETS", "value": NAME})
    assert safe("rollout", "status", NAME).code == code


def test_failing_api_server_does_not_show_that_a_pod_stays(safe, cluster):
    add_outdated(cluster)
    cluster.status = 500
    assert safe("rollout", "status", NAME).code == 3


def test_wait_outlasts_the_back_off_and_ends_when_the_only_new_pod_is_ready(safe, cluster, monkeypatch):
    add_outdated(cluster)
    pods = cluster.lists["pods"]

    def terminate():
        pods[0]["metadata"]["deletionTimestamp"] = "2100-01-01T00:00:00Z"
        cluster.node.sidecars.all.clear()

    def replace(ready):
        pods.clear()
        cluster.add(notify="restart", version=3, year=2100, ready=ready)

    steps = {MAX_PAUSE_SECONDS: terminate, 700: lambda: replace(False), 800: lambda: replace(True)}
    assert wait(safe, monkeypatch, steps) == (0, 800)


@pytest.mark.parametrize(("options", "seconds"), [((), RESTART_SECONDS), (("--timeout", "40"), 40)])
def test_wait_for_a_restart_that_never_comes_ends(safe, cluster, monkeypatch, options, seconds):
    add_outdated(cluster)
    assert wait(safe, monkeypatch, {}, *options) == (3, seconds)
