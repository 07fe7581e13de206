"""Stands in for the scheduler, and for the kubelets and the network of three Kubernetes nodes."""

import contextlib
import socket
import socketserver
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import httpx

from raftsafe.install.installation import CONTROL
from raftsafe.kube.api import utc_now

from ...fakes.relay import relay
from ..integrations.kubelet import forward, tls_server
from ..integrations.programs import HOST
from . import network
from .host import Host
from .plane import Plane
from .pod import Document, Pod

MACHINES = ("machine-0", "machine-1", "machine-2")
PERIOD_SECONDS = 0.5


class Kubelet:
    def __init__(self, host: Host, plane: Plane) -> None:
        self._host, self._plane = host, plane
        self._pods: dict[str, Pod] = {}
        self._powered = threading.Lock()
        self._port, self._past_api = 0, ""
        self._skipped = 0.0

    def pods(self, prefix: str = "") -> list[Pod]:
        return [pod for pod in list(self._pods.values()) if pod.name.startswith(prefix)]

    def skip(self, seconds: float) -> None:
        """Renews the tokens that would become due within this time."""
        with self._powered:
            self._skipped += seconds
            self._sync()

    @contextlib.contextmanager
    def powered_off(self) -> Iterator[None]:
        with self._powered:
            while self._pods:
                self._pods.popitem()[1].kill()
            yield

    def cut_power(self) -> None:
        """Kills all pods. They start again at once."""
        with self.powered_off():
            pass

    @contextlib.contextmanager
    def running(self, tunnel: Path) -> Iterator[None]:
        stop = threading.Event()

        def loop() -> None:
            while not stop.wait(PERIOD_SECONDS):
                with self._powered, contextlib.suppress(httpx.HTTPError):
                    self._sync()

        with (
            tls_server(network.handler(self._serve), self._plane.folder / "server.pem") as self._port,
            network.running(socketserver.ThreadingUnixStreamServer(str(tunnel), network.handler(self._connect))),
            network.api_server_at(self._plane, self._host.now) as self._past_api,
        ):
            self._register()
            syncing = threading.Thread(target=loop, daemon=True)
            syncing.start()
            try:
                yield
            finally:
                stop.set()
                syncing.join()
                self.cut_power()

    def _register(self) -> None:
        """Creates the Nodes, and a volume that can move between them for each member."""
        room = {"cpu": "4", "memory": "8Gi", "pods": "110"}
        status = {
            "addresses": [{"type": "InternalIP", "address": HOST}],
            "capacity": room,
            "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": utc_now()}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": self._port}},
        }
        for name in MACHINES:
            metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
            node = self._plane.create("/api/v1/nodes", metadata=metadata, status=status)
            self._plane.http.put(f"/api/v1/nodes/{name}", json=node | {"spec": {}}).raise_for_status()  # its taint
            disk = {"csi": {"driver": "disks.example", "volumeHandle": name}, "capacity": {"storage": "4Gi"}}
            spec = disk | {"accessModes": ["ReadWriteOnce"]}
            self._plane.create("/api/v1/persistentvolumes", metadata={"name": f"disk-{name[-1]}"}, spec=spec)

    # Pods.
    def _list(self, plural: str) -> list[Document]:
        return self._plane.http.get(f"/api/v1/{plural}").raise_for_status().json()["items"]

    def _sync(self) -> None:
        documents = {each["metadata"]["uid"]: each for each in self._list("pods")}
        config_maps = {
            (each["metadata"]["namespace"], each["metadata"]["name"]): each.get("data", {})
            for each in self._list("configmaps")
        }
        for uid in self._pods.keys() - documents.keys():
            self._pods.pop(uid).kill()
        for uid, document in documents.items():
            if uid not in self._pods:
                api = self._past_api if self._host.ago else self._plane.url
                self._pods[uid] = Pod(document, self._host, self._plane, api)
            pod = self._pods[uid]
            if "deletionTimestamp" in document["metadata"]:
                if pod.terminate():
                    options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                    self._plane.http.request("DELETE", pod.path, json=options)
            elif "nodeName" not in document["spec"]:
                binding = {"metadata": {"name": pod.name}, "target": {"name": _free_machine(document, documents)}}
                self._plane.http.post(f"{pod.path}/binding", json=binding)
                document["spec"]["nodeName"] = binding["target"]["name"]
            else:
                self._report(pod, document, pod.sync(pod.mount(config_maps, self._host.now() + self._skipped)))

    def _report(self, pod: Pod, document: Document, status: Document) -> None:
        before = document["status"]
        since = {(each["type"], each["status"]): each["lastTransitionTime"] for each in before.get("conditions", ())}
        for each in status["conditions"]:
            each |= {"lastProbeTime": None, "lastTransitionTime": since.get((each["type"], each["status"]), utc_now())}
        after = before | status | {"startTime": before.get("startTime", utc_now())}
        if _essence(after) != _essence(before):
            self._plane.http.put(f"{pod.path}/status", json=document | {"status": after})

    # Connections from the API server.
    def _connect(self, client: socket.socket) -> None:
        """Connects the API server to the kubelet, or to a ready pod of the only Service that it calls."""
        target = network.read_head(client).split()[1].decode()
        ports = [self._port] if target == f"{HOST}:{self._port}" else [p.port for p in self.pods(CONTROL) if p.ready]
        if not ports:
            client.sendall(b"HTTP/1.1 503 No ready pod\r\n\r\n")
            return
        with socket.create_connection((HOST, ports[0])) as server:
            client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            relay(client, server)

    def _serve(self, client: ssl.SSLSocket) -> None:
        """Serves a container's log, or forwards a pod's port."""
        head = network.read_head(client)
        _, action, _, name, *container = urlsplit(head.split()[1].decode()).path.split("/")
        for pod in self.pods():
            if pod.name == name and action == "containerLogs":
                client.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + pod.log(*container).read_bytes())
            elif pod.name == name:
                with socket.create_connection((pod.address, pod.port)) as server:
                    forward(client, server, head)


def _essence(status: Document) -> object:
    """The parts of a status that the API server returns as they were sent."""
    containers = (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ()))
    states = [(list(each["state"]), each["state"].get("waiting"), each["restartCount"]) for each in containers]
    return status["phase"], states, {each["type"]: each["status"] for each in status.get("conditions", ())}


def _free_machine(pod: Document, pods: dict[str, Document]) -> str:
    """The Kubernetes node with the fewest pods of the same component."""

    def component(each: Document) -> object:
        return each["metadata"].get("labels", {}).get("app.kubernetes.io/component")

    used = [each["spec"].get("nodeName") for each in pods.values() if component(each) == component(pod)]
    return min(MACHINES, key=used.count)
