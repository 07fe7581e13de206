"""Two docstrings list all code that issues a certificate, and all files that the kubelet replaces."""

import ast
import base64
import json
import re
from collections.abc import Iterator

from raftsafe.control.injector.admission import review
from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.install import manifests
from raftsafe.node.crypto import certs

from .source import sources

ISSUING_CALLS = {"issue", "issue_cert", "new_authority", "extended_authority", "not_valid_after"}
PRIMITIVES = {
    "node/crypto/certs.py:_certificate_builder",
    "node/crypto/certs.py:extended_authority",
}
"""These set the dates for others. The docstring lists what uses them."""


def issuers() -> Iterator[str]:
    """Yield each top-level function or class that makes a certificate. `safe dev` is not part of an installation."""
    for name, path in sources().items():
        text = path.read_text("utf-8")
        if name.startswith("dev/") or not any(f"{call}(" in text for call in ISSUING_CALLS):
            continue
        for definition in ast.parse(text).body:
            called = (node.func for node in ast.walk(definition) if isinstance(node, ast.Call))
            if ISSUING_CALLS & {getattr(each, "attr", None) or getattr(each, "id", None) for each in called}:
                yield f"{name}:{getattr(definition, 'name', '')}"


def replaced_files(document: object) -> Iterator[str]:
    """Yield VOLUME/FILE for each file that the kubelet keeps up to date, in the volumes anywhere in a document."""
    if isinstance(document, list):
        for item in document:
            yield from replaced_files(item)
    elif isinstance(document, dict):
        if "name" in document and document.keys() & {"projected", "configMap", "secret", "downwardAPI"}:
            for source in document["projected"]["sources"] if "projected" in document else [document]:
                (body,) = (value for key, value in source.items() if key != "name")
                yield from (f"{document['name']}/{item.get('path', '*')}" for item in body.get("items", [body]))
        else:
            yield from replaced_files(list(document.values()))


def injection() -> object:
    """Return the webhook's patch for a pod with a template."""
    annotations = {"raftsafe.io/inject": "true", "raftsafe.io/render": "a=template:configmap/name:key"}
    pod = {"metadata": {"annotations": annotations}, "spec": {"containers": [{"name": "web"}]}}
    request = {"uid": "u", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": "shop", "object": pod}
    body = {"apiVersion": "admission.k8s.io/v1", "request": request}
    answer = review(body, InjectorSettings("sidecar:1", "safe:8400"), "raftsafe", None)
    return json.loads(base64.b64decode(answer["response"]["patch"]))


def test_everything_that_issues_a_certificate_is_listed() -> None:
    assert set(issuers()) - PRIMITIVES == set(re.findall(r"`([\w/]+\.py:\w+)`", certs.__doc__))


def test_every_file_that_the_kubelet_replaces_is_listed() -> None:
    documents = [*manifests.load(), *manifests.load(manifests.BACKUP)]
    pods = [(each["metadata"]["name"], each) for each in documents] + [("injected", injection())]
    rows = re.findall(r"^\| `?([\w-]+)`? \| (`.+?`) \|", manifests.__doc__, re.MULTILINE)
    listed = {(pod, file.lower()) for pod, files in rows for file in re.findall("`(.+?)`", files)}
    assert {(pod, file) for pod, document in pods for file in replaced_files(document)} == listed
