"""A second `safe install` keeps the options of the store that it finds in the cluster."""

import copy
import json
from collections.abc import Iterator
from typing import Any

import pytest
import yaml

from raftsafe.cli.run import run
from raftsafe.install import manifests, released
from raftsafe.install.installation import APPLIED
from raftsafe.install.manifests import Options
from raftsafe.version import VERSION

from ...fakes.apiserver import ApiServer
from ...fakes.cluster import Cluster
from ...fakes.installation import EVERYTHING, placed

pytestmark = pytest.mark.extended

KMS = {
    "image": "r.example/kms:1",
    "args": ["--token=hunter2"],
    "resources": {"limits": {"memory": "64Mi"}},
    "volumeMounts": [{"name": "login", "mountPath": "/login"}],
    "volumes": [{"name": "login", "secret": {"secretName": "login"}}],
    "egressPorts": [8200],
    "credentialEndpoints": ["192.0.2.1:80", "[2001:db8::1]:988"],
    "serviceAccountAnnotations": {"example.com/role": "1"},
}
CHOSEN: dict[str, Any] = {
    "replicas": 5,
    "namespace": "other",
    "image": f"r.example:5000/node:{VERSION}",
    "control_image": "r.example/control:fix",
    "sidecar_image": "localhost/raftsafe/sidecar:0.10.0",
    "storage_class": "",
    "storage_size": "9Gi",
    "monitor": "monitoring/prometheus",
    "monitor_labels": ("release=stack",),
    "backup": "@daily",
    "backup_keep": 3,
    "backup_storage_class": "far",
    "backup_storage_size": "20Gi",
    "backup_time_zone": "Europe/Oslo",
    "restart_workloads": False,
    "strict_reveal": False,
    "require_pod_tokens": False,
    "vault_json": True,
    "webhook_port": 9443,
    "replace_after": "off",
    "quota": "secrets=5",
    "assigned_user": True,
    "kms": KMS,
}
NODES = ("apps", "statefulsets", "raftsafe", "safe")
RESTARTS = ("rbac.authorization.k8s.io", "clusterrolebindings", "", "raftsafe-restart")


def printed(**options: Any) -> list[dict[str, Any]]:
    return manifests.install(manifests.load(), Options(**options))


@pytest.fixture
def cluster(tmp_path, monkeypatch) -> Iterator[Cluster]:
    server = ApiServer(tmp_path, Cluster(EVERYTHING))
    server.tokens["token"] = "ops/admin"
    monkeypatch.setenv("KUBECONFIG", str(server.kubeconfig("kubeconfig", {"token": "token"})))
    yield server.cluster
    server.stop()


def apply(cluster: Cluster, **options: Any) -> None:
    for document in printed(**options):
        manifest = json.dumps(document)
        document["metadata"].setdefault("annotations", {})[APPLIED] = manifest
        placed(cluster, document)


@pytest.fixture
def install(capsys):
    def type_(*words: str) -> list[dict[str, Any]]:
        code = run(["install", *words])
        out, error = capsys.readouterr()
        assert code == 0 and "hunter2" not in error, error
        return list(yaml.load_all(out, yaml.CSafeLoader))

    return type_


def test_the_tests_choose_every_option():
    assert {*CHOSEN, "ephemeral"} == vars(Options()).keys()


@pytest.mark.parametrize("chosen", [{}, {"ephemeral": True}, CHOSEN], ids=["none", "ephemeral", "all"])
def test_it_prints_what_was_installed(cluster, install, chosen):
    apply(cluster, **chosen)
    assert install("--namespace", chosen.get("namespace", "raftsafe")) == printed(**chosen)


def test_only_the_named_options_change(cluster, install):
    apply(cluster, **copy.deepcopy(CHOSEN))
    words = "--namespace other --replicas 3 --strict-reveal --backup-keep 9 --monitor-label a=b --kms off"
    changed = {"replicas": 3, "strict_reveal": True, "backup_keep": 9, "kms": None}
    assert install(*words.split()) == printed(**CHOSEN | changed | {"monitor_labels": ("release=stack", "a=b")})


@pytest.mark.parametrize(("scaled", "replicas"), [(5, 5), (0, 3)])
def test_it_keeps_a_scale_but_starts_a_stopped_store(cluster, install, scaled, replicas):
    apply(cluster)
    cluster.patch(NODES, {"spec": {"replicas": scaled}})
    assert install() == printed(replicas=replicas)


def test_it_keeps_an_enlarged_backup_volume_without_the_class_that_the_cluster_gave_it(cluster, install):
    apply(cluster, backup="@daily")
    spec = {"storageClassName": "standard", "resources": {"requests": {"storage": "30Gi"}}}
    cluster.patch(("", "persistentvolumeclaims", "raftsafe", "safe-backup"), {"spec": spec})
    assert install() == printed(backup="@daily", backup_storage_size="30Gi")


def test_backups_end_only_with_their_job(cluster, install, capsys):
    apply(cluster, backup="@daily")
    assert run(["install", "--backup", "off"]) == 2
    assert "kubectl -n raftsafe delete cronjob safe-backup" in capsys.readouterr().err
    cluster.delete(("batch", "cronjobs", "raftsafe", "safe-backup"))
    assert install() == printed()


def test_restarts_that_an_earlier_release_allowed_in_one_namespace_are_not_widened(cluster, install):
    apply(cluster)
    binding = cluster.get(RESTARTS)
    cluster.delete(RESTARTS)
    assert install() == printed()
    placed(cluster, binding | {"kind": "RoleBinding", "metadata": {"namespace": "shop", "name": "any"}})
    assert install() == printed(restart_workloads=False)


def test_the_images_of_an_earlier_release_follow_this_one_in_their_repositories(
    cluster, install, tmp_path, monkeypatch
):
    old, new = (f"@sha256:{64 * each}" for each in "ab")
    images = {name: f"r.example/{name}:{VERSION}{new}" for name in ("node", "control", "sidecar")}
    monkeypatch.setattr(released, "IMAGES_FILE", tmp_path / "released.json")
    released.IMAGES_FILE.write_text(json.dumps(images))
    before = {"image": f"r.example/node:0.9.0{old}", "control_image": f"mirror.example/control:0.9.0{old}"}
    apply(cluster, **before, sidecar_image="own.example/sidecar:0.9.0")
    after = {"image": images["node"], "control_image": f"mirror.example/control:{VERSION}{new}"}
    assert install() == printed(**after, sidecar_image=f"own.example/sidecar:{VERSION}")


def test_without_a_store_or_a_cluster_only_the_typed_options_count(cluster, install, monkeypatch):
    assert install("--replicas", "5") == printed(replicas=5)
    apply(cluster, backup="@daily")
    monkeypatch.setenv("KUBECONFIG", "/dev/null")
    assert install("--replicas", "5") == printed(replicas=5)


@pytest.mark.parametrize("cause", ["no permission", "no StatefulSet", "no such context"])
def test_it_prints_nothing_if_it_cannot_know_the_options(cluster, capsys, monkeypatch, cause):
    apply(cluster, replicas=5)
    metadata = {"namespace": "raftsafe", "name": "raftsafe-identity"}
    placed(cluster, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    if cause == "no permission":
        monkeypatch.setattr(cluster, "allowed", lambda *_, **__: False)
    elif cause == "no StatefulSet":
        cluster.delete(NODES)
    else:
        monkeypatch.setenv("SAFE_CONTEXT", "another")
    assert run(["install"]) == 1
    out, error = capsys.readouterr()
    assert out == "" and "KUBECONFIG=/dev/null" in error
