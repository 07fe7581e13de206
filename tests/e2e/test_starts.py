"""Pods that wait for their secret, while their kubelets restart. The tests use the installation of test_life.py."""

import os
from collections.abc import Iterator

import pytest

from ..lab import control_plane
from ..lab.host import LabError
from .charts import manifests
from .charts.namespace import Namespace
from .documents import IMAGES, Document
from .steps import namespace

pytestmark = pytest.mark.skipif(not os.environ.get("RAFTSAFE_LAB"), reason="it needs the lab")

PRINTS = 'echo "$PASSWORD,`cat /db/password`,`cat /single`"'
ENDS_WITH_A_CHANGE = """\
trap 'echo stopping; until [ "`cat /db/password`" = second ]; do sleep 0.2; done; exit' TERM
sleep infinity & wait
"""
FIRST = "first,first,first"
NAMES = ("server", "job", "unwanted")


def container(name: str, script: str) -> Document:
    return {
        "name": name,
        "image": IMAGES["node"],
        "command": ["sh", "-c", script],
        "env": [manifests.from_key("PASSWORD", "db", "password")],
        "volumeMounts": [manifests.mount("db", "/db"), manifests.mount("db", "/single", subPath="password")],
    }


def pod(name: str, script: str, **spec: object) -> Document:
    """The grace period is longer than the tests wait, so a pod goes only if its containers exit by themselves."""
    spec |= {"containers": [container("app", script)], "volumes": [manifests.secret_volume("db", "db")]}
    spec |= {"serviceAccountName": manifests.ACCOUNT, "terminationGracePeriodSeconds": 3600}
    return manifests.pod(name, manifests.replacing("db"), spec)


def log(space: Namespace, name: str, of: str = "app") -> str:
    try:
        return space.kubectl("logs", name, "-c", of)
    except LabError:
        return ""


def wait_until_gone(space: Namespace, name: str) -> None:
    space.wait(f"{name} is gone", lambda: not space.kubectl("get", "pod", name, "--ignore-not-found"), pause=1)


@pytest.fixture(scope="module")
def shop() -> Iterator[Namespace]:
    with namespace() as space:
        space.put({"db": {"password": b"first"}}, **{"for": [f"{space.name}/another"]})
        space.create(
            pod("server", f"{PRINTS}; {ENDS_WITH_A_CHANGE}"),
            pod("job", PRINTS, restartPolicy="Never", initContainers=[container("migrate", PRINTS)]),
            pod("unwanted", PRINTS),
        )
        yield space
        space.kubectl("delete", "pods", "--all", "--grace-period=1", "--wait=false")


def test_a_waiting_pod_names_what_it_waits_for(shop: Namespace) -> None:
    for name in NAMES:
        shop.wait(
            f"{name} names the secret",
            lambda name=name: f"{shop.name}/db" in log(shop, name, "raftsafe-init"),
            pause=1,
        )


def test_no_container_starts_when_the_kubelet_restarts(shop: Namespace) -> None:
    machines = {each["spec"]["nodeName"] for each in shop.get("pods")["items"]}
    for name in machines:
        control_plane.kill(shop.lab[name].inside, "kubelet")
    # A kubelet that has started a new pod's init containers has also synchronized its earlier pods.
    for name in machines:
        shop.create(pod(f"later-{name}", PRINTS, nodeName=name))
    for name in machines:
        shop.wait(f"the kubelet of {name} is back", lambda name=name: log(shop, f"later-{name}", "raftsafe-init"))
    for each in shop.get("pods")["items"]:
        states = (*each["status"]["initContainerStatuses"], *each["status"]["containerStatuses"])
        assert {state["name"] for state in states if "containerID" in state} == {"raftsafe-sidecar", "raftsafe-init"}


def test_a_waiting_pod_can_be_deleted(shop: Namespace) -> None:
    shop.kubectl("delete", "pod", "unwanted", "--wait=false")
    wait_until_gone(shop, "unwanted")


def test_all_containers_start_with_the_secret_once_it_is_granted(shop: Namespace) -> None:
    shop.change_grant("grant", "db")
    shop.wait("the job completes", lambda: shop.get("pod", "job")["status"]["phase"] == "Succeeded", pause=1)
    shop.wait("the server starts", lambda: log(shop, "server"), pause=1)
    assert [log(shop, *each).strip() for each in (("job", "migrate"), ("job",), ("server",))] == 3 * [FIRST]


def test_an_application_gets_changes_while_it_shuts_down(shop: Namespace) -> None:
    shop.kubectl("delete", "pod", "server", "--wait=false")
    shop.wait("the server has got SIGTERM", lambda: "stopping" in log(shop, "server"), pause=1)
    shop.put({"db": {"password": b"second"}})
    wait_until_gone(shop, "server")
