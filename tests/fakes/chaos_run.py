"""A fake cluster for `safe chaos pods`: an installation, its user's permissions, and pods whose readers echo the
writer's log.
"""

import json
import os
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftsafe.dev.chaos.logs import json_lines, writer_log
from raftsafe.dev.chaos.permissions import Permission
from raftsafe.install import manifests

from .apiserver import ApiServer
from .cluster import Cluster, Document
from .kubelet import command, process

OWN = "raftsafe-chaos-test"
NODES = ("safe-0", "safe-1", "safe-2")
Harm = Callable[["Machine", Document], None]


def rights(needs: tuple[Permission, ...]) -> list[Document]:
    """Return RBAC objects that give ops/admin each needed permission, only where it is needed."""
    spaces = {"store": "raftsafe", "run": OWN, "cluster": ""}
    out: list[Document] = []
    for where, space in spaces.items():
        kind = "Role" if space else "ClusterRole"
        metadata = {"name": where} | ({"namespace": space} if space else {})
        rules = [
            {"apiGroups": [need.group], "resources": [need.resource], "verbs": list(need.verbs)}
            | ({"resourceNames": [need.name]} if need.name else {})
            for need in needs
            if need.where == where
        ]
        subject = {"kind": "ServiceAccount", "namespace": "ops", "name": "admin"}
        reference = {"kind": kind, "name": where}
        out.append({"kind": kind, "metadata": metadata, "rules": rules})
        out.append({"kind": f"{kind}Binding", "metadata": metadata, "subjects": [subject], "roleRef": reference})
    return out


class Reader(threading.Thread):
    """What a reader would print: every write that the writer's log has, 50 ms after it was acknowledged."""

    def __init__(self, machine: Machine, pod: Document, log: Path) -> None:
        super().__init__(daemon=True)
        self._machine, self._name, self._log = machine, pod["metadata"]["name"], log
        _, asked = command(pod)
        self._secrets = asked["pods"][self._name]["secrets"]
        self._over = threading.Event()
        self.start()

    def run(self) -> None:
        number = shown = 0
        while not self._over.wait(0.03):
            acks = writer_log(json_lines(self._machine.log.read_text())).acks
            seen: dict[str, list[tuple[int, float]]] = {}
            for ack in acks[shown:]:
                if ack.secret in self._secrets:
                    seen.setdefault(ack.secret, []).append((ack.number, ack.at + 0.05))
            number, shown = number + 1, len(acks)
            line = {"n": number, "pod": self._name, "at": time.time(), "seen": seen, "violations": [], "violated": 0}
            line |= {"reads": 60 * number, "sweeps": 10 * number, "discarded": 0}
            self._machine.harm(self._machine, line)
            with self._log.open("a") as out:
                out.write(json.dumps(line) + "\n")

    def poll(self) -> int | None:
        return 143 if self._over.is_set() else None

    def terminate(self) -> None:
        self._over.set()

    kill = terminate

    def wait(self, timeout: float | None = None) -> int:
        self.join(timeout)
        return 143


class Machine:
    """`harm` alters a reader's lines. `status` is for pods that do not start. `stays_away` names nodes that do not
    become ready after a kill. `struck` is called for each node that is stopped."""

    def __init__(self, folder: Path, url: str, certificates: Any) -> None:
        self.folder, self._url = folder, url
        certificates.ca.cert_pem.write_to_path(str(folder / "ca.pem"))
        (folder / "store-token").write_text("good-token")
        self.log = folder / "unwritten"
        self.log.touch()
        self.harm: Harm = lambda machine, line: None
        self.status: Document | None = None
        self.stays_away: set[str] = set()
        self.struck: Callable[[str], None] = lambda name: None
        self.ended: list[tuple[str, bool]] = []

    def start_node(self, name: str) -> None:
        while name in self.stays_away:
            time.sleep(0.02)
        time.sleep(0.05)

    def end_node(self, name: str, force: bool) -> None:
        self.ended.append((name, force))
        self.struck(name)

    def start(self, pod: Document, log: Path) -> Any:
        if self.status is not None:
            return self.status
        module, asked = command(pod)
        if module == "raftsafe.dev.chaos.reader":
            return Reader(self, pod, log)
        assert module == "raftsafe.dev.chaos.writer"
        assert asked["servers"] == [f"https://{node}.safe-peers.raftsafe.svc:8500" for node in NODES]
        asked |= {"servers": [self._url], "ca": str(self.folder / "ca.pem"), "token": str(self.folder / "store-token")}
        asked["tell"] = 0.05
        self.log = log
        return process([sys.executable, "-m", module, json.dumps(asked)], log, {"PATH": os.environ["PATH"]})


def install(cluster: Cluster, certificate: str) -> None:
    """Create the objects of the manifests, with the webhook enabled. `certificate` is the one that the store
    published."""
    for document in manifests.load():
        if document["kind"] == "StatefulSet":
            cluster.put("apps", "statefulsets", document)
        if document["kind"] == "MutatingWebhookConfiguration":
            document["webhooks"][0]["clientConfig"]["caBundle"] = "Zm9v"
            cluster.put("admissionregistration.k8s.io", "mutatingwebhookconfigurations", document)
    metadata = {"name": "raftsafe-identity", "namespace": "raftsafe"}
    cluster.put("", "configmaps", {"metadata": metadata, "data": {"ca.crt": certificate}})


def use_kubeconfig(monkeypatch: pytest.MonkeyPatch, api: ApiServer) -> None:
    """Act as ops/admin, whatever the environment specifies."""
    api.tokens["admin-token"] = "ops/admin"
    monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig("kubeconfig", {"token": "admin-token"})))
    for name in ("SAFE_SERVER", "SAFE_NAMESPACE", "SAFE_CONTEXT", "SAFE_AS_SERVICEACCOUNT"):
        monkeypatch.delenv(name, raising=False)


def refusals(api: ApiServer) -> list[tuple[str, str, str]]:
    """Return what was denied, apart from the access review for the one optional permission."""
    return [each for each in api.cluster.denied if each != ("get", "safeclusters.raftsafe.io", "/")]
