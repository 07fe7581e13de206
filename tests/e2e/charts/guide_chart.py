"""A small chart that creates its own Secret with a random password, in the ways that public charts do."""

import json
from pathlib import Path
from typing import Final, NamedTuple

from . import manifests
from .manifests import Document
from .report import PROGRAM
from .scenarios import server

BACKUP_HOOK: Final = "pre.hook.backup.velero.io/command"
_LOOKUP: Final = '(lookup "v1" "Secret" .Release.Namespace "db")'
_RANDOM: Final = "(randAlphaNum 20 | b64enc)"
_EXPRESSIONS: Final = {
    '"ANNOTATIONS"': "{{ toJson .Values.podAnnotations }}",
    '"CLEANUP_ANNOTATIONS"': "{{ toJson .Values.cleanup.podAnnotations }}",
}


class Chart(NamedTuple):
    workload: str
    """RollingUpdate, with two pods; or Recreate or StatefulSet, with one."""
    looks_up: bool = False
    """It keeps its password with `lookup`. Otherwise, each upgrade generates another."""
    demands_secret: bool = False
    """Its upgrades fail without the Secret."""
    takes_existing: bool = True
    """It has the setting `existingSecret`."""
    keeps_writing: bool = False
    """Despite that setting, it writes the Secret as long as its values have a password."""
    helm: int = 3
    """The major version that installs and upgrades it."""

    @property
    def replicas(self) -> int:
        return 2 if self.workload == "RollingUpdate" else 1

    def write(self, folder: Path, version: str) -> None:
        """Its containers have no command, and its CronJob ignores `podAnnotations`."""
        (folder / "templates").mkdir(parents=True, exist_ok=True)
        (folder / "Chart.yaml").write_text(f"apiVersion: v2\nname: web\nversion: {version}\n")
        values = {"podAnnotations": {BACKUP_HOOK: json.dumps([PROGRAM, "hook"])}, "cleanup": {"podAnnotations": {}}}
        (folder / "values.yaml").write_text(json.dumps(values | {"password": "first" if self.keeps_writing else ""}))
        (folder / "templates" / "secret.yaml").write_text(self._secret())
        for document in self._documents():
            text = json.dumps(document)
            for placeholder, expression in _EXPRESSIONS.items():
                text = text.replace(placeholder, expression)
            (folder / "templates" / f"{document['kind']}.yaml").write_text(text)

    def _secret(self) -> str:
        default = f'(dig "data" "password" {_RANDOM} {_LOOKUP})' if self.looks_up else _RANDOM
        condition = ".Values.password" if self.keeps_writing else "not .Values.existingSecret"
        lines = [
            "{{ if " + (condition if self.takes_existing else "true") + " }}",
            "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\ndata:",
            '  user: {{ b64enc "app" }}',
            "  password: {{ b64enc .Values.password | default " + default + " }}",
            "{{ end }}",
        ]
        if self.demands_secret:
            lines.append("{{ if and .Release.IsUpgrade (not " + _LOOKUP + ') }}{{ fail "no password" }}{{ end }}')
        return "\n".join(lines)

    def _documents(self) -> list[Document]:
        workload, service = server("db", "ANNOTATIONS")
        workload["spec"]["replicas"] = self.replicas
        if self.workload == "StatefulSet":
            workload["kind"], workload["spec"]["serviceName"] = "StatefulSet", "web"
        else:
            workload["spec"]["strategy"] = {"type": self.workload}
        pod = workload["spec"]["template"]["spec"]
        (web,) = pod["containers"]
        del web["command"]
        web["env"] = _variables("serve")
        hook = manifests.named("Job", "migrate", "batch/v1", spec=_job(pod, "ANNOTATIONS"))
        hook["metadata"]["annotations"] = {
            "helm.sh/hook": "pre-upgrade",
            "helm.sh/hook-delete-policy": "hook-succeeded",
        }
        schedule = {"schedule": "0 3 29 2 *", "jobTemplate": {"spec": _job(pod, "CLEANUP_ANNOTATIONS")}}
        return [workload, service, hook, manifests.named("CronJob", "cleanup", "batch/v1", spec=schedule)]


def _variables(role: str) -> list[Document]:
    return [
        {"name": "ROLE", "value": role},
        {"name": "RELEASE", "value": "{{ .Chart.Version }} {{ .Values.color }}"},
        manifests.from_key("PASSWORD", "db", "password"),
    ]


def _job(pod: Document, annotations: str) -> Document:
    (web,) = pod["containers"]
    worker = {key: web[key] for key in ("name", "image", "volumeMounts")} | {"env": _variables("once")}
    spec = pod | {"containers": [worker], "restartPolicy": "Never"}
    return {"template": {"metadata": {"annotations": annotations}, "spec": spec}, "backoffLimit": 0}
