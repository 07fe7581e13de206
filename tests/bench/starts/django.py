"""The pod of docs/examples/django, and its twin."""

import copy
import secrets
from typing import Final

import yaml

from ...e2e.twins.scene import Document, Scene
from ...lab.host import ROOT
from ..children import BenchError
from .kinds import MOVED, TWIN

EXAMPLE: Final = ROOT / "docs/examples/django"


def _documents(text: str) -> dict[str, Document]:
    return {each["kind"]: each for each in yaml.safe_load_all(text)}


def create(scene: Scene) -> dict[str, Document]:
    """Create what the pods need in the scene's namespace, and return them by their kind."""
    declared = (EXAMPLE / "secret.yaml").read_text("utf-8").replace("example-django", scene.namespace)
    if (done := scene.store.safe("apply", "-f", "-", stdin=declared)).returncode:
        raise BenchError(f"safe apply: {done.stderr.strip()}")
    keys = (f"--from-literal={name}={secrets.token_hex(25)}" for name in ("KEY", "KEY_PREVIOUS", "KEY_NEXT"))
    scene.kubectl("create", "secret", "generic", "signing", *keys)
    scene.kubectl("create", "configmap", "web", *(f"--from-file={file}" for file in EXAMPLE.glob("*.py")))
    documents = _documents((EXAMPLE / "web.yaml").read_text("utf-8"))
    scene.apply(documents["ServiceAccount"])

    moved = documents["Deployment"]["spec"]["template"]
    moved["metadata"]["generateName"] = "moved-"
    twin = {"metadata": {"generateName": "twin-"}, "spec": copy.deepcopy(moved["spec"])}
    twin["spec"]["containers"][0]["envFrom"] = [{"secretRef": {"name": "signing"}}]
    return {TWIN: twin, MOVED: moved}


def remove(scene: Scene) -> None:
    scene.store.safe("purge", f"{scene.namespace}/signing", "--yes")
