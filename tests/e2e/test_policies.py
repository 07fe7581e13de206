"""Tries real connections through every NetworkPolicy that raftsafe ships or prints. Each test builds on the last.

The pods have the labels of the real ones, but answer on every port, so only a policy can explain a silence. Every pod
tries every port of every other, in each IP family. The other end-to-end tests run the real programs under the policies.
"""

import ipaddress
import json
import os
import re
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml

from raftsafe.version import VERSION

from ..lab import host
from ..lab.lab import Lab
from ..waiting import poll
from . import prober
from .documents import APP, IMAGES, SAFE, STORE, Document, installation
from .driver import PATIENCE

pytestmark = pytest.mark.skipif(not os.environ.get("RAFTSAFE_LAB"), reason="it needs the lab")

Connections = set[tuple[str, str, str]]
"""Each is the name of a source, the name of a destination, and a port."""
DOCS = host.ROOT / "docs"
OWN, PARENT, SHOP, MONITORING, ADMIN = (f"{APP}-{each}" for each in ("own", "parent", "shop", "monitoring", "admin"))
DNS = "tcp/53 udp/53 tcp/5353 udp/5353"
API = "tcp/443 tcp/6443 tcp/8443 tcp/16443"
PORTS = f"{DNS} {API} tcp/80 tcp/8200 tcp/8300 tcp/8400 udp/8400 tcp/8500 tcp/9443 tcp/9444 tcp/10250"
OPEN = "web neighbor prometheus grafana admin parent"
"""The pods that no policy of a store selects."""


def connections(sources: str, destinations: str, ports: str = PORTS) -> Connections:
    return {(a, b, port) for a in sources.split() for b in destinations.split() for port in ports.split() if a != b}


def labels_in(documents: Iterable[Document], kind: str) -> dict[str, str]:
    (spec,) = (each["spec"] for each in documents if each["kind"] == kind)
    return (spec["jobTemplate"]["spec"] if kind == "CronJob" else spec)["template"]["metadata"]["labels"]


def backup_copy() -> list[Document]:
    return list(yaml.safe_load_all((DOCS / "backup-copy.yaml").read_text()))


def recipe(page: str, name: str) -> Document:
    blocks = re.findall(r"```yaml\n(.*?)```", (DOCS / page).read_text(), re.S)
    (text,) = (each for each in blocks if f"{{name: {name}}}" in each)
    return yaml.safe_load(text.replace(f"metadata.name: {STORE}", f"metadata.name: {OWN}"))


def cast() -> dict[str, tuple[str, dict[str, str]]]:
    """The namespace and labels of each pod. The neighbor's labels must not help it in its namespace."""
    store = installation("--backup", "@daily")
    node, prometheus = labels_in(store, "StatefulSet"), {"app.kubernetes.io/name": "prometheus"}
    return {
        "member": (OWN, node),
        "peer": (OWN, node),
        "control": (OWN, labels_in(store, "Deployment")),
        "backup": (OWN, labels_in(store, "CronJob")),
        "copy": (OWN, labels_in(backup_copy(), "CronJob")),
        "second": (PARENT, node),
        "parent": (PARENT, prometheus),
        "web": (SHOP, {"app": "web"}),
        "neighbor": (SHOP, node),
        "prometheus": (MONITORING, prometheus),
        "grafana": (MONITORING, {}),
        "admin": (ADMIN, {}),
        "host": (SHOP, {"app": "web"}),
    }


def pod(name: str, namespace: str, labels: dict[str, str], machine: str) -> Document:
    """The pod "host" is on the host network, and does not listen."""
    command = ["python3", "-c", Path(prober.__file__).read_text(), "serve", *(() if name == "host" else PORTS.split())]
    container = {"name": "app", "image": IMAGES["node"], "command": command, "securityContext": {"runAsUser": 0}}
    spec = {"nodeName": machine, "hostNetwork": name == "host", "terminationGracePeriodSeconds": 0}
    metadata = {"name": name, "namespace": namespace, "labels": labels}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec | {"containers": [container]}}


