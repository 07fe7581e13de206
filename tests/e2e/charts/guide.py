"""Runs the commands of docs/helm.md on a small chart, under continuous requests."""

from __future__ import annotations

import itertools
import json
import os
import re
import tempfile
from pathlib import Path
from typing import Final

from ...lab import host
from ..applications.load import get, repeating, say
from ..applications.pods import is_ready
from . import manifests
from .manifests import Document
from .namespace import Namespace, require
from .scenarios import PORT, server, service_address

PAGE: Final = host.ROOT / "docs" / "helm.md"
FIRST: Final = b'it\'s $(the) "first"'
SECOND: Final = b"the second"


def write_chart(folder: Path) -> None:
    """Write a chart with `existingSecret` and `podAnnotations`, a container without a command, and a hook."""
    deployment, service = server("{{ .Values.existingSecret }}", "ANNOTATIONS")
    del deployment["spec"]["template"]["spec"]["containers"][0]["command"]
    documents = {"deployment": deployment, "service": service, "hook": _hook(deployment["spec"]["template"]["spec"])}
    (folder / "templates").mkdir(parents=True)
    (folder / "Chart.yaml").write_text("apiVersion: v2\nname: web\nversion: 1.0.0\n")
    (folder / "values.yaml").write_text("podAnnotations: {}\n")
    for name, document in documents.items():
        text = json.dumps(document).replace('"ANNOTATIONS"', "{{ toJson .Values.podAnnotations }}")
        (folder / "templates" / f"{name}.yaml").write_text(text)


def _hook(spec: Document) -> Document:
    (web,) = spec["containers"]
    env = [each | {"value": "once"} if each["name"] == "ROLE" else each for each in web["env"]]
    worker = {key: web[key] for key in ("name", "image", "volumeMounts")} | {"env": env}
    spec = spec | {"containers": [worker], "restartPolicy": "Never"}
    template = {"metadata": {"annotations": "ANNOTATIONS"}, "spec": spec}
    job = manifests.named("Job", "migrate", "batch/v1", spec={"template": template, "backoffLimit": 0})
    job["metadata"]["annotations"] = {"helm.sh/hook": "pre-upgrade", "helm.sh/hook-delete-policy": "hook-succeeded"}
    return job


def guide(namespace: Namespace) -> None:
    """A release moves to the store, follows a new value and moves back with it, and no request fails."""
    blocks = re.findall(r"^```\w+\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    copy, values, upgrade, verify, delete, back = (block.replace("shop", namespace.name) for block in blocks)
    requests = itertools.count()

    def shell(commands: str) -> str:
        env = namespace.lab.env | {"HOME": folder}
        env["PATH"] = f"{host.HELM[3].parent}{os.pathsep}{env['PATH']}"
        return host.run("env", "-C", folder, "bash", "-eo", "pipefail", "-c", commands, env=env)

    def request() -> None:
        next(requests)
        response = get(address, PORT)
        require(response in (b"%s %s" % pair for pair in itertools.product([FIRST, SECOND], repeat=2)), str(response))

    def wait_until_serving(value: bytes, injected: bool) -> None:
        def is_serving() -> bool:
            pods = namespace.get("pods", "--selector=app=web")["items"]
            if not all(map(is_ready, pods)):
                return False
            found = [("initContainers" in each["spec"], get(each["status"]["podIP"], PORT)) for each in pods]
            return found == [(injected, value + b" " + value)] * 2

        namespace.wait(f"both pods serve {value}", is_serving, pause=2)

    with tempfile.TemporaryDirectory(prefix="raftsafe-charts-") as folder:
        write_chart(Path(folder, "chart"))
        Path(folder, "raftsafe.yaml").write_text(values)
        namespace.create(manifests.secret("db", {"password": FIRST}))
        shell(f"helm install web ./chart -n {namespace.name} --set existingSecret=db --wait")
        address = service_address(namespace)
        with repeating(request, 0.1):
            shell(copy)
            require("db" in shell(verify).splitlines()[-1].split(), "the check misses the pods that use the Secret")
            namespace.put({"other": {"password": b"of another release"}})
            shell(upgrade)
            wait_until_serving(FIRST, injected=True)
            require("db" not in shell(verify).splitlines()[-1].split(), "the check still names the Secret")
            other = shell(f"safe rollout status {namespace.name}/other 2>&1")
            require("no pod uses this secret" in other, f"the pods get a secret that they do not reference: {other}")
            shell(delete)
            require(not namespace.kubectl("get", "secret", "db", "--ignore-not-found"), "the Secret still exists")
            namespace.put({"db": {"password": SECOND}})
            wait_until_serving(SECOND, injected=True)
            shell(back)
            wait_until_serving(SECOND, injected=False)
    say(f"guide: none of {next(requests)} requests failed")
