"""A new value goes to one of five pods first. A bad one is undone before any other pod sees it, and a good one reaches
all pods even if the leader dies. The applications are notified by HTTP.
"""

import base64
import re
import shlex
import time
from collections.abc import Iterator
from typing import Any

import pytest

from raftsafe.dev.harness import Options
from raftsafe.node.canaries.driver import FIRST_REPORT_DELAY_SECONDS

from .applications import Applications, Cluster, Watcher, applications
from .patience import poll

__all__ = ["applications"]  # fixtures

pytestmark = pytest.mark.slow

PATH = "/v1/secrets/demo/db"
PODS = 5
TRANSCRIPT = """\
$ printf wrong | safe put demo/db --canary
demo/db is at version 2 (5 bytes)
one running pod of ServiceAccount demo/web tries it before any other pod gets it
follow it: safe rollout status demo/db --wait
$ safe rollout status demo/db --wait
the canary of version 2 was undone: demo/web-3: GET http://127.0.0.1:8080/healthz: the answer was 503
demo/db version 3: 5 of 5 pods have it
undone: the previous value is back, as version 3. Do not revoke it at its provider.
$ printf second | safe put demo/db --canary
demo/db is at version 4 (6 bytes)
$ safe rollout status demo/db --wait
demo/db version 4: 5 of 5 pods have it
passed: version 4 passed its check. Before you revoke the old value: safe history demo/db --pods
$ safe history demo/db --pods
all pods have version 4 since 2026-12-24T23:45:26Z; their applications passed their health check
not visible here: an old value in an application's memory, or in a pod in mode init
once a request that uses version 4 has succeeded, you can revoke any other value
"""


@pytest.fixture(scope="module")
def cluster(applications: Applications) -> Iterator[Cluster]:
    with Cluster(Options(port=0, private=True, restart=False, workloads=PODS), applications) as made:
        put(made, b"good one", grants=["demo/*"])
        time.sleep(FIRST_REPORT_DELAY_SECONDS)  # until then there is no plan that a put could print
        yield made


@pytest.fixture
def watcher(cluster: Cluster, applications: Applications) -> Iterator[Watcher]:
    assert poll(lambda: {applications.password(pod) for pod in applications.mounts} == {b"good one"})
    made = Watcher(applications)
    yield made
    made.end()


def put(cluster: Cluster, value: bytes, **more: Any) -> None:
    body = {"fields": {"value": base64.b64encode(value).decode()}, **more}
    cluster.client(20.0).change("PUT", PATH, body=body)


def canary(cluster: Cluster) -> Any:
    return cluster.client(20.0).read(PATH).data["canary"]


def alike(text: str) -> str:
    """Without what differs from run to run: addresses, times, which pod and which node."""
    return " ".join(re.sub(r"http://\S+|\S+T\S+Z|\bweb(-\d)?|safe-\d", "*", text).split())


def test_a_wrong_value_and_a_right_one_as_they_are_typed(cluster: Cluster, watcher: Watcher) -> None:
    """A command that only looks is typed again until the pods have got so far."""
    steps = re.findall(r"^\$ (?:printf (\w+) \| )?safe (.+)\n((?:[^$].*\n)*)", TRANSCRIPT, re.MULTILINE)
    assert len(steps) == 5
    for value, line, shown in steps:
        answers: list[str] = []

        def typed(line=line, value=value, shown=shown, answers=answers) -> bool:
            done = cluster.safe(*shlex.split(line), stdin=value.encode())
            answers.append(done.out + done.err)
            return alike(shown) in alike(answers[-1])

        assert typed() if value else poll(typed), answers[-1]
    assert (len(watcher.having(b"wrong")), len(watcher.having(b"second"))) == (1, PODS)
    put(cluster, b"good one", no_canary=True)


def test_a_canary_is_undone_on_request(cluster: Cluster, watcher: Watcher) -> None:
    put(cluster, b"doubtful", canary=True)
    assert poll(lambda: watcher.having(b"doubtful"))
    assert "with the fields that it had before the canary" in cluster.safe("rollout", "undo", "demo/db").out
    (first,) = watcher.having(b"doubtful")
    assert poll(lambda: watcher._applications.password(first) == b"good one")


def test_a_bad_value_is_undone_and_no_other_pod_has_seen_it(cluster: Cluster, watcher: Watcher) -> None:
    put(cluster, b"bad", canary=True)
    assert poll(lambda: canary(cluster)["state"] == "undone")
    first = watcher.having(b"bad")
    assert len(first) == 1 and f"demo/{first[0]}: " in canary(cluster)["why"] and "500" in canary(cluster)["why"]
    assert poll(lambda: watcher._applications.password(first[0]) == b"good one")
    assert watcher.having(b"bad") == first and {value for seen in watcher.seen.values() for value in seen} == {
        b"bad",
        b"good one",
    }


def test_a_good_value_reaches_all_although_the_leader_dies(cluster: Cluster, watcher: Watcher) -> None:
    put(cluster, b"good two", canary=True)
    assert poll(lambda: watcher.having(b"good two"))
    leader = cluster.leader()
    (first,) = watcher.having(b"good two")
    cluster.kill(leader)
    assert poll(lambda: canary(cluster) is None)
    assert poll(lambda: len(watcher.having(b"good two")) == PODS)

    cluster.kill_all()
    cluster.restart(*cluster.names)
    cluster.wait_ready(cluster.names)
    (proof,) = cluster.client(20.0).read(PATH).data["verdict"]["proofs"]
    assert proof == {"workload": "demo/ServiceAccount/web", "pod": f"demo/{first}", "evidence": "check"}
    assert cluster.safe("rollout", "status", "demo/db", "--wait").out.splitlines()[-1].startswith("passed")
