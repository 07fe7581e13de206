"""What a cluster backup takes from an injected pod, and what becomes of the restored pod."""

import dataclasses
import os
import subprocess
import sys

import pytest

from ....e2e.charts.manifests import from_key, mount, replacing
from ....fakes import velero
from . import webhook
from .webhook import ask, container, env, injected, patched, pod

WEB = {
    "name": "web",
    "image": "web:1",
    "command": ["/web"],
    "env": [from_key("PASSWORD", "db", "password")],
    "volumeMounts": [mount("tls", "/tls")],
}
VOLUMES = [{"name": "tls", "secret": {"secretName": "tls"}}, *({"name": n, "emptyDir": {}} for n in ("cache", "work"))]
KINDS = [
    {},
    {"raftsafe.io/secrets": "db, shared/ca"},
    {"raftsafe.io/secrets": "db, shop/db", "raftsafe.io/mode": "classic"},
    {"raftsafe.io/secrets": "db", "raftsafe.io/env": "api", "raftsafe.io/mode": "init"},
    {"raftsafe.io/secrets": "db", "raftsafe.io/render": '[{"path": "a.json", "format": "json", "secrets": ["api"]}]'},
    {"raftsafe.io/replace-secrets": "db, tls"},
    {"raftsafe.io/replace-secrets": "db, tls", "raftsafe.io/secrets": "api"},
    {"raftsafe.io/replace-secrets": "db, tls", "raftsafe.io/secrets": "(referenced)"},
    {"vault.hashicorp.com/agent-inject": "true", "vault.hashicorp.com/agent-inject-secret-db.json": "secret/db"},
]


def web(annotations):
    return pod(annotations, containers=[WEB], volumes=VOLUMES)


def admitted(what, namespace):
    return patched(what, ask(what, namespace))


@pytest.mark.parametrize("annotations", KINDS)
@pytest.mark.parametrize("own", ["", "cache", "cache, work", "cache, raftsafe", "raftsafe,work,raftsafe-replaced"])
def test_a_backup_copies_the_same_volumes_as_without_injection(annotations, own):
    asked = web(annotations | {velero.EXCLUDED: own, velero.INCLUDED: own})
    created = injected(asked)
    for by_default in (True, False):
        assert velero.copied(created, by_default) == velero.copied(asked, by_default)
    assert injected(created) == created


def test_a_pod_without_annotations_opts_out():
    created = injected({**pod(), "metadata": {"labels": {"raftsafe.io/inject": "true"}}})
    assert not velero.copied(created) and created["metadata"]["annotations"]["raftsafe.io/status"] == "injected"


def test_asking_for_a_copy_of_the_files_gets_a_warning():
    assert "raftsafe is not backed up" in ask(pod({velero.INCLUDED: "raftsafe"}))["warnings"][0]


@pytest.mark.parametrize("annotations", KINDS)
def test_a_pod_restored_for_another_namespace_and_store_equals_a_new_pod_there(annotations, monkeypatch):
    def use_store(namespace):
        nodes = f"safe-delivery.{namespace}.svc:8400"
        monkeypatch.setattr(webhook, "INJECTOR", dataclasses.replace(webhook.INJECTOR, nodes=nodes))

    use_store("first")
    saved = velero.restored(injected(web(annotations)))
    saved["metadata"]["annotations"].pop(velero.EXCLUDED, None)  # as in a pod of 0.5.0
    use_store("second")
    assert admitted(saved, "staging") == velero.restored(admitted(web(annotations), "staging"))
    assert "is not applied" not in str(ask(saved, "staging").get("warnings"))


def test_settings_that_the_author_wrote_stay():
    own = {"SAFE_SECRETS": "shop/other", "SAFE_NODES": "192.0.2.1:8400"}
    saved = injected(web({"raftsafe.io/secrets": "db"}))
    container(saved, "raftsafe-sidecar")["env"] = [{"name": name, "value": value} for name, value in own.items()]
    assert env(container(admitted(saved, "staging"), "raftsafe-sidecar")) == own


@pytest.mark.parametrize("annotations", KINDS)
def test_only_restored_memory_volumes_are_cleaned_and_before_the_sidecar_starts(annotations):
    original = injected(web(annotations))
    created = injected(velero.restored(original, ("raftsafe",)))
    inits = created["spec"]["initContainers"]
    assert [each["name"] for each in inits[:2]] == ["restore-wait", "raftsafe-cleanup"]
    assert inits[2:] == original["spec"]["initContainers"] and injected(created) == created
    assert "patch" not in ask(velero.restored(original, ("work",)))


def test_cleanup_imports_nothing_from_its_working_directory(tmp_path):
    created = injected(velero.restored(injected(web({})), ("raftsafe",)))
    _, *words = container(created, "raftsafe-cleanup")["command"]
    (tmp_path / "volume").mkdir()
    (tmp_path / "shutil.py").write_text("raise SystemExit(7)")
    arguments = [word.replace("/run/raftsafe", str(tmp_path)) for word in words]
    assert subprocess.run([sys.executable, *arguments], cwd=tmp_path, env={}, check=False).returncode == 0


def test_restored_files_are_deleted_once_in_each_pod(tmp_path):
    created = injected(velero.restored(injected(web(replacing("db"))), ("raftsafe", "raftsafe-replaced")))
    _, *words = container(created, "raftsafe-cleanup")["command"]
    directories = ("volume/files", "replaced/all", "replaced/volumes/tls", "replaced/variables/web/..hidden/a")
    # Like the cleanup's container, the script must not override permissions.
    limited = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []

    def files_after_start(uid):
        for directory in directories:
            (tmp_path / directory).mkdir(parents=True, exist_ok=True)
            (tmp_path / directory / "value").touch()
        (tmp_path / directories[-1]).parent.chmod(0o311)
        arguments = [word.replace("/run/raftsafe", str(tmp_path)).replace("$(POD_UID)", uid) for word in words]
        subprocess.run([*limited, sys.executable, *arguments], check=True)
        return sum((tmp_path / directory / "value").exists() for directory in directories)

    assert [files_after_start(uid) for uid in ("first", "first", "second")] == [0, len(directories), 0]
