"""The init container as a real process against an in-memory API server: first starts, lost data and partial states."""

import subprocess
import sys
import threading
from pathlib import Path

import pytest

from raftsafe.control.identity import start
from raftsafe.control.identity.decide import FILES
from raftsafe.model.claim import claim_file
from raftsafe.node.crypto import encrypted_identity, rings
from raftsafe.node.keys.identity_secret import files_of, secret_data

pytestmark = pytest.mark.slow


class Pod:
    """One pod: its memory, its volume, and its init container."""

    def __init__(self, api, memory: Path, name: str) -> None:
        self.run_dir, self.data = memory / name, memory / f"{name}.volume" / "node"
        self.run_dir.mkdir()
        self.data.parent.mkdir()
        self.env = api.env | {"SAFE_DATA_DIR": str(self.data), "SAFE_IDENTITY_DIR": str(self.run_dir / "identity")}
        self.env["SAFE_NAME"] = name

    def popen(self) -> subprocess.Popen[str]:
        command = [sys.executable, "-m", "raftsafe.control", "identity"]
        return subprocess.Popen(command, env=self.env, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def start(self) -> tuple[int, str]:
        with self.popen() as process:
            out, err = process.communicate(timeout=120)
        assert out == ""
        return process.returncode, err

    def works(self) -> None:
        """The node has run: there is something on its volume."""
        self.data.mkdir(exist_ok=True)
        (self.data / "wal").write_bytes(b"x")

    @property
    def files(self) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in (self.run_dir / "identity").iterdir()}


@pytest.fixture
def pods(api, memory):
    return [Pod(api, memory, f"safe-{i}") for i in range(3)]


def test_three_concurrent_pods_create_one_identity(api, pods):

    def let_the_rest_pass() -> None:
        """All three have seen that there is none before the first is heard."""
        api.barrier = None

    api.barrier = threading.Barrier(3, let_the_rest_pass)
    processes = [pod.popen() for pod in pods]
    errors = [process.communicate(timeout=120)[1] for process in processes]
    assert [process.returncode for process in processes] == [0, 0, 0], errors
    assert pods[0].files == pods[1].files == pods[2].files and set(pods[0].files) == set(FILES)
    assert sum("created the store's identity" in each for each in errors) == 1
    assert sum("another pod created the identity first" in each for each in errors) == 2
    assert api.cluster.denied == []
    mark = api.objects["configmaps", "raftsafe-identity"]["data"]
    assert mark["ca.crt"].encode() == pods[0].files["server-ca.crt"]
    key = pods[0].files["root.key"]
    assert not any(text in each for each in errors for text in (key.hex(), repr(key), "PRIVATE"))


def test_restarted_pod_reuses_the_identity(api, pods):
    assert pods[0].start()[0] == 0
    before = dict(api.objects)
    pods[0].works()
    first = pods[0].files
    assert pods[0].start()[0] == 0
    assert pods[0].files == first and api.objects == before
    assert [method for method, _ in api.asked].count("POST") == 2


def test_the_node_learns_which_claim_it_has(api, pods):
    claim = {"metadata": {"name": "data-safe-1", "namespace": "raftsafe"}, "spec": {}}
    api.cluster.put("", "persistentvolumeclaims", claim)
    assert [pod.start()[0] for pod in pods[:2]] == [0, 0] and api.cluster.denied == []
    told = [claim_file(pod.run_dir / "identity").read_text() for pod in pods[:2]]
    assert told == ["", api.objects["persistentvolumeclaims", "data-safe-1"]["metadata"]["uid"]]


def test_lost_secret_stops_every_pod_until_it_is_restored(api, pods):
    for pod in pods:
        assert pod.start()[0] == 0
    pods[0].works()
    copy = api.objects.pop(("secrets", "raftsafe-identity"))
    for pod in pods:  # also those whose volume is new
        code, err = pod.start()
        assert code == start.REFUSED
        assert "the Secret raftsafe-identity is missing" in err and "kubectl -n raftsafe create -f COPY" in err
    assert ("secrets", "raftsafe-identity") not in api.objects
    api.objects["secrets", "raftsafe-identity"] = copy
    assert [pod.start()[0] for pod in pods] == [0, 0, 0]


