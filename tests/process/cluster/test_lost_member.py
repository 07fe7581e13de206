"""`safe rollout status` and `safe history --pods` without Kubernetes, while a real node is lost with its pods."""

import json
import signal
import time

import pytest

from raftsafe.dev.harness import DevCluster
from raftsafe.node.delivery.members import ROUND_SECONDS

from .patience import poll

pytestmark = pytest.mark.slow


def test_the_pods_of_a_lost_member_are_waited_for_until_they_reconnect(cluster: DevCluster) -> None:
    (workload,) = cluster.workloads.values()

    def rollout() -> dict:
        return json.loads(cluster.safe("rollout", "status", "demo/lost", "--json").out)

    def put(value: bytes) -> None:
        assert cluster.safe("put", "demo/lost", "--for", "demo/*", "--timeout", "60", stdin=value).code == 0

    put(b"one")
    assert poll(lambda: rollout()["current"] == 1)
    time.sleep(3 * ROUND_SECONDS)  # until its node has announced it
    victim = rollout()["pods"][0]["node"]
    sidecar = cluster.supervisor[workload.process]
    sidecar.signal(signal.SIGSTOP)  # as if it could reach no other node
    cluster.kill(victim)
    put(b"two")
    assert poll(lambda: not rollout()["unaccounted"]), rollout()
    found = rollout()
    assert not found["complete"] and [(pod["pod"], pod["node"]) for pod in found["pods"]] == [(workload.name, victim)]
    assert "has not reconnected" in cluster.safe("history", "demo/lost", "--pods").out
    sidecar.signal(signal.SIGCONT)
    assert cluster.safe("rollout", "status", "demo/lost", "--wait").code == 0
    assert poll(
        lambda: "\nnot known: whether demo/web read version 2" in cluster.safe("history", "demo/lost", "--pods").out
    )