class Network:
    """The running pods, and the connections that they were last seen to have."""

    def __init__(self, lab: Lab) -> None:
        self._lab, self._pods = lab, {}
        machines = [each.name for each in lab.machines]
        pods = [pod(name, *rest, machines[-1 if name in ("host", "peer") else 0]) for name, rest in cast().items()]
        host.until(lambda: self._send(pods, "apply"), "the pods are created")
        host.until(lambda: self._are_running(pods), "the pods run")
        self._names = {address: name for name in self._pods if name != "host" for address in self.addresses(name)}
        beside_host = (name for name, each in self._pods.items() if each["spec"]["nodeName"] == machines[-1])
        self._from_own_machine = connections("host", " ".join(beside_host))
        self.allowed: Connections = set()
        self.allows_only(connections(" ".join(self._pods), " ".join(self._names.values())))

    def addresses(self, name: str) -> list[str]:
        return [each["ip"] for each in self._pods[name]["status"]["podIPs"]]

    def apply(self, namespace: str, documents: Iterable[Document]) -> None:
        """Apply the NetworkPolicies among them."""
        self._send([each for each in documents if each and each["kind"] == "NetworkPolicy"], "apply", "-n", namespace)

    def allows_only(self, expected: Connections) -> None:
        self.allowed = expected | self._from_own_machine
        wanted = {(a, b, port, address) for a, b, port in self.allowed for address in self.addresses(b)}
        if not poll(lambda: self._try_all() == wanted, seconds=PATIENCE):
            found = self._try_all()
            pytest.fail(f"wrongly denied: {sorted(wanted - found)}\nwrongly allowed: {sorted(found - wanted)}")

    def _send(self, documents: list[Document], *arguments: str) -> str:
        return self._lab.kubectl(*arguments, "-f", "-", stdin=yaml.safe_dump_all(documents))

    def _are_running(self, pods: list[Document]) -> bool:
        found = json.loads(self._send(pods, "get", "-o", "json"))["items"]
        self._pods = {each["metadata"]["name"]: each for each in found}
        return all(each["status"]["phase"] == "Running" for each in found)

    def _try_all(self) -> set[tuple[str, str, str, str]]:
        with ThreadPoolExecutor(len(self._pods)) as pool:
            return set().union(*pool.map(self._try_from, self._pods))

    def _try_from(self, source: str) -> set[tuple[str, str, str, str]]:
        others = ",".join(address for address, name in self._names.items() if name != source)
        inside = ["-n", self._pods[source]["metadata"]["namespace"], "exec", source, "--"]
        program = ["python3", "-c", Path(prober.__file__).read_text()]
        answered = json.loads(self._lab.kubectl(*inside, *program, "reach", others, *PORTS.split()))
        return {(source, self._names[address], port, address) for address, port in answered}


@pytest.fixture(scope="module")
def network() -> Iterator[Network]:
    lab, namespaces = Lab(), (OWN, PARENT, SHOP, MONITORING, ADMIN)
    try:
        for each in namespaces:
            lab.kubectl("create", "namespace", each)
        lab.kubectl("label", "namespace", ADMIN, "raftsafe.io/admin=true")
        yield Network(lab)
    finally:
        lab.kubectl("delete", "namespace", "--ignore-not-found", *namespaces)


def as_a_dependency(folder: Path, values: Document) -> Iterator[Document]:
    """What Helm renders for a parent chart in the namespace PARENT."""
    (folder / "charts").mkdir(parents=True)
    host.run(*SAFE, "install", "--chart", folder / "charts" / "raftsafe")
    dependencies = [{"name": "raftsafe", "version": VERSION}]
    parent = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": dependencies}
    (folder / "Chart.yaml").write_text(json.dumps(parent))
    (folder / "values.yaml").write_text(json.dumps({"raftsafe": values}))
    return yaml.safe_load_all(host.run(host.HELM[3], "template", "parent", folder, "-n", PARENT, "--kube-version=1.34"))


def test_a_store_beside_a_second_one_from_a_parent_chart(network: Network, tmp_path: Path) -> None:
    network.apply(OWN, installation("--namespace", OWN))
    network.apply(PARENT, as_a_dependency(tmp_path, {}))
    network.allows_only(
        connections(f"{OPEN} host", OPEN)
        | connections(f"{OPEN} host", "member peer second", "tcp/8400")
        | connections(f"{OPEN} host", "control", "tcp/10250")
        | connections("member peer", "member peer", "tcp/8300")
        | connections("control", "member peer", "tcp/8500")
        | connections("admin", "member peer second", "tcp/8500")
        | connections("member peer second control", OPEN, f"{DNS} {API}")
    )


def test_backups_monitoring_the_kms_and_another_webhook_port(network: Network, tmp_path: Path) -> None:
    endpoints = [f"[{each}]:80" if ":" in each else f"{each}:80" for each in network.addresses("neighbor")]
    plugin = {"image": IMAGES["node"], "egressPorts": [8200], "credentialEndpoints": endpoints}
    (tmp_path / "kms.yaml").write_text(yaml.safe_dump(plugin))
    options = ["--backup", "@daily", "--service-monitor", f"{MONITORING}/prometheus", "--webhook-port", "9444"]
    network.apply(OWN, installation("--namespace", OWN, "--kms", str(tmp_path / "kms.yaml"), *options))
    network.apply(OWN, backup_copy())
    network.apply(PARENT, as_a_dependency(tmp_path / "parent", {"kms": plugin}))
    network.allows_only(
        network.allowed
        | connections("backup prometheus", "member peer", "tcp/8500")
        | connections("backup", OPEN, DNS)
        | connections("copy", OPEN, f"{DNS} tcp/443")
        | connections("member peer second", OPEN, "tcp/8200")
        | connections("member peer second", "neighbor", "tcp/80")
        | connections(f"{OPEN} host", "control", "tcp/9444")
    )


def test_the_recipes_only_add_connections(network: Network) -> None:
    sidecars, hosts = recipe("using.md", "raftsafe-sidecars"), recipe("clusters.md", "safe-node-hosts")
    restricting = {"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Egress"]}
    network.apply(SHOP, [sidecars | {"metadata": {"name": "restricting"}, "spec": restricting}])
    network.allows_only({each for each in network.allowed if each[0] != "web"})

    ranges = map(ipaddress.ip_network, network.addresses("host"))
    hosts["spec"]["ingress"][0]["from"] = [{"ipBlock": {"cidr": str(each)}} for each in ranges]
    network.apply(OWN, [hosts])
    network.apply(SHOP, [sidecars])
    network.allows_only(
        network.allowed
        | connections("web", OPEN, DNS)
        | connections("web", "member peer", "tcp/8400")
        | connections("host", "member peer", "tcp/8500")
    )
