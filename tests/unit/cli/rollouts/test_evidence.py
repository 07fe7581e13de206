"""What `safe history --pods` takes as evidence that pods work with a version."""

import json

import pytest

from ..node_view import NAME, kubernetes

__all__ = ["kubernetes"]  # fixtures

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("pod", "expected"),
    [
        ({}, "not known: whether payments/web-0 read version 2"),
        ({"year": 2999}, "started with it\nnot visible here"),
        ({"notify": "restart"}, "started with it\nnot visible here"),
        ({"notify": "restart", "want": frozenset({"payments/other"})}, "do not name it as a secret that they read"),
        ({"notify": "restart", "ready": False}, "not known: whether payments/web-0 can use version 2"),
        (
            {"notify": "signal"},
            "were notified\nnot proved: StatefulSet payments/web (nothing checks it",
        ),
        ({"verify": True, "old": True}, "passed their health check\nnot visible here"),
    ],
)
def test_history_claims_only_what_the_pods_prove(safe, kubernetes, pod, expected):
    assert safe("put", NAME, stdin=b"two").code == 0
    kubernetes.add(version=2, **pod)
    said = safe("history", NAME, "--pods").text
    assert expected in said and ("you can revoke" in said.splitlines()[-1]) != expected.startswith("not known")


def test_old_value_is_needed_while_the_canary_can_be_undone(safe, kubernetes):
    assert safe("put", NAME, "--canary", stdin=b"two").code == 0
    kubernetes.add(version=2, verify=True)
    assert "version 2 is in a canary, which can still be undone\n" in safe("history", NAME, "--pods").text


@pytest.mark.parametrize(("verify", "unchecked"), [(False, ["payments/web-0"]), (True, None)])
def test_json_history_has_the_same_reservation_as_the_text(safe, kubernetes, verify, unchecked):
    assert safe("put", NAME, stdin=b"two").code == 0
    kubernetes.add(version=2, notify="signal", verify=verify)
    older = json.loads(safe("history", NAME, "--pods", "--json").text)["older"]
    assert (older["may_go"], older.get("unchecked")) == (True, unchecked)


def history_after_put(safe):
    assert safe("put", NAME, stdin=b"two").code == 0
    return " ".join(json.loads(safe("history", NAME, "--pods", "--json").text)["older"].get("unproved", ()))


@pytest.mark.parametrize(
    ("name", "volume", "warns"), [("istio-proxy", "safe", True), ("logs", "logs", True), ("pooler", "safe", False)]
)
def test_probe_counts_only_in_a_container_that_can_use_the_secret(safe, kubernetes, name, volume, warns):
    kubernetes.add(notify="restart", probe=False, version=2)
    spec = kubernetes.lists["pods"][0]["spec"]
    for container in spec["initContainers"] + spec["containers"]:
        container["volumeMounts"] = [{"name": "safe", "mountPath": "/run"}, {"name": "token", "mountPath": "/token"}]
    mounts = [{"name": volume, "mountPath": "/data"}, {"name": "token", "mountPath": "/token"}]
    spec["containers"].append({"name": name, "readinessProbe": {"httpGet": {}}, "volumeMounts": mounts})
    assert ("no readiness probe" in history_after_put(safe)) == warns


@pytest.mark.parametrize(("startup", "warns"), [(None, True), ({"tcpSocket": {}}, True), ({"exec": {}}, False)])
def test_workload_whose_probes_only_open_a_port_is_named(safe, kubernetes, startup, warns):
    kubernetes.add(notify="restart", version=2)
    kubernetes.lists["pods"][0]["spec"]["containers"][0].update(readinessProbe={"tcpSocket": {}}, startupProbe=startup)
    assert ("StatefulSet payments/web (it has no readiness probe that does more" in history_after_put(safe)) == warns


def test_job_whose_name_ends_in_a_unix_time_is_no_cron_job(safe, kubernetes):
    kubernetes.add("migrate-1800000000", kind="Job", mode="init")
    assert "not proved: Job payments/migrate-1800000000 " in history_after_put(safe)
