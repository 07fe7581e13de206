"""A real store tells a real sidecar with `hold=yes` that its pod starts with a value on trial."""

import json
import shutil
from collections.abc import Iterator
from typing import Any

import pytest

from raftsafe.dev.harness import DevCluster

from ...fakes.forked import forking
from ...fakes.held import Application, application, is_ready
from .patience import poll

__all__ = ["application"]  # a fixture

pytestmark = pytest.mark.slow

NAME = "shop/key"
WRITES = {
    "put": (("put", NAME, "--canary", "--pause"), b"new"),
    "patch": (("patch", NAME, "--canary", "--pause"), b"new"),
    "apply": (("apply", "-f", "-"), b"secrets: {shop/key: {value: new, for: ['shop/*'], canary: true, pause: true}}"),
}


class HeldPod:
    """The first pod of a paused canary is replaced by one of the same name, as in a StatefulSet."""

    def __init__(self, cluster: DevCluster, application: Application, write: str) -> None:
        self._cluster = cluster
        self.safe("put", NAME, "--for", "shop/*", "--always-canary", "no", stdin=b"old")  # so a plain put resets it
        self.mount = cluster.add_workload("web-0", namespace="shop").mount
        assert poll(lambda: self.has(b"old"))
        words, stdin = WRITES[write]
        self.safe(*words, stdin=stdin)
        assert poll(lambda: self.has(b"new"))
        self.delete()
        cluster.add_workload("web-0", namespace="shop", settings=application.settings())
        assert poll(lambda: self.standing().get("held"))
        assert self.has(b"new")
        assert not is_ready(self.mount)

    def safe(self, *words: str, stdin: bytes = b"") -> str:
        code, out, err = forking().run(list(words), stdin, self._cluster.client_env())
        assert code == 0, err
        return out.decode()

    def has(self, value: bytes) -> bool:
        file = self.mount / "key"
        return file.exists() and file.read_bytes() == value

    def standing(self) -> dict[str, Any]:
        _, out, _ = forking().run(["rollout", "status", NAME, "--json"], b"", self._cluster.client_env())
        return next((pod for pod in json.loads(out)["pods"] if pod["connected"]), {})

    def delete(self) -> None:
        self._cluster.end_workload("web-0")
        shutil.rmtree(self.mount)


@pytest.fixture
def write() -> str:
    return "put"


@pytest.fixture
def pod(cluster: DevCluster, application: Application, write: str) -> Iterator[HeldPod]:
    made = HeldPod(cluster, application, write)
    yield made
    made.delete()


def test_right_value_makes_the_pod_ready(pod: HeldPod, application: Application) -> None:
    standing = pod.standing()
    assert standing["holds"]
    assert standing["held_version"] == standing["version"]
    application.status = 200
    application.listen()
    assert poll(lambda: pod.standing()["verified"])
    assert is_ready(pod.mount)
    assert poll(lambda: pod.standing()["well"])


@pytest.mark.parametrize("write", WRITES)
def test_wrong_value_is_undone_and_only_a_passed_check_releases_the_pod(pod: HeldPod, application: Application) -> None:
    application.listen()
    assert poll(lambda: pod.has(b"old"))
    assert "500" in json.loads(pod.safe("get", NAME, "--json"))["canary"]["why"]
    assert not is_ready(pod.mount)
    application.status = 200  # it has reloaded its file
    assert poll(lambda: not pod.standing()["held"])
    assert is_ready(pod.mount)
    assert not pod.standing()["verified"]


def test_promote_releases_the_pod(pod: HeldPod) -> None:
    pod.safe("rollout", "promote", NAME)
    assert poll(lambda: not pod.standing()["held"])
    assert is_ready(pod.mount)
    assert not pod.standing()["verified"]
