"""`safe move` with a real admin API, an in-memory API server, and a script in place of Helm."""

from __future__ import annotations

import base64
import sys

import pytest

from .....fakes.installation import placed
from ...injector.webhook import injected
from ..in_cluster import api, safe

__all__ = ["api", "safe"]
pytestmark = pytest.mark.slow

HELM = """
import json, sys, yaml
values = yaml.safe_load(sys.stdin) or {}
container = {"name": "app", "image": "web", "command": ["/web"], "envFrom": [{"secretRef": {"name": "db"}}]}
template = {"metadata": {"annotations": values.get("podAnnotations")}, "spec": {"containers": [container]}}
web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"template": template}}
release = {"name": "web", "namespace": "shop", "info": {"status": "pending-upgrade"}, "manifest": json.dumps(web)}
print(json.dumps(release | {"config": values, "chart": {"values": {"podAnnotations": {}}}}))
"""


@pytest.fixture
def move(api, safe, tmp_path):
    (tmp_path / "helm").write_text(f"#!{sys.executable}{HELM}")
    (tmp_path / "helm").chmod(0o755)
    metadata = {"namespace": "shop", "name": "db", "annotations": {"meta.helm.sh/release-name": "web"}}
    data = {"password": base64.b64encode(b"hunter2").decode()}
    placed(api.cluster, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data})
    api.cluster.delete(("", "pods", "raftsafe", "safe-control-b"))  # it has no containers
    api.cluster.admission = lambda plural, document: injected(document) if plural == "pods" else document
    file, helm = str(tmp_path / "raftsafe.yaml"), [str(tmp_path / "helm"), "upgrade", "-f", "values.yaml"]
    return lambda *options: safe("move", "shop/db", "-f", file, *options, "--", *helm)


def test_a_move_imports_and_grants_once_and_writes_no_value(move, api, safe, server, tmp_path):
    first = move()
    assert first.code == 0, first.text + first.error
    assert server.node.value("shop/db") == {"password": b"hunter2"}
    assert list(server.node.store.get("shop/db").grants) == ["shop/default"]
    assert api.cluster.read("", "secrets", "shop", "db")["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"
    assert "hunter2" not in first.text + first.error + (tmp_path / "raftsafe.yaml").read_text()

    assert safe("patch", "shop/db", "--field", "password", stdin=b"newer").code == 0
    assert move().code == 0 and server.node.value("shop/db") == {"password": b"newer"}


def test_a_move_stops_if_the_store_has_another_value(move, safe, server, tmp_path):
    assert safe("put", "shop/db", "--field", "password", stdin=b"hunter3").code == 0
    assert move().code == 1 and not (tmp_path / "raftsafe.yaml").exists()
    assert server.node.value("shop/db") == {"password": b"hunter3"} and not server.node.store.get("shop/db").grants


def test_a_move_stops_before_the_import_if_the_pods_would_not_be_injected(move, api, server, tmp_path):
    api.cluster.admission = lambda _, document: document
    result = move()
    assert result.code == 1 and "-> run `safe doctor`" in result.text
    assert not server.node.store.get("shop/db") and not (tmp_path / "raftsafe.yaml").exists()


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("--field password --canary", "not all pods get the newest version"),
        ("--field password --not-before 2100-01-01", "not all pods get the newest version"),
        ("--generate key=[a-z]{32} --rotate-every 30d", "--rotate-every never"),
        ("--applier shop/default", "has an applier"),
    ],
)
def test_moving_back_stops_while_pods_may_have_another_value(move, api, safe, tmp_path, options, error):
    file, text = (
        tmp_path / "raftsafe.yaml",
        'podAnnotations: {raftsafe.io/inject: "true", raftsafe.io/replace-secrets: db}',
    )
    file.write_text(text)
    assert safe("put", "shop/db", "--field", "password", "--for", "shop/default", stdin=b"first").code == 0
    assert safe("patch", "shop/db", *options.split(), stdin=b"second").code == 0
    before, result = api.cluster.read("", "secrets", "shop", "db"), move("--back")
    assert result.code == 1 and error in result.error
    assert (api.cluster.read("", "secrets", "shop", "db"), file.read_text()) == (before, text)
