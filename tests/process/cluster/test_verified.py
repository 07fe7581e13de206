"""A secret is verified from the moment a pod with a check connects, until Kubernetes has no such workload left."""

import base64
import time
from collections.abc import Iterator
from typing import Any

import pytest

from raftsafe.dev.harness import DevCluster, Options, Workload
from raftsafe.node.canaries.verified import REPORT_SECONDS, REVIEW_SECONDS

from .patience import poll

pytestmark = pytest.mark.slow

ENDING_SECONDS = REPORT_SECONDS + 3 * REVIEW_SECONDS


class Cluster(DevCluster):
    application_count = 1  # reserves the port that the checks ask


@pytest.fixture(scope="module")
def cluster() -> Iterator[DevCluster]:
    with Cluster(Options(port=0, private=True, restart=False, workloads=0)) as made:
        yield made


def put(cluster: DevCluster, name: str, value: bytes = b"old", **more: Any) -> None:
    body = {"fields": {"value": base64.b64encode(value).decode()}, **more}
    cluster.client(20.0).change("PUT", f"/v1/secrets/{name}", body=body)


def shown(cluster: DevCluster, name: str) -> Any:
    return cluster.client(20.0).read(f"/v1/secrets/{name}", patient=True).data


def verified(cluster: DevCluster, namespace: str) -> set[str]:
    listed = cluster.client(20.0).read("/v1/secrets", {"namespace": namespace}, patient=True).data["secrets"]
    return {each["name"].partition("/")[2] for each in listed if each["verified"]}


def start(cluster: DevCluster, namespace: str, name: str, *, checks: bool = True, **settings: str) -> Workload:
    """Start a pod. Its check never has to pass."""
    check = {"SAFE_VERIFY": f"http GET http://127.0.0.1:{cluster.ports.applications[0]}/ delay=0"} if checks else {}
    return cluster.add_workload(name, namespace=namespace, settings=check | settings)


def test_put_right_after_a_pod_has_its_files_is_tried(cluster: DevCluster) -> None:
    put(cluster, "quick/db", grants=["quick/*"])
    file = start(cluster, "quick", "quick").mount / "db"
    deadline = time.monotonic() + 30
    while not file.exists():
        assert time.monotonic() < deadline
        time.sleep(0.001)
    put(cluster, "quick/db", b"new")
    assert shown(cluster, "quick/db")["canary"]["version"] == 2


def test_pod_verifies_only_the_granted_secrets_of_its_namespace_that_it_names(cluster: DevCluster) -> None:
    for name in ("own/named", "own/unnamed", "foreign/named"):
        put(cluster, name, grants=["*/*"] if name.endswith("/named") else ["own/*"])
    put(cluster, "own/granted-later")
    start(cluster, "own", "own", SAFE_SECRETS="own/named,own/granted-later,own/created-later,foreign/named")
    assert poll(lambda: verified(cluster, "own") == {"named"})
    put(cluster, "own/granted-later", grants=["own/own"])
    put(cluster, "own/created-later", grants=["own/own"])
    assert poll(
        lambda: verified(cluster, "own") == {"named", "granted-later", "created-later"}, seconds=REPORT_SECONDS / 2
    )
    assert not verified(cluster, "foreign")
    for name in ("own/named", "foreign/named"):
        cluster.client(20.0).change("POST", f"/v1/secrets/{name}/purge")


def test_applier_verifies_neither_its_secret_nor_its_login(cluster: DevCluster) -> None:
    put(cluster, "applied/db", grants=["applied/*"], applier="applied/applier", allow_suspicious=True)
    put(cluster, "applied/login", grants=["applied/*"])
    file = start(cluster, "applied", "applier").mount / "login"
    assert poll(file.exists)
    assert not verified(cluster, "applied")


def test_fact_outlasts_restarts_and_ends_with_the_last_workload(cluster: DevCluster) -> None:
    api = cluster.issuer.api
    names = ("connected", "disconnected", "recreated", "scaled-down", "removed", "asked")
    for name in names:
        put(cluster, f"ending/{name}", grants=[f"ending/{name}", "ending/reader"])
        start(cluster, "ending", name)
    reader = start(cluster, "ending", "reader", checks=False)
    assert poll(lambda: verified(cluster, "ending") == set(names))
    assert poll((reader.mount / "removed").exists)

    pods = dict(api.pods)
    for name in names[1:]:
        cluster.end_workload(name)
    api.pods["disconnected"] = pods["disconnected"]
    api.workloads["deployments"] = [
        {"metadata": {"namespace": "ending", "name": name}, "spec": {"replicas": replicas, "template": pods[name]}}
        for name, replicas in {"recreated": 1, "scaled-down": 0}.items()
    ]
    # Both writes meet an outdated fact, and the only reader that is left cannot prove a value.
    put(cluster, "ending/removed", b"new")
    put(cluster, "ending/asked", b"new", canary=True)
    assert shown(cluster, "ending/removed")["canary"]["state"] == "running"
    cluster.kill_all()
    cluster.restart(*cluster.names)
    cluster.wait_ready(cluster.names)

    assert poll(lambda: "verdict" in shown(cluster, "ending/removed"), seconds=3 * ENDING_SECONDS)
    assert shown(cluster, "ending/removed")["verdict"]["waiver"] == "no_verify"
    assert verified(cluster, "ending") == {"connected", "disconnected", "recreated"}
    assert shown(cluster, "ending/asked")["canary"]["is_blocked"]
