"""Runs `safe` with a real admin API behind an in-memory API server."""

import pytest

from ...fakes.installation import installation
from ..control.injector.webhook import injected, pod


@pytest.fixture
def api(tmp_path, tls, server):
    ports = {"safe-0": int(server.url.rpartition(":")[2])}
    with installation(tmp_path, ports, tls.ca.cert_pem.bytes().decode()) as running:
        running.tokens["good-token"] = "ops/admin"
        yield running


@pytest.fixture
def safe(api, make_safe):
    found = make_safe()
    path = api.kubeconfig("k", {"token": "good-token"})
    found.env = {"PATH": found.env["PATH"], "KUBECONFIG": str(path), **found.alone}
    return found


def moved(name, secrets=""):
    web = {"name": "web", "image": "web:1", "command": ["/web"], "envFrom": [{"secretRef": {"name": "first"}}]}
    annotations = {"raftsafe.io/replace-secrets": "first", "raftsafe.io/secrets": secrets}
    created = injected(pod(annotations, containers=[web], serviceAccountName="default"))
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": f"{name}-abc", "controller": True}
    created["metadata"] |= {"name": f"{name}-abc-1", "namespace": "shop", "ownerReferences": [owner]}
    created["metadata"]["labels"]["pod-template-hash"] = "abc"
    return created | {"apiVersion": "v1", "kind": "Pod", "status": {"phase": "Running"}}
