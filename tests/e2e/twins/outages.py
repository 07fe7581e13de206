"""Troubles in which something that a pod may need is stopped or unreachable."""

import json
import re
from typing import Final

import yaml

from raftsafe.install.installation import DELIVERY_PORT

from ...lab import control_plane
from ...lab.host import ROOT, LabError
from ...lab.machine import Machine
from ..healing.store import NAMESPACE, NODES
from .result import CELLS, both, moved
from .scene import Document, on
from .trouble import Trouble, until

DENY_ALL: Final = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "fence"},
    "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]},
}


def recipe() -> Document:
    """Return the manual's NetworkPolicy that lets sidecars reach the store."""
    blocks = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/using.md").read_text("utf-8"), re.S)
    policy = yaml.safe_load(next(each for each in blocks if "kind: NetworkPolicy" in each))
    policy["spec"]["podSelector"] = DENY_ALL["spec"]["podSelector"]
    return policy


class Policies(Trouble):
    """The namespace allows only the manual's recipe. New pods use the host network of a machine without a member."""

    name = "policies"

    def placement(self, role: str) -> Document:
        if role != "new":
            return super().placement(role)
        free = {each.name for each in self.lab.machines} - {self.store.machine(name) for name in NODES}
        return on(min(free)) | {"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}

    def begin(self) -> None:
        until(lambda: not self.evidence(), "a pod reaches the API server without a policy")
        self.scene.apply(recipe(), DENY_ALL)
        until(self.evidence, "the lab enforces the policy")

    def evidence(self) -> str:
        return "" if self.can_connect("kubernetes.default", 443) else "other connections are dropped"


class BlockedStore(Trouble):
    """The store's own NetworkPolicy loses its rule for delivery. Open connections stay open."""

    name = "blocked-store"
    waiting = moved("new")
    cause = "NetworkPolicy safe-node"

    def _set_ingress(self, rules: list[Document]) -> None:
        patch = json.dumps({"spec": {"ingress": rules}})
        self.lab.kubectl("-n", NAMESPACE, "patch", "networkpolicy", "safe-node", "--type=merge", "-p", patch)

    def begin(self) -> None:
        until(lambda: not self.evidence(), "a pod reaches the store")
        rules = self.lab.get("-n", NAMESPACE, "networkpolicy", "safe-node")["spec"]["ingress"]
        self.undo.callback(self._set_ingress, rules)
        self._set_ingress([each for each in rules if each["ports"][0]["port"] != DELIVERY_PORT])
        until(self.evidence, "the lab enforces the policy")

    def evidence(self) -> str:
        is_open = any(self.can_connect(f"{name}.safe-peers.{NAMESPACE}", DELIVERY_PORT) for name in NODES)
        return "" if is_open else "a pod reaches no member"


class NoDns(Trouble):
    name = "no-dns"
    waiting = moved("new")
    cause = "cluster DNS fails"

    def begin(self) -> None:
        until(lambda: not self.evidence(), "a pod resolves names")
        self.undo.enter_context(control_plane.stopped(self.lab.hub, "coredns"))

    def evidence(self) -> str:
        return "" if self.can_connect("kubernetes.default", 443) else "a pod resolves no name"


class NoApiServer(Trouble):
    name = "no-api-server"
    waiting = both("change", "new")
    cause = "API server cannot be reached"

    def begin(self) -> None:
        # In a real cluster, these two lose their leases, and restart. The lab runs them without leader election, so the
        # controller manager would go on with stale caches, take healthy nodes for unreachable, and evict their pods.
        for program in ("kube-controller-manager", "kube-scheduler"):
            self.undo.enter_context(control_plane.stopped(self.lab.hub, program))
        self.undo.callback(until, lambda: not self.evidence(), "the API server is ready")
        self.undo.enter_context(control_plane.stopped(self.lab.hub, "kube-apiserver"))

    def evidence(self) -> str:
        try:
            self.lab.kubectl("get", "--raw", "/readyz")
        except LabError:
            return "kubectl fails"
        return ""


class ScaledToZero(Trouble):
    workload: str
    component: str
    spares_store = False

    def _scale(self, replicas: int) -> None:
        self.lab.kubectl("-n", NAMESPACE, "scale", self.workload, f"--replicas={replicas}")

    def begin(self) -> None:
        self.undo.callback(self._scale, self.lab.get("-n", NAMESPACE, self.workload)["spec"]["replicas"])
        self._scale(0)
        until(self.evidence, f"the pods of {self.workload} are gone")

    def evidence(self) -> str:
        pods = self.lab.get("-n", NAMESPACE, "pods", f"--selector=app.kubernetes.io/component={self.component}")
        return "" if pods["items"] else f"{self.workload} has no pods"


class StoppedStore(ScaledToZero):
    name = "stopped-store"
    workload, component = "statefulset/safe", "node"
    waiting = moved("change", "new")
    cause = "statefulset/safe.* scaled to 0"


class StoppedWebhook(ScaledToZero):
    name = "stopped-webhook"
    workload, component = "deployment/safe-control", "control"
    waiting = moved("new")
    cause = "safe-control.* scaled to 0"


class PowerCut(Trouble):
    """All machines are off until doctor names them. The control plane keeps running."""

    name = "power-cut"
    waiting = CELLS
    spares_store = spares_pods = False

    def victims(self) -> list[Machine]:
        return self.lab.machines

    def begin(self) -> None:
        for each in self.victims():
            self.undo.callback(each.on)
            each.off()

    def evidence(self) -> str:
        nodes = self.lab.get("nodes")["items"]
        silent = [
            node["metadata"]["name"]
            for node in nodes
            if any(each["type"] == "Ready" and each["status"] == "Unknown" for each in node["status"]["conditions"])
        ]
        return f"NotReady: {', '.join(silent)}" if silent == [each.name for each in self.victims()] else ""

    def is_named(self, finding: str) -> bool:
        return "Kubernetes node" in finding and any(re.search(rf"\b{each.name}\b", finding) for each in self.victims())


class Reboot(PowerCut):
    """Only the machine of the leader and the running twins goes off. New pods start on another."""

    name = "reboot"
    waiting = both("running", "change", "restarted")

    def victims(self) -> list[Machine]:
        return [self.machine]

    def placement(self, role: str) -> Document:
        other = next(each for each in self.lab.machines if each.name != self.machine.name)
        return on(other.name if role == "new" else self.machine.name)
