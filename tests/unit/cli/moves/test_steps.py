"""`safe move` with a real admin API, an in-memory API server, and a script in place of Helm."""

import base64
import sys

import pytest

from ....fakes.installation import placed
from ...control.injector.webhook import injected
from ..in_cluster import api, safe

__all__ = ["api", "safe"]
pytestmark = pytest.mark.slow

MOVED = {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": "db"}
FLUX = {"kustomize.toolkit.fluxcd.io/name": "apps"}
DECLARED = """
apiVersion: raftsafe.io/v1alpha1
kind: SafeSecret
metadata: {name: db}
spec: {sealed: {password: safe1.AAAA}, grants: [default]}
"""
HELM = """
import json, pathlib, sys, yaml
values = yaml.safe_load(sys.stdin) or {}
container = {"name": "app", "image": "web", "command": ["/web"], "envFrom": [{"secretRef": {"name": "db"}}]}
template = {"metadata": {"annotations": values.get("podAnnotations")}, "spec": {"containers": [container]}}
web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"template": template}}
release = {"name": "web", "namespace": "shop", "info": {"status": "pending-upgrade"}, "manifest": json.dumps(web)}
for extra in pathlib.Path(sys.argv[0]).parent.glob("*.template"):
    release["manifest"] += "\\n---\\n" + extra.read_text()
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
    helm = [str(tmp_path / "helm"), "upgrade", "-f", "values.yaml"]

    def move(*options, file="raftsafe.yaml"):
        return safe("move", "shop/db", "-f", str(tmp_path / file), *options, "--", *helm)

    return move


def test_a_move_imports_a_value_that_a_put_would_refuse(move, api, server):
    secret = api.cluster.read("", "secrets", "shop", "db")
    api.cluster.put("", "secrets", secret | {"data": {"password": base64.b64encode(b"${PASSWORD}").decode()}})
    assert move().code == 0 and server.node.value("shop/db") == {"password": b"${PASSWORD}"}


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
        ("--applier shop/default --allow-suspicious", "has an applier"),
    ],
)
def test_moving_back_stops_while_pods_may_have_another_value(move, api, safe, tmp_path, options, error):
    file, text = (
        tmp_path / "raftsafe.yaml",
        'podAnnotations: {raftsafe.io/inject: "true", raftsafe.io/replace-secrets: db}',
    )
    file.write_text(text)
    assert safe("put", "shop/db", "--field", "password", stdin=b"first").code == 0
    assert safe("patch", "shop/db", *options.split(), stdin=b"" if "--generate" in options else b"second").code == 0
    assert safe("grant", "shop/db", "shop/default").code == 0
    before, result = api.cluster.read("", "secrets", "shop", "db"), move("--back")
    assert result.code == 1 and error in result.error
    assert (api.cluster.read("", "secrets", "shop", "db"), file.read_text()) == (before, text)


def deploy(api, safe):
    """Make the release one that has moved, and whose Secret is stale."""
    container = {"name": "app", "image": "web", "command": ["/web"], "envFrom": [{"secretRef": {"name": "db"}}]}
    template = {"metadata": {"annotations": MOVED}, "spec": {"containers": [container]}}
    web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "shop", "name": "web"}}
    placed(api.cluster, web | {"spec": {"template": template}})
    assert safe("put", "shop/db", "--field", "password", "--for", "shop/default", stdin=b"newer").code == 0


def test_a_script_that_shares_a_file_runs_until_that_would_take_it_off_the_store(move, api, safe, tmp_path):
    deploy(api, safe)
    shared = tmp_path / "raftsafe.yaml"
    shared.write_text(f"# Release: staging/web\npodAnnotations: {MOVED}")
    assert move().code == 0

    shared.write_text(shared.read_text().replace("true", "false"))  # staging moves back
    result = move()
    assert result.code == 1
    assert "would read the Secret shop/db" in result.error
    assert move(file="raftsafe.shop.web.yaml").code == 0


def test_a_new_release_is_only_warned_of_the_file_of_another(move, tmp_path):
    (tmp_path / "raftsafe.yaml").write_text("# Release: staging/web\n")
    result = move()
    assert result.code == 0
    assert "would read the Secret shop/db" in result.error


def test_moving_back_names_the_files_of_other_releases(move, api, safe, tmp_path):
    deploy(api, safe)
    (tmp_path / "raftsafe.yaml").write_text(f"podAnnotations: {MOVED}")
    (tmp_path / "raftsafe.production.web.yaml").touch()
    assert safe("patch", "shop/db", "--field", "password", stdin=b"hunter2").code == 0  # the Secret needs no write
    assert "raftsafe.production.web.yaml" in move("--back").error


def test_a_file_that_lacks_only_its_releases_name_need_not_be_writable(move, api, safe, tmp_path):
    deploy(api, safe)
    (tmp_path / ".raftsafe.yaml.part").mkdir()  # permissions would not stop root
    assert move().code == 2
    (tmp_path / "raftsafe.yaml").write_text(f"podAnnotations: {MOVED}")
    assert move().code == 0


@pytest.mark.parametrize(
    ("marks", "is_refused"),
    [
        (FLUX, True),
        (FLUX | {"kustomize.toolkit.fluxcd.io/ssa": "IfNotPresent"}, False),
        ({"meta.helm.sh/release-name": "db"}, True),
        ({"meta.helm.sh/release-name": "db", "helm.sh/resource-policy": "keep"}, False),
        ({"app.kubernetes.io/managed-by": "db-operator"}, True),
        ({"app.kubernetes.io/managed-by": "kustomize"}, False),
    ],
)
def test_moving_back_only_warns_of_a_writer_that_may_have_stopped(move, api, safe, tmp_path, marks, is_refused):
    deploy(api, safe)
    (tmp_path / "raftsafe.yaml").write_text(f"podAnnotations: {MOVED}")
    secret = api.cluster.read("", "secrets", "shop", "db")
    api.cluster.delete(("", "secrets", "shop", "db"))
    placed(api.cluster, secret | {"metadata": {"namespace": "shop", "name": "db", "annotations": marks}})
    result = move("--back")
    assert "writes the Secret" in result.error
    # The write needs server-side apply, so tests/process checks it.
    assert ("nothing was written" in result.error) == is_refused


@pytest.mark.parametrize("removal", ["delete", "purge"])
@pytest.mark.parametrize("is_declared", [False, True])
def test_missing_secret_is_left_to_a_safesecret_in_the_chart(move, api, safe, server, tmp_path, removal, is_declared):
    assert move().code == 0
    api.cluster.delete(("", "secrets", "shop", "db"))
    if is_declared:
        (tmp_path / "db.template").write_text(DECLARED)
    assert safe(removal, "shop/db", *(["--yes"] if removal == "purge" else [])).code == 0

    result = move()
    assert result.code == (0 if is_declared else 1), result.text + result.error
    record = server.node.store.get("shop/db")
    assert record is None or record.deleted
