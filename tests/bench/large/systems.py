"""The systems that the benchmark of a large cluster compares, behind one interface: raftsafe's releases, and etcd."""

import contextlib
import dataclasses
import json
import os
import signal
import subprocess
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, Protocol

import uvloop

from raftsafe.control.injector.patch import TOKEN_SECONDS
from raftsafe.dev import programs, reviews
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.dev.processes import Program
from raftsafe.install import installation

from ...process.upgrade import builds
from ...waiting import until
from .. import tools
from ..children import BenchError
from ..generator.fleet import pod_name
from ..load.api import Api
from ..peers import etcd
from ..rows import cluster
from ..runner import LeftOut, said

NAMESPACE: Final = "bench"
GRANT: Final = f"{NAMESPACE}/*"
KEY: Final = "shared"
SECRET: Final = f"{NAMESPACE}/{KEY}"
"""The secret that every pod has, and the key that every watcher of etcd watches."""
PODS_PER_ACCOUNT: Final = 20
PODS_PER_MACHINE: Final = 50
STATUS_TIMEOUT_SECONDS: Final = 30.0
READY_STATUS: Final = {
    "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:05Z"}],
    "containerStatuses": [{"name": "app", "ready": True, "state": {"running": {"startedAt": "2020-01-01T00:00:00Z"}}}],
}
"""The status of every pod, which a canary checks."""
CHECK: Final = {"SAFE_VERIFY": "http GET http://127.0.0.1:8080/ watch=0"}
"""A canary needs pods that can prove its version. Without a watch, its time is all the store's own."""


class System(Protocol):
    """Three running members of a store."""

    api: Api
    """Writes that reach every pod."""
    background_api: Api
    """Writes that reach no pod, provided that their key is not KEY."""
    stream_ports: Mapping[str, int]
    """The port to which pods connect, for each member."""

    def pids(self) -> dict[str, int]:
        """Return the process ID of each running member."""

    def generator_options(self, pods: int) -> dict[str, Any]:
        """Create this many pods, and return the options with which the load generator runs them."""

    def renewed_tokens(self, numbers: range) -> dict[int, str]:
        """Return new tokens for these pods, if the system uses any."""

    def api_server_requests(self) -> Counter[str] | None:
        """Return the number of requests so far by path, or None if the system uses no API server."""

    def leader(self) -> str: ...

    def term(self) -> int: ...

    def kill(self, member: str) -> None: ...


class Raftsafe:
    """A development cluster as a System. Its stand-in for the API server runs in this process."""

    def __init__(self, store: DevCluster) -> None:
        self.store = store
        self.api: Api = dataclasses.replace(cluster.api(store), grant=GRANT)
        self.background_api: Api = dataclasses.replace(cluster.api(store), grant=f"{NAMESPACE}/nobody")
        self.stream_ports = {name: ports.delivery for name, ports in zip(store.names, store.ports.nodes, strict=True)}

    def pids(self) -> dict[str, int]:
        return {name: self.store.node(name).pid for name in self.store.running()}

    def generator_options(self, pods: int) -> dict[str, Any]:
        return self.create_pods(range(pods))

    def create_pods(self, numbers: range) -> dict[str, Any]:
        """Create these pods, and return the options with which the load generator runs them."""
        for number in numbers:
            self._create_pod(number)
        return {
            "ca_file": str(self.store.folders.ca_file),
            "ports": list(self.stream_ports.values()),
            "tokens": self.renewed_tokens(numbers),
        }

    def delete_pods(self, numbers: range) -> None:
        api = self.store.issuer.api
        for number in numbers:
            api.delete_pod(api.pods.pop(pod_name(number))["metadata"]["uid"])

    def _create_pod(self, number: int) -> None:
        name, account, issuer = pod_name(number), _account(number), self.store.issuer
        env = programs.sidecar_env(self.store.ports, Path("/ca.crt"), Path("/token"), Path("/secrets"), name)
        pod = reviews.pod(NAMESPACE, account, name, _machine(number), env | CHECK)
        pod["metadata"]["uid"] = issuer.pod_uid(NAMESPACE, account, name)
        pod["spec"]["containers"] = [{"name": "app"}]
        pod["status"] = READY_STATUS
        issuer.api.pods[name] = pod

    def renewed_tokens(self, numbers: range) -> dict[int, str]:
        return {
            number: self.store.issuer.token(
                NAMESPACE,
                _account(number),
                audience=installation.DELIVERY_AUDIENCE,
                pod=pod_name(number),
                machine=_machine(number),
                lifetime=TOKEN_SECONDS,
            )
            for number in numbers
        }

    def api_server_requests(self) -> Counter[str] | None:
        return Counter(dict(self.store.issuer.api.requests))

    def leader(self) -> str:
        return self.store.leader(STATUS_TIMEOUT_SECONDS)

    def term(self) -> int:
        def from_every_node() -> list[int] | None:
            terms = [status["term"] for status in self.store.status().values()]
            return terms if len(terms) >= len(self.store.running()) else None

        what = "every node reports its status"
        return max(until(from_every_node, what, seconds=STATUS_TIMEOUT_SECONDS, pause=0.1, error=BenchError))

    def kill(self, member: str) -> None:
        self.store.kill(member)


