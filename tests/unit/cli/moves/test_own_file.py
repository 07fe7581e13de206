"""Each release of a directory writes a values file of its own."""

import json

import pytest

from raftsafe.cli.moves import own_file
from raftsafe.cli.moves.release import Release
from raftsafe.cli.moves.values_file import ValuesFile
from raftsafe.client.errors import ClientError

OF_0_9_0 = """\
# Written by `safe move`, which keeps your edits. Give it to every `helm upgrade`, as the last -f.
podAnnotations: {raftsafe.io/notify: none}  # mine
"""
COPIED = "# Copied from a shared file. Delete this line once each upgrade of the release uses this copy.\n"
MANIFEST = "{apiVersion: v1, kind: Secret, metadata: {name: db}}"


@pytest.fixture
def shared(tmp_path):
    return tmp_path / "raftsafe.yaml"


def write(path, namespace, has_moved=False):
    release = {"name": "web", "namespace": namespace, "info": {"status": "pending-upgrade"}, "manifest": MANIFEST}
    file = own_file.choose(ValuesFile(path), Release(json.dumps(release)), has_moved=has_moved, is_imported=has_moved)
    file.write({})
    return file.path


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_each_release_keeps_its_file_however_the_first_is_saved(shared, encoding):
    assert write(shared, "staging") == shared
    shared.write_text(shared.read_text(), encoding, newline="\r\n")
    assert write(shared, "production").name == "raftsafe.production.web.yaml"
    assert write(shared, "staging") == shared
    shared.unlink()
    assert write(shared, "production").name == "raftsafe.production.web.yaml"


def test_releases_that_shared_a_file_of_0_9_0_both_keep_its_edits(shared):
    shared.write_text(OF_0_9_0)
    assert write(shared, "staging", has_moved=True) == shared
    assert write(shared, "production", has_moved=True).read_text() == f"{COPIED}# Release: production/web\n{OF_0_9_0}"
    assert shared.read_text() == f"# Release: staging/web\n{OF_0_9_0}"


def test_a_new_release_takes_nothing_from_a_file_of_0_9_0(shared):
    shared.write_text(OF_0_9_0)
    assert "mine" not in write(shared, "staging").read_text()
    assert shared.read_text() == OF_0_9_0


def with_entrypoint(text):
    annotations = {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": "db", "raftsafe.io/entrypoint": text}
    spec = {"containers": [{"name": "app", "image": "web", "envFrom": [{"secretRef": {"name": "db"}}]}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "annotations": annotations}, "spec": spec}
    release = {"name": "web", "namespace": "shop", "info": {"status": "pending-upgrade"}, "manifest": json.dumps(pod)}
    return Release(json.dumps(release))


def test_a_shared_file_must_have_the_releases_entrypoint(shared):
    other = own_file.OtherFile(shared, with_entrypoint("app=/one; worker=/work"), is_in_use=True)
    other.check(with_entrypoint("app=/one"), shared)
    with pytest.raises(ClientError, match="its own entrypoint") as caught:
        other.check(with_entrypoint("app=/two"), shared.with_name("my values.yaml"))
    assert f"-f '{shared.parent}/my values.yaml'" in caught.value.hint
