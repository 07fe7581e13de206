"""`safe list --unused`, `safe delete` and `safe sidecars`, with a real admin API behind an in-memory API server."""

import json
import os
import pty
import shutil
import subprocess
import sys

import pytest

from raftsafe.client import discovery
from raftsafe.install.installation import BOOKKEEPING_SECRETS, RECOVERY_KEY

from ....fakes.installation import EVERYTHING, placed
from ...control.injector.webhook import pod
from ...node.api.rig import ADMIN
from ..in_cluster import api, moved, safe

__all__ = ["api", "safe"]  # fixtures
pytestmark = pytest.mark.slow

KINDS = {
    "deployments": "apps",
    "statefulsets": "apps",
    "daemonsets": "apps",
    "replicasets": "apps",
    "jobs": "batch",
    "cronjobs": "batch",
    "replicationcontrollers": "",
}


def store(safe, grants):
    declared = {name: {"value": "x", "for": [grant]} for name, grant in grants.items()}
    assert safe("apply", "-f", "-", "--allow-suspicious", stdin=json.dumps({"secrets": declared}).encode()).code == 0


def add_idle(api, plural, secret, **metadata):
    spec = {"replicas": 0, "template": pod({"raftsafe.io/secrets": secret})}
    if plural == "cronjobs":
        spec = {"jobTemplate": {"spec": spec}}
    api.cluster.put(KINDS[plural], plural, {"metadata": {"namespace": "shop", "name": "a", **metadata}, "spec": spec})


def test_only_what_nothing_holds_or_asks_for_is_listed(safe, api, server):
    store(safe, {f"shop/{name}": "shop/web" for name in (*KINDS, "held", "shared", "old", "spare", "gone")})
    for plural in KINDS:
        add_idle(api, plural, plural)
    add_idle(api, "cronjobs", "shop/shared", namespace="other")
    add_idle(api, "replicasets", "old", name="earlier", ownerReferences=[{"kind": "Deployment", "name": "a"}])
    server.node.sidecars.add("api-1", {"shop/held": 1})
    safe("delete", "shop/gone")
    assert safe("put", "shop/login", "--generate", "--overlap", "1h", "--applier", "shop/applier").code == 0
    assert safe("list", "--unused", "-o", "name").text.split() == ["shop/old", "shop/spare"]
    page = json.loads(safe("list", "--unused", "--limit", "1", "--json").text)
    assert page["next"] == "shop/old"
    assert page["unknown"] == []


def test_a_secret_is_not_unused_if_a_granted_namespace_is_hidden(safe, api):
    store(safe, {"shop/own": "shop/web", "shop/shared": "other/web", "shop/wide": "*/web"})
    role, binding = EVERYTHING
    api.cluster.rights = [role]
    for namespace in ("shop", "raftsafe"):
        api.cluster.rights.append(binding | {"kind": "RoleBinding", "metadata": {"namespace": namespace, "name": "a"}})
    done = safe("list", "--unused", "-o", "name")
    assert done.text == "shop/own\n"
    assert "shop/shared: you may not list pods" in done.error
    assert "in all namespaces" in done.error


def add_custom(api, version, plural, namespace="shop"):
    """Add an idle object of a new kind, which asks for the secret that is named like the kind."""
    api.custom_kinds[version] = [{"name": plural, "namespaced": bool(namespace), "verbs": ["list"]}]
    spec = {"template": pod({"raftsafe.io/secrets": plural})}
    metadata = {"namespace": namespace, "name": "a"}
    group = version.partition("/")[0]
    api.cluster.put(group, plural, {"metadata": metadata, "spec": spec})
    rule = {"apiGroups": [group], "resources": [plural], "verbs": ["list"]}
    api.cluster.rights = [*api.cluster.rights, EVERYTHING[0] | {"rules": [rule]}]


def test_an_idle_custom_resource_of_any_kind_is_a_use(safe, api):
    store(safe, {f"shop/{name}": "shop/web" for name in ("tasks", "drafts", "sparks", "globals", "spare")})
    add_custom(api, "example.com/v1", "tasks")
    add_custom(api, "example.com/v1alpha1", "drafts")
    add_custom(api, "sparkoperator.k8s.io/v1beta2", "sparks")
    add_custom(api, "example.org/v1", "globals", namespace="")
    api.custom_kinds["metrics.k8s.io/v1beta1"] = []
    api.broken_paths = {"/apis/metrics.k8s.io/v1beta1"}
    assert safe("list", "--unused", "-o", "name").text == "shop/spare\n"


@pytest.mark.parametrize(("path", "named"), [("v1", "example.com/v1"), ("v1/tasks", "tasks.example.com")])
def test_nothing_is_unused_while_a_custom_kind_is_unavailable(safe, api, path, named):
    store(safe, {"shop/tasks": "shop/web"})
    add_custom(api, "example.com/v1", "tasks")
    api.broken_paths = {f"/apis/example.com/{path}"}
    done = safe("list", "--unused")
    assert done.text == ""
    assert f"shop/tasks: the API server cannot list {named}" in done.error


