"""The twins of one row, in a namespace of their own.

Each application reports what it reads in a directory of the host, so it can be observed without the API server.
"""

import json
import secrets
import shutil
from pathlib import Path
from typing import Any, Final

from ...lab.host import LabError
from ..applications.workloads import IMAGE
from ..healing.store import Store

Document = dict[str, Any]
OLD, NEW = "first-value", "second-value"
SECRETS: Final = {"plain": "db", "moved": "moved-db"}
"""No Kubernetes Secret has the moved twin's name, so that twin cannot start without the store."""
STEADY: Final = "steady-db"
"""For plain twins that start during a change. The kubelet can fail to mount a subPath of a Secret that is changing."""
OWNER: Final = "raftsafe.io/twins"
"""The label of a row's cluster-scoped objects."""
APPLICATION: Final = """\
trap exit TERM
rm -f /report/crash
echo "$PASSWORD,`cat /db/password`,`cat /subpath`" >>/report/starts
until [ -e /report/crash ]; do echo "`cat /db/password`" >>/report/reads; sleep 0.5; done
exit 1
"""


def on(machine: str) -> Document:
    """Return the part of a pod spec that schedules it on this machine."""
    return {"nodeSelector": {"kubernetes.io/hostname": machine}}


def pod_spec(script: str, requests: dict[str, str], **spec: Any) -> Document:
    container = {"name": "app", "image": IMAGE, "command": ["sh", "-c", script], "resources": {"requests": requests}}
    return {"terminationGracePeriodSeconds": 1, "containers": [container], **spec}


def pod(name: str, spec: Document) -> Document:
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}


def deployment(name: str, spec: Document, replicas: int = 1, annotations: Document | None = None) -> Document:
    template = {"metadata": {"labels": {"app": name}, "annotations": annotations or {}}, "spec": spec}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template},
    }


class Report:
    """What one application has written."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def _lines(self, name: str) -> list[str]:
        file = self.folder / name
        return file.read_text().split("\n")[:-1] if file.exists() else []

    @property
    def starts(self) -> list[str]:
        """For each start: its variable, its file and its subPath file, separated by commas."""
        return self._lines("starts")

    @property
    def reads(self) -> list[str]:
        return self._lines("reads")

    def wrong_values(self) -> int:
        """Count how often a value was missing, empty or never written."""
        values = [*self.reads, *(value for start in self.starts for value in start.split(","))]
        return sum(value not in (OLD, NEW) for value in values)

    def crash(self) -> None:
        (self.folder / "crash").touch()


class Scene:
    def __init__(self, store: Store, name: str) -> None:
        self.store, self.lab = store, store.lab
        self.namespace = f"twins-{name}-{secrets.token_hex(2)}"
        self._folder = self.lab.folder / self.namespace
        self._secret = f"{self.namespace}/{SECRETS['moved']}"

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.lab.kubectl("-n", self.namespace, *arguments, stdin=stdin)

    def apply(self, *documents: Document) -> None:
        listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": documents})
        self.kubectl("apply", "--server-side", "--validate=false", "-f", "-", stdin=listed)

    def get(self, *arguments: str) -> Any:
        return self.lab.get("-n", self.namespace, *arguments)

    def events(self, reason: str) -> list[Document]:
        return self.get("events", f"--field-selector=reason={reason}")["items"]

    def _safe(self, *arguments: str, stdin: str = "") -> None:
        if (done := self.store.safe(*arguments, stdin=stdin)).returncode:
            raise LabError(f"safe {arguments[0]}: {done.stderr.strip()}")

    def create(self) -> None:
        self.kubectl("create", "namespace", self.namespace)
        for name in (SECRETS["plain"], STEADY):
            self.kubectl("create", "secret", "generic", name, f"--from-literal=password={OLD}")
        fields = json.dumps({"password": OLD})
        self._safe("put", self._secret, "--from-json", "-", "--for", f"{self.namespace}/default", stdin=fields)

    def remove(self) -> None:
        self.kubectl("delete", "deployments,pods", "--all", "--wait=false")
        self.kubectl("delete", "priorityclasses", "--selector", f"{OWNER}={self.namespace}")
        self.kubectl("delete", "namespace", self.namespace, "--ignore-not-found", "--wait=false")
        self.kubectl("wait", "--for=delete", "pods", "--all", "--timeout=5m")
        self.store.safe("purge", self._secret, "--yes")
        shutil.rmtree(self._folder, ignore_errors=True)

    def priority(self, value: int) -> Document:
        """Create a PriorityClass, and return the part of a pod spec that uses it."""
        metadata = {"name": f"{self.namespace}-{value}", "labels": {OWNER: self.namespace}}
        self.apply(
            {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": metadata, "value": value}
        )
        return {"priorityClassName": metadata["name"]}

    def report(self, role: str, twin: str) -> Report:
        return Report(self._folder / f"{role}-{twin}")

    def twin(self, role: str, twin: str, placement: Document, replicas: int = 1) -> Document:
        """Return a Deployment that takes the secret as a variable, a directory and a subPath file."""
        secret = STEADY if twin == "plain" and role != "running" else SECRETS[twin]
        spec = pod_spec(APPLICATION, {"cpu": "20m", "memory": "16Mi"}, **placement)
        spec["volumes"] = [
            {"name": "db", "secret": {"secretName": secret}},
            {"name": "report", "hostPath": {"path": str(self.report(role, twin).folder), "type": "DirectoryOrCreate"}},
        ]
        spec["containers"][0] |= {
            "env": [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": secret, "key": "password"}}}],
            "volumeMounts": [
                {"name": "db", "mountPath": "/db"},
                {"name": "db", "mountPath": "/subpath", "subPath": "password"},
                {"name": "report", "mountPath": "/report"},
            ],
        }
        annotations = {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": secret} if twin == "moved" else {}
        return deployment(f"{role}-{twin}", spec, replicas, annotations)

    def change(self, twin: str) -> None:
        if twin == "moved":
            self._safe("patch", self._secret, "--field", "password", "--timeout", "10", stdin=NEW)
            return
        self.kubectl("patch", "secret", SECRETS[twin], "-p", json.dumps({"stringData": {"password": NEW}}))
        # Otherwise the kubelet would update the files only at its next periodic sync, a minute or more later.
        self.kubectl("annotate", "pods", "--selector=app=running-plain", "--overwrite", "changed=true")
