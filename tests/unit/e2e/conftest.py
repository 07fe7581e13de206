"""Fixtures that test the end-to-end driver against an in-memory API server, before it is used on a real cluster.

A fake kubelet runs the pods' commands as local processes. It replaces only the paths and names that exist only in a
pod.
"""

import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from ...e2e import ahead
from ...e2e.driver import Driver
from ...fakes.apiserver import ApiServer
from ...fakes.cluster import Cluster, Document
from ...fakes.kubelet import FINALIZER, Kubelet, process

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"


class Machine:
    """`unknown` names missing images. `instead` maps text in a pod's command to its replacement on this host."""

    def __init__(self, environment: dict[str, str], instead: dict[str, str]) -> None:
        self.environment, self.instead = environment, instead
        self.unknown: set[str] = set()
        self.ran: list[str] = []

    def start_node(self, name: str) -> None:
        raise AssertionError(name)

    def end_node(self, name: str, force: bool) -> None:
        raise AssertionError(name)

    def start(self, pod: Document, log: Path) -> Any:
        (container,) = pod["spec"]["containers"]
        if container["image"] in self.unknown:
            waiting = {"reason": "ErrImagePull", "message": "not found"}
            return {"phase": "Pending", "containerStatuses": [{"name": "app", "state": {"waiting": waiting}}]}
        self.ran.append(pod["metadata"]["name"])
        folders = {each["name"]: each["hostPath"]["path"] for each in pod["spec"].get("volumes") or ()}
        own = {each["name"]: each["value"] for each in container.get("env") or ()}
        return process(self.here(container["command"], folders), log, os.environ | own | self.environment)

    def here(self, command: list[str], folders: dict[str, str] | None = None) -> list[str]:
        out = [sys.executable, *command[1:]]
        for what, instead in {**self.instead, **{f"/{name}": path for name, path in (folders or {}).items()}}.items():
            out = [each.replace(what, instead) for each in out]
        return out


@pytest.fixture
def far(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[ApiServer, Machine]]:
    """A cluster with a kubelet and a service account controller, and a KUBECONFIG for it."""
    cluster = Cluster()
    api = ApiServer(tmp_path, cluster)
    account, environment = api.account("raftsafe-e2e/default")
    instead = {ACCOUNT: str(account), "kubernetes.default.svc": "localhost"}
    instead["65532, 65532"] = f"{os.getuid()}, {os.getgid()}"
    with socket.create_server(("127.0.0.1", 0)) as free:
        api.ports["raftsafe-e2e/probe-node", ahead.PORT] = free.getsockname()[1]
    environment["PORT"] = str(api.ports["raftsafe-e2e/probe-node", ahead.PORT])
    machine = Machine(environment, instead)

    def admission(plural: str, document: Document) -> Document:
        if plural == "namespaces":
            name = document["metadata"]["name"]
            cluster.put("", "serviceaccounts", {"metadata": {"name": "default", "namespace": name}})
        if plural == "pods":
            document["metadata"]["finalizers"] = [FINALIZER]
        return document

    cluster.admission = admission
    api.run = lambda pod, command: subprocess.run(machine.here(command), capture_output=True, check=False).stdout
    kubelet = Kubelet(api, machine, tmp_path, (), "raftsafe", second=0.1)
    kubelet.start()
    user = api.certificate("cluster-admin")
    monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig("kubeconfig", user)))
    yield api, machine
    kubelet.stop()
    api.stop()
    assert kubelet.problems == []


@pytest.fixture
def begun(far: Any) -> Iterator[Callable[[], Driver]]:
    made: list[Driver] = []

    def begin() -> Driver:
        made.append(Driver())
        return made[-1]

    yield begin
    for each in made:
        each.close()
