"""Runs safe-control as a real process with TLS, against an in-memory API server that enforces the manifests' RBAC."""

import contextlib
import dataclasses
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsafe.client.connection import Connection
from raftsafe.control.controller.store import Store
from raftsafe.install import manifests

from ....fakes.admin_api import Server as AdminServer
from ....fakes.apiserver import ApiServer
from ....fakes.cluster import Cluster
from .control_process import Control
from .leader import Leader


class Writable(Store):
    def change(self, method: str, path: str, body: object = None) -> Any:
        """A change by somebody other than the controller."""
        return self._client.change(method, path, body=body).data


@pytest.fixture
def store(tmp_path: Path, server: Any, tls: Any) -> Iterator[Store]:
    """Return the store as the controller sees it."""
    tls.ca.cert_pem.write_to_path(str(tmp_path / "store.crt"))
    (tmp_path / "store.token").write_text("good-token")
    connection = Connection((server.url,), tmp_path / "store.crt", tmp_path / "store.token")
    with Writable(connection, server.url, 5.0) as found:
        yield found


@pytest.fixture
def leader(server: Any) -> Leader:
    return Leader(server)


@contextlib.contextmanager
def installed(folder: Path) -> Iterator[ApiServer]:
    """An API server with the base manifests' RBAC, and the objects of an installation."""
    documents = manifests.load()
    running = ApiServer(folder, Cluster([each for each in documents if "Role" in each["kind"]]))
    for document in documents:
        if document["kind"].endswith("WebhookConfiguration"):
            running.cluster.put("admissionregistration.k8s.io", f"{document['kind'].lower()}s", document)
        if document["kind"] == "Namespace":
            running.cluster.put("", "namespaces", document)
        if document["kind"] == "StatefulSet":
            running.cluster.put("apps", "statefulsets", document)
    running.found = running.account("raftsafe/safe-control")
    yield running
    running.stop()


@pytest.fixture
def api(tmp_path: Path, real_time: None) -> Iterator[ApiServer]:
    with installed(tmp_path) as running:
        yield running


@pytest.fixture
def control(tmp_path: Path, api: ApiServer, request: pytest.FixtureRequest) -> Iterator[Callable[[str], Control]]:
    """Starts a replica by name; all are ended."""
    started: list[Control] = []
    store, certificates = request.getfixturevalue("server"), request.getfixturevalue("tls")

    def start(name: str = "safe-control-a") -> Control:
        started.append(Control(tmp_path / f"replica-{len(started)}", api, store, certificates, name))
        return started[-1]

    yield start
    for each in started:
        each.stop(signal.SIGKILL)


@dataclasses.dataclass
class Working:
    """An installation with one running replica."""

    api: ApiServer
    server: AdminServer
    replica: Control


@pytest.fixture(scope="module")
def working(tmp_path_factory: pytest.TempPathFactory, tls: Any) -> Iterator[Working]:
    """A shared installation, because starting one takes seconds. Tests must use their own names, and leave it
    unchanged."""
    folder = tmp_path_factory.mktemp("working")
    server = AdminServer(tls).start()
    server.node.raft.size = 3
    with installed(folder) as api:
        replica = Control(folder / "replica", api, server, tls, "safe-control-a")
        yield Working(api, server, replica)
        replica.stop(signal.SIGKILL)
    server.stop()
