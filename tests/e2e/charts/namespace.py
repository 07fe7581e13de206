"""A namespace of one test, and its secrets in the store."""

import contextlib
import json
import secrets
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from ...lab.host import LabError, until
from ..healing.store import Store
from . import manifests
from .manifests import ACCOUNT, Document, Fields
from .report import Report

PREFIX: Final = "charts-"
LABEL: Final = "raftsafe.io/test-charts"


def require(condition: object, problem: str) -> None:
    if not condition:
        raise LabError(problem)


def remove_all(store: Store) -> None:
    """Remove the namespaces and the secrets of this run and of earlier ones."""
    store.lab.kubectl("delete", "namespace", "--selector", LABEL, "--wait=false")
    if names := [name for name in store.safe("list", "-o", "name").stdout.split() if name.startswith(PREFIX)]:
        store.safe("purge", *names, "--yes")


class Namespace:
    """Its name is new, so that no run waits for the deletion of an earlier one."""

    def __init__(self, store: Store, purpose: str, patience_seconds: float, restricted: bool = False) -> None:
        self.store, self.lab, self.patience_seconds = store, store.lab, patience_seconds
        self.name = f"{PREFIX}{purpose}-{secrets.token_hex(2)}"
        labels = {LABEL: ""} | ({"pod-security.kubernetes.io/enforce": "restricted"} if restricted else {})
        namespace = manifests.named("Namespace", self.name)
        namespace["metadata"]["labels"] = labels
        self.create(namespace, manifests.named("ServiceAccount", ACCOUNT))

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.lab.kubectl("-n", self.name, *arguments, stdin=stdin)

    def get(self, *arguments: str) -> Any:
        return self.lab.get("-n", self.name, *arguments)

    def create(self, *documents: Document) -> None:
        self.kubectl("create", "--validate=false", "-f", "-", stdin=_as_list(documents))

    def safe(self, *arguments: str, stdin: str = "") -> str:
        done = self.store.safe(*arguments, "--timeout", "60", stdin=stdin)
        require(done.returncode == 0, f"safe {' '.join(arguments)}: exit code {done.returncode}: {done.stderr}")
        return done.stdout

    def put(self, values: Mapping[str, Fields], **settings: Any) -> None:
        """Write secrets to the store. Unless `settings` say otherwise, they are granted to the pods."""
        settings = {"for": [f"{self.name}/{ACCOUNT}"]} | settings
        declared = {}
        for name, fields in values.items():
            encoded = manifests.secret(name, fields)["data"]
            declared[f"{self.name}/{name}"] = {"fields": {key: {"base64": encoded[key]} for key in fields}} | settings
        # The values are odd on purpose, and a Kubernetes Secret holds them all.
        self.safe("apply", "-f", "-", "--allow-suspicious", stdin=json.dumps({"secrets": declared}))

    def change_grant(self, command: str, secret: str) -> None:
        """Run `safe grant` or `safe revoke`."""
        self.safe(command, f"{self.name}/{secret}", f"{self.name}/{ACCOUNT}")

    def wait(self, what: str, condition: Callable[[], Any], pause: float = 0.3) -> Any:
        return until(condition, what, seconds=self.patience_seconds, pause=pause)

    def pod(self, name: str) -> Pod:
        """Return a pod, once it is scheduled."""

        def scheduled() -> Any:
            pod = self.get("pod", name)
            return pod["spec"].get("nodeName") and pod

        return Pod(self, self.lab.empty_dir(self.wait(f"{name} is scheduled", scheduled, pause=1), "out"), name)

    def describe(self, pod: str = "") -> str:
        """Describe the pods, or one of them, for whoever has only the output of a failed run."""
        commands = [
            ["get", "pods", *pod.split()],
            ["events", "--types=Warning", *([f"--for=pod/{pod}"] if pod else [])],
        ]
        for name in pod.split() or self.kubectl("get", "pods", "-o", "name").split():
            commands.append(["logs", name, "--all-containers", "--prefix", "--tail=5", "--ignore-errors"])
        lines = []
        for command in commands:
            with contextlib.suppress(LabError):
                lines += [line[:500] for line in self.kubectl(*command).splitlines()[-20:]]
        return "\n".join(lines)


class Pod:
    """A pod whose containers report to its volume `out`."""

    def __init__(self, namespace: Namespace, out: Path, name: str) -> None:
        self.namespace, self.out, self.name = namespace, out, name

    def report(self, name: str) -> Report:
        """Wait for a report, such as `web.probe`."""
        self.namespace.wait(f"{self.name} writes the report {name}", (self.out / name).exists)
        return Report.parse((self.out / name).read_text())

    def next_report(self, name: str) -> Report:
        """Return a report of a probe that began after this call. The first one may have begun earlier."""
        for _ in range(2):
            (self.out / name).unlink(missing_ok=True)
            report = self.report(name)
        return report

    def current_report(self, container: str) -> Report:
        """Return what the main process of a waiting container sees now."""
        (report := self.out / f"{container}.current").unlink(missing_ok=True)
        (self.out / f"{container}.ask").touch()
        self.namespace.wait(f"{container} reports again", report.exists, pause=0.05)
        return self.report(report.name)

    def stop_container(self, name: str) -> None:
        """Let a container exit. The next report of its main process is that of a new container."""
        (self.out / f"{name}.main").unlink()
        (self.out / f"{name}.exit").touch()
        self.namespace.wait(f"{name} exits", lambda: not (self.out / f"{name}.exit").exists())

    def status(self, container: str) -> Any:
        statuses = self.namespace.get("pod", self.name)["status"].get("containerStatuses", ())
        return next((each for each in statuses if each["name"] == container), {})


def _as_list(documents: tuple[Document, ...]) -> str:
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": documents})
