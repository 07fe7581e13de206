"""The objects that the webhook, the controller and the commands create at run time match Kubernetes' schemas, with no
unknown fields.
"""

import base64
import json
from typing import Any

import jsonpatch
import jsonschema
import kubernetes_validate
import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.control.controller import bundle, event_schedule
from raftsafe.control.controller.safesecrets import reconcile
from raftsafe.control.controller.trouble import Trouble
from raftsafe.control.injector.admission import review
from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.dev.chaos import permissions, resources
from raftsafe.dev.chaos.target import StoreTarget
from raftsafe.install import manifests
from raftsafe.model.attributes import Attributes

from ...fakes import pod_security

Document = dict[str, Any]
APP = {
    "name": "app",
    "image": "app:1",
    "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
}
RESTRICTED = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}


def valid(document: Document, version: str = "v1", kind: str = "") -> None:
    """Of documents without a kind the API server knows it by the path that they are sent to."""
    whole = {"apiVersion": version, "kind": kind} | document
    kubernetes_validate.validate(whole, "1.36", strict=True)


def injected(pod: Document) -> Document:
    request = {"uid": "1", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": "shop", "object": pod}
    injector = InjectorSettings("localhost/raftsafe/sidecar:0.12.0", "safe-delivery.raftsafe.svc:8400")
    answer = review({"apiVersion": "admission.k8s.io/v1", "request": request}, injector, "raftsafe")["response"]
    assert answer["allowed"], answer
    made: Document = jsonpatch.apply_patch(pod, json.loads(base64.b64decode(answer["patch"])))
    return made


@pytest.mark.parametrize("mode", ["native", "init", "classic"])
@pytest.mark.parametrize(
    "given",
    [
        {},
        {
            "secrets": "db,other/api",
            "path": "/etc/app/secrets",
            "size": "1Mi",
            "user": "1000",
            "resources": "requests.cpu=10m,limits.cpu=1,limits.memory=128Mi",
            "file-mode": "0440",
            "file-group": "5",
            "render": "app.env=env",
        },
    ],
)
def test_an_injected_pod_is_valid_and_restricted(mode: str, given: dict[str, str]) -> None:
    wishes = {"inject": "true", "mode": mode, **given}
    metadata = {"name": "web", "annotations": {f"raftsafe.io/{key}": value for key, value in wishes.items()}}
    spec = {
        "containers": [APP],
        "initContainers": [{**APP, "name": "first"}],
        "securityContext": RESTRICTED | {"fsGroup": 5},
    }
    made = injected({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    valid(made)
    assert pod_security.violations(made["spec"]) == []


def test_what_the_controller_makes_is_valid() -> None:
    valid(bundle.bundle("a certificate"), kind="ConfigMap")
    trouble = Trouble("shop", "web", "5f5d8b2e-0000-0000-0000-000000000000", "SecretNotFound", "why")
    valid(event_schedule.event(trouble, "2026-11-24T12:00:00Z"), kind="Event")


def test_what_a_chaos_run_makes_is_valid_and_restricted() -> None:
    workspace = resources.new_workspace("x1", 2, 1, 60.0)
    where = {"tolerations": [{"operator": "Exists"}]}
    store = StoreTarget(
        "raftsafe", ("safe-0", "safe-1", "safe-2"), "localhost/raftsafe/node:0.12.0", "Never", where, True
    )
    valid(resources.namespace(workspace))
    for _, document in resources.other_objects(workspace, "a certificate"):
        valid(document)
    reader = resources.reader(workspace, store, "reader-0")
    for pod in (resources.writer(workspace, store), reader, injected(reader)):
        valid(pod)
        assert pod_security.violations(pod["spec"]) == []
    for _, review_ in permissions.reviews("raftsafe", workspace.namespace):
        valid(review_)


def closed(schema: Document) -> Document:
    """As the API server takes it: it refuses unknown fields of `kubectl apply`, and drops those of a status in silence."""
    out = {key: closed(value) if isinstance(value, dict) else value for key, value in schema.items()}
    return out | ({"additionalProperties": False} if "properties" in schema and "type" in schema else {})


def test_a_safesecret_and_its_status_have_no_field_that_the_definition_does_not_know() -> None:
    """What is not in the status again would be written at each look."""
    (definition,) = (each for each in manifests.load() if each["kind"] == "CustomResourceDefinition")
    schema = closed(definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"])
    schema["properties"]["metadata"] = {}  # the API server has a schema of its own for it
    window = Attributes(not_before_ms=0, expires_ms=1_900_000_000_000)
    made = manifest("shop/db", {"pw": "safe1.AAAA"}, ("shop/web", "*/*"), window, "Retain")
    made["metadata"]["generation"] = 1
    refused = reconcile.failed_status(made, "Invalid", "why", "2026-11-24T12:00:00Z")
    stored = reconcile.applied_status({**made, "status": refused}, 7, "2026-11-24T12:00:00Z")
    told = reconcile.delivered_status({**made, "status": stored}, 1, 2)
    assert told is not None and len(told) == 6
    for status in (refused, stored, told):
        jsonschema.validate({**made, "status": status}, schema)
    with pytest.raises(jsonschema.ValidationError):
        jsonschema.validate({**made, "status": {"phase": "Ready"}}, schema)