def test_volume_with_data_prevents_a_new_identity(api, pods):
    """A namespace made anew over volumes that were kept: neither Secret nor ConfigMap."""
    pods[0].works()
    code, err = pods[0].start()
    assert code == start.REFUSED and "volume contains data that needs it" in err
    assert api.objects == {}


def test_another_secret_under_the_same_name_is_not_used(api, pods):
    pods[0].start()
    mark = api.objects.pop(("configmaps", "raftsafe-identity"))
    api.objects.clear()
    pods[1].start()
    api.objects["configmaps", "raftsafe-identity"] = mark
    code, err = pods[2].start()
    assert code == start.REFUSED and "the store was created with root key" in err
    assert not (pods[2].run_dir / "identity").exists()


def test_next_start_completes_a_crash_between_secret_and_config_map(api, pods):
    assert pods[0].start()[0] == 0
    del api.objects["configmaps", "raftsafe-identity"]
    pods[0].works()
    assert pods[0].start()[0] == 0
    assert ("configmaps", "raftsafe-identity") in api.objects


def test_start_waits_for_an_unavailable_api_server(api, pods):
    api.failing = [503, 429, 500]
    code, err = pods[0].start()
    assert code == 0 and err.count("the API server returned status") == 3


def test_start_gives_up_after_the_maximum_wait(api, pods):
    api.failing = [503] * 1000
    pauses: list[float] = []
    assert start.run(pods[0].env, pauses.append) == start.UNAVAILABLE
    assert sum(pauses) == pytest.approx(start.MAX_WAIT_SECONDS, abs=2 * start.RETRY_SECONDS)


def test_missing_permissions_are_named(api, pods):
    api.failing = [403]
    code, err = pods[0].start()
    assert code == start.REFUSED and "refused with status 403" in err and "service account safe-node" in err


def test_identity_directory_on_disk_is_refused(api, pods, tmp_path):
    pods[0].env["SAFE_IDENTITY_DIR"] = "/usr/identity"
    code, err = pods[0].start()
    assert code == start.REFUSED and "not in memory" in err and api.asked == []


def test_missing_settings_are_reported_in_one_line(api, pods):
    del pods[0].env["SAFE_DATA_DIR"]
    code, text = pods[0].start()
    said = [line for line in text.splitlines() if "not available here: mlockall" not in line]  # depends on the limit
    assert (code, said) == (start.REFUSED, ["safe-control: SAFE_DATA_DIR is not set; see docs/reference/settings.md"])


def test_a_damaged_encrypted_identity_is_refused_with_the_remedy(api, pods, caplog):
    assert pods[0].start()[0] == 0
    secret = api.objects["secrets", "raftsafe-identity"]
    api.objects["secrets", "raftsafe-identity"] = secret | {"data": {"kms.json": "e30="}}
    env = pods[0].env | {"SAFE_KMS_SOCKET": str(pods[0].run_dir / "kms.sock")}
    assert start.run(env, lambda _: None) == start.REFUSED
    assert (
        "kms.json of the identity is damaged" in caplog.text
        and "recovery.md#if-no-store-node-is-running" in caplog.text
    )


@pytest.mark.parametrize("plugin", [False, True])
def test_plaintext_form_is_used_only_if_newer_than_the_encrypted_one(api, pods, plugin, monkeypatch):
    """`kubectl apply` merges a copy in the other form into the Secret. The KMS is unavailable, or has no plugin here."""
    monkeypatch.setattr(start, "MAX_WAIT_SECONDS", start.KMS_RETRY_SECONDS)
    assert pods[0].start()[0] == 0
    secret = api.objects["secrets", "raftsafe-identity"]
    before = rings.read(files_of(secret["data"]))
    on = before.with_kms(1000)
    wrapped = encrypted_identity.WrappedKey("lost", b"x", {})
    encrypted = secret_data(encrypted_identity.encrypt(on.files(), encrypted_identity.Label.of(on), bytes(32), wrapped))
    env = pods[1].env | ({"SAFE_KMS_SOCKET": str(pods[1].run_dir / "kms.sock")} if plugin else {})
    for plain, code in ((before, start.UNAVAILABLE if plugin else start.REFUSED), (on.without_kms(), start.DONE)):
        api.objects["secrets", "raftsafe-identity"] = secret | {"data": {**secret_data(plain), **encrypted}}
        assert start.run(env, lambda _: None) == code
    assert pods[1].files == on.without_kms().files()
