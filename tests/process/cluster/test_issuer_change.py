"""Changes the API server's --service-account-issuer as Kubernetes documents it: the new issuer first, then the old.

Nodes and sidecars are real. The pods' tokens expire within seconds, so open streams are renewed during the test.
"""

import re
import signal
from collections.abc import Iterator

import pytest

from raftsafe.dev import harness
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.model.api import routes

from .patience import poll

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[DevCluster]:
    with DevCluster(Options(workloads=0, port=0, private=True, restart=False)) as made:
        monkeypatch.setattr(harness, "TOKEN_LIFETIME_SECONDS", 12.0)
        made.add_workload("web")
        yield made


def stream(cluster: DevCluster, pod: str) -> set[tuple[str, int]]:
    """Which node serves the pod, and since when."""
    answers = cluster.ask(routes.SIDECARS, client=cluster.client(30.0))
    return {
        (node, each.since_ms) for node, all_ in answers.items() for each in all_ if each.pod == pod and each.connected
    }


def renewals(cluster: DevCluster, pod: str) -> int:
    log = "\n".join(cluster.supervisor[cluster.workloads[pod].process].tail(1000))
    return len(re.findall("token renewed on the open stream", log))


def put(cluster: DevCluster, value: bytes, *pods: str) -> None:
    done = cluster.safe("put", "demo/db", "--file", "-", *(f"--for=demo/{pod}" for pod in pods), stdin=value)
    assert done.code == 0, done.err
    files = [cluster.workloads[pod].mount / "db" for pod in pods]
    assert poll(lambda: all(file.exists() and file.read_bytes() == value for file in files)), files


def test_pods_come_and_stay_while_the_issuer_changes(cluster: DevCluster) -> None:
    put(cluster, b"1", "web")
    began = stream(cluster, "web")
    cluster.issuer.names.insert(0, "https://new.example")

    cluster.add_workload("early")  # its token is of the new issuer, the nodes' own are still of the old one
    put(cluster, b"2", "web", "early")
    so_far = renewals(cluster, "web")
    assert poll(lambda: renewals(cluster, "web") > so_far + 1), "its tokens are of the new issuer by now"
    assert began and stream(cluster, "web") == began, "and its stream is the same"

    cluster.issuer.renew_node_token()
    for name in cluster.names:  # a node that starts now knows of the new issuer alone
        cluster.supervisor.end(name, signal.SIGTERM)
        cluster.restart(name)
        cluster.wait_ready(cluster.names)
    cluster.issuer.names.reverse()
    cluster.add_workload("old")
    cluster.issuer.names.reverse()
    put(cluster, b"3", "web", "early", "old")
    for pod in cluster.workloads:
        assert "token_" not in "\n".join(cluster.supervisor[f"sidecar-{pod}"].tail(1000)), "none was refused"