def test_a_team_reads_its_own_custom_resources_and_hears_of_forbidden_ones(safe, api):
    store(safe, {"shop/tasks": "shop/web", "shop/globals": "shop/web"})
    role, binding = EVERYTHING
    api.cluster.rights = [role]
    for namespace in ("shop", "raftsafe"):
        api.cluster.rights.append(binding | {"kind": "RoleBinding", "metadata": {"namespace": namespace, "name": "a"}})
    add_custom(api, "example.com/v1", "tasks")
    assert safe("list", "--unused", "-o", "name").text == "shop/globals\n"
    add_custom(api, "example.org/v1", "globals", namespace="")
    done = safe("list", "--unused")
    assert "shop/globals" in done.text
    assert "were not checked: globals.example.org" in done.error
    assert json.loads(safe("list", "--unused", "--json").text)["unchecked_kinds"] == ["globals.example.org"]


def test_a_team_needs_no_permission_for_the_whole_store(safe, server):
    store(safe, {"payments/db": "payments/api", "payments/spare": "payments/other"})
    server.node.sidecars.add("api-1", {"payments/db": 1})
    server.node.authorizer.rights[ADMIN] = {("*", "safesecrets", "payments", "*")}
    assert safe("list", "-n", "payments", "--unused", "-o", "name").text == "payments/spare\n"


def test_nothing_is_unused_without_every_store_node_or_without_a_kubeconfig(safe, server, make_safe):
    store(safe, {"shop/db": "shop/web"})
    direct = make_safe(server.url)("list", "--unused")
    assert direct.text == ""
    assert "only through a kubeconfig" in direct.error
    server.node.raft.voters = ("safe-0", "safe-1")
    partial = safe("list", "--unused")
    assert partial.text == ""
    assert "from the store node safe-1" in partial.error


@pytest.mark.parametrize("command", ["delete", "purge --yes"])
def test_a_deletion_names_the_pods_that_lose_the_secret(safe, server, command):
    store(safe, {"payments/db": "payments/api", "payments/spare": "payments/other"})
    server.node.sidecars.add("api-1", {"payments/db": 1})
    server.node.sidecars.add("api-2", {"payments/db": 1})
    done = safe(*command.split(), "payments/db", "payments/spare", "-o", "name")
    assert done.error == "warning: 2 pods lose payments/db: payments/api-1, payments/api-2\n"
    assert done.text == "payments/db\npayments/spare\n"
    assert safe("get", "payments/db", "--reveal").code == 1


def test_a_purge_names_all_uses_before_its_question(safe, api, server):
    store(safe, {"payments/db": "payments/api"})
    server.node.sidecars.add("api-1", {"payments/db": 1})
    add_idle(api, "cronjobs", "payments/db")
    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"n\n")
    command = [sys.executable, "-m", "raftsafe.cli", "purge", "payments/db"]
    done = subprocess.run(
        command, stdin=terminal, env=safe.env, capture_output=True, text=True, timeout=60, check=False
    )
    os.close(keyboard)
    os.close(terminal)
    before, _ = done.stderr.split("Permanently remove")
    assert "payments/api-1" in before
    assert "CronJob shop/a" in before
    assert safe("get", "payments/db").code == 0


@pytest.mark.parametrize("name", BOOKKEEPING_SECRETS)
def test_the_secrets_of_the_store_are_in_use(safe, name):
    store(safe, {name: "shop/web", "raftsafe/other": "shop/web"})
    assert safe("list", "--unused", "-o", "name").text == "raftsafe/other\n"


@pytest.mark.parametrize("command", ["delete", "purge --yes", "rollback", "put"])
def test_the_recovery_key_is_neither_lost_nor_taken_back(safe, server, tmp_path, command):
    assert safe("backup", "keygen", str(tmp_path / "stolen")).code == 0
    assert safe("backup", "keygen", str(tmp_path / "new"), "--replace").code == 0
    before = server.node.store.get(RECOVERY_KEY)
    done = safe(*command.split(), RECOVERY_KEY, stdin=b"not a key")
    assert done.code == 1
    assert "safe backup keygen FILE --replace" in done.error
    assert server.node.store.get(RECOVERY_KEY) == before


def test_safe_dev_has_no_workloads_also_if_its_ca_is_kept_elsewhere(server, make_safe, tmp_path):
    direct = make_safe(server.url)
    store(direct, {"shop/db": "shop/web"})
    direct.env[discovery.MEMORY_VARIABLE] = str(tmp_path)
    folder = discovery.dev_folder(direct.env, os.getuid())
    folder.mkdir()
    direct.env["SAFE_TOKEN_FILE"] = shutil.copy(direct.env["SAFE_TOKEN_FILE"], str(folder))
    assert direct("list", "--unused", "-o", "name").text == "shop/db\n"


def test_run_says_that_its_values_come_from_a_cluster(safe):
    store(safe, {"shop/db": "shop/web"})
    done = safe("run", "shop/db", "--", "printenv", "DB")
    assert done.text == "x\n"
    assert done.error.startswith("note: the values come from the cluster of context ")


def test_sidecars_leaves_out_deleted_pods_and_marks_empty_ones(safe, api, server):
    placed(api.cluster, moved("job") | {"status": {"phase": "Succeeded"}})
    for name in ("job-abc-1", "deleted"):
        server.node.sidecars.add(name, {"shop/db": 1}, namespace="shop", connected=False, left=True, since_ms=1 << 42)
    server.node.sidecars.add("empty", {}, namespace="shop")
    _, empty, ended = safe("sidecars").text.splitlines()
    assert "has no secret" in empty
    assert ended.startswith("shop/job-abc-1")
