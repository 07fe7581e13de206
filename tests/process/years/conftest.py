"""One cluster for all tests. Each test leaves it working, so they can run in any order.

The suite differs from a real cluster in these ways:

- faketime has no effect on Kubernetes. A store is therefore created in the past, and its clock then moves to the
  present. Until then, its tokens last longer than real ones.
- It does not wait for the kubelet's renewal of tokens. It renews those that would be due after the stated time.
- Services carry only the API server's calls of the webhook, and no liveness probe runs.
"""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from ..integrations.programs import missing
from .cluster import Cluster
from .host import FAKETIME, Host
from .kubelet import Kubelet
from .plane import Plane


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    lacking = missing("etcd", "etcdctl", "kube-apiserver", "kube-controller-manager", "kubectl")
    if lacking or not FAKETIME:
        pytest.exit(f"{', '.join(lacking) or 'faketime'} not found: run tests/process/years/install", returncode=3)
    with tempfile.TemporaryDirectory(prefix="years.", dir="/dev/shm") as memory:
        host, tunnel = Host(tmp_path_factory.mktemp("machines"), Path(memory)), Path(memory, "tunnel")
        plane = Plane(tmp_path_factory.mktemp("plane"), tunnel)
        kubelet = Kubelet(host, plane)
        try:
            plane.start()
            with kubelet.running(tunnel):
                found = Cluster(host, plane, kubelet)
                found.install()
                yield found
        finally:
            plane.stop()


@pytest.fixture
def undisturbed(cluster: Cluster) -> Iterator[None]:
    """No container crashes, and no pod is replaced."""
    before = cluster.containers()
    yield
    assert before.items() <= cluster.containers().items()