def _account(number: int) -> str:
    return f"app-{number // PODS_PER_ACCOUNT}"


def _machine(number: int) -> str:
    return f"worker-{number // PODS_PER_MACHINE}"


class ReleaseCluster(DevCluster):
    """A development cluster whose nodes are those of any build, with an identity that it has created."""

    def __init__(self, build: builds.Build, folder: Path, options: Options = cluster.OPTIONS) -> None:
        super().__init__(dataclasses.replace(options, keep=folder))
        self._node_command = build.commands["safe-node"]
        folder.mkdir()
        (folder / "dev.json").write_text(json.dumps({"nodes": self.options.nodes}), "utf-8")
        create_identity = [*self._node_command, "init-identity", folder / "identity", "--cluster", programs.CLUSTER]
        subprocess.run(create_identity, check=True, capture_output=True)

    def _program(self, name: str, argv: tuple[str, ...], env: dict[str, str], cwd: Path) -> Program:
        return super()._program(name, self._node_command, env, cwd)


class Etcd:
    """Three members of etcd as a System. Its watchers do not authenticate."""

    def __init__(self, api: etcd.Etcd, ca_file: Path) -> None:
        self.api: Api = api
        self.background_api: Api = api
        self.stream_ports = api.ports
        self._etcd, self._ca_file = api, ca_file
        self._pids = dict(zip(api.ports, api.pids, strict=True))

    def pids(self) -> dict[str, int]:
        return dict(self._pids)

    def generator_options(self, pods: int) -> dict[str, Any]:
        return {"ca_file": str(self._ca_file), "ports": list(self.stream_ports.values()), "key": SECRET}

    def renewed_tokens(self, numbers: range) -> dict[int, str]:
        return {}

    def api_server_requests(self) -> Counter[str] | None:
        return None

    def leader(self) -> str:
        return etcd.leader(self._etcd)

    def term(self) -> int:
        return max(etcd.term(self._etcd, member) for member in self._pids)

    def kill(self, member: str) -> None:
        os.kill(self._pids.pop(member), signal.SIGKILL)


@contextlib.contextmanager
def start_checkout(folder: Path) -> Iterator[System]:
    with _running(DevCluster(dataclasses.replace(cluster.OPTIONS, keep=folder / "store"))) as system:
        yield system


@contextlib.contextmanager
def start_release(revision: str, folder: Path) -> Iterator[System]:
    """Start a revision from the Git history. Raises LeftOut if this clone lacks it."""
    try:
        build = builds.of_revision(revision, folder / "build")
    except builds.Missing as error:
        raise LeftOut(str(error)) from None
    with _running(ReleaseCluster(build, folder / "store")) as system:
        yield system


@contextlib.contextmanager
def _running(store: DevCluster) -> Iterator[System]:
    with store:
        uvloop.run(cluster.first_puts(cluster.api(store)))
        yield Raftsafe(store)


@contextlib.contextmanager
def start_etcd(folder: Path) -> Iterator[System]:
    """Start Debian's etcd. Raises LeftOut if it is missing and cannot be installed."""
    try:
        program = tools.need("etcd", "etcd-server", said)
    except tools.Missing as error:
        raise LeftOut(str(error)) from None
    with etcd.cluster(program, folder) as api:
        yield Etcd(api, folder / "ca.crt")
