"""A store with a KMS: real nodes, init containers, plugins and Vault. Each test depends on the previous one."""

import json
import re
import shutil
from collections.abc import Iterator

import httpx
import pytest

from raftsafe.control.identity import start
from raftsafe.dev.harness import Options
from raftsafe.install import installation
from raftsafe.model.api import routes
from raftsafe.node.crypto import rings

from ...fakes.folders import contents
from ...fakes.forked import forking
from ...fakes.statuses import from_all
from ...lab.kms import vault as vaults
from ...lab.kms.search import keys_in
from ...lab.kms.store import MARK, SECRET, KmsCluster
from .pages import chapters
from .patience import poll

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not vaults.PROGRAM, reason=vaults.MISSING)]


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KmsCluster]:
    made = KmsCluster(Options(port=0, private=True, restart=False, settings={"SAFE_RETIRE_AFTER": "0"}))
    made.with_plugin = False
    with vaults.running(tmp_path_factory.mktemp("vault")) as made.vault, made:
        safe(made, "put demo/db --for demo/web", b"kept")
        safe(made, f"backup keygen {made.folders.logs}/recovery.key")
        yield made


def safe(store: KmsCluster, line: str, stdin: bytes = b"", code: int = 0) -> str:
    """What it prints, in one line."""
    found, out, err = forking().run(line.split(), stdin, store.client_env())
    assert found == code, (line, out, err)
    return " ".join((out + err).decode().split())


def doctor(store: KmsCluster) -> list[tuple[str, str]]:
    _, out, err = forking().run(["doctor", "--json"], b"", store.client_env())
    assert out, err
    checks = json.loads(out)["checks"]
    return [(each["level"], each["what"]) for each in checks if each["check"] == "kms"]


def states(store: KmsCluster) -> list:
    return [each.kms for each in from_all(store, lambda: store.ask(routes.STATUS)).values()]


def uses(store: KmsCluster, key_id: str) -> bool:
    found = [(each.key_id, each.plugin_key_id, each.trouble, each.waits_for) for each in states(store)]
    return found == [(key_id, key_id, "", ())] * len(store.running())


def exposed_keys(store: KmsCluster) -> set[str]:
    """Of those in use, in the API server and on the volumes."""
    places = [
        json.dumps(each).encode() for plural in ("secrets", "configmaps") for each in store.objects.list("", plural, "")
    ]
    places += [data for name in store.names for data in contents(store.folders.node_data(name)).values()]
    places += contents(store.folders.logs, "*.log").values()
    return keys_in(places, contents(store.identity_of("safe-0")))


def works(store: KmsCluster) -> None:
    file = store.workloads["web"].mount / "db"
    assert safe(store, "get demo/db --reveal") == "kept"
    for value in (b"moved", b"kept"):
        safe(store, "put demo/db", value)
        assert poll(lambda value=value: file.read_bytes() == value)


def test_a_plugin_is_added_and_a_wrong_one_changes_nothing(store: KmsCluster) -> None:
    assert exposed_keys(store) == set(rings.KINDS) and doctor(store) == []
    assert re.search(r"safe-\d has no KMS plugin", safe(store, "keys kms on", code=1))
    before, store.with_plugin = store.secret(), True
    store.roll()
    assert poll(lambda: "is not encrypted" in str(doctor(store)))
    store.vault.create("other")
    store.run_plugin("safe-2", "other")
    assert re.search(r"stays off: .*cannot decrypt what the plugin of", safe(store, "keys kms on", code=1))
    store.run_plugin("safe-2")
    with store.vault.stopped():
        assert "did not respond to Status within 3 s" in safe(store, "keys kms on --timeout 30", code=1)
    assert store.secret() == before
    assert poll(lambda: not any(each.trouble or each.waits_for for each in states(store)))


def test_it_is_turned_on_and_leads_through_the_rotation(store: KmsCluster) -> None:
    def status() -> str:
        return safe(store, "keys status")

    old, said = store.secret(), safe(store, "keys kms on")
    assert "encrypted with KMS key raftsafe/v1" in said and "Old copies of the Secret, and of etcd" in said
    assert set(store.secret()) == {"kms.json"} and exposed_keys(store) == set()
    assert "still in use: root, data, sealing, peer-ca, server-ca" in str(doctor(store))
    steps = re.findall(r"safe (keys (?:rotate|retire) \S+)", said)
    assert len(steps) == 9
    for step in steps:
        assert poll(lambda step=step: forking().run(step.split(), b"", store.client_env())[0] == 0), step
        if step == "keys rotate data":
            assert poll(lambda: re.findall(r"safe (keys \w+ [\w-]+)(?= safe| When| Read)", status()) == steps[2:])
    store._status_client = None  # it trusts the retired CA
    assert poll(lambda: doctor(store) == [("ok", "the identity is encrypted with KMS key raftsafe/v1")])
    now = contents(store.identity_of("safe-0"))
    assert keys_in(old.values(), now) == {"sealing"}, "an old sealing key is kept for manifests in Git"
    assert exposed_keys(store) == set()
    works(store)


def test_while_the_kms_is_away_nodes_work_and_a_new_pod_waits(store: KmsCluster, caplog) -> None:
    with store.vault.stopped():
        works(store)
        assert poll(lambda: all(each.trouble for each in states(store)))
        assert doctor(store)[0][0] == "FAIL" and "did not respond" in doctor(store)[0][1]
        with httpx.Client(transport=httpx.HTTPTransport(uds=str(store.sockets()[0]))) as node:
            assert "raftsafe_kms_healthy 0.0" in node.get("http://node/metrics").text
        before = store.secret()
        assert "the KMS plugin did not respond" in safe(store, "keys rotate root", code=1)
        store.objects.delete(SECRET)
        assert poll(lambda: store.secret() == before)
        store.kill("safe-2")
        assert store.init("safe-2") == start.UNAVAILABLE
        assert "waiting for the KMS: the identity cannot be decrypted with KMS key 'raftsafe/v1'" in caplog.text
        works(store)
    store.with_plugin = False
    assert store.init("safe-2") == start.REFUSED and "this pod has no KMS plugin" in caplog.text
    store.with_plugin = True


def test_a_new_kms_key_is_used_while_a_member_is_dead_and_its_replacement_starts(store: KmsCluster) -> None:
    key_id = store.vault.rotate()
    assert poll(lambda: uses(store, key_id))
    store.vault.disable_old_versions()
    shutil.rmtree(store.folders.node_data("safe-2"))
    store.restart("safe-2")
    store.wait_ready(store.names)
    assert poll(lambda: uses(store, key_id))
    works(store)


def test_running_nodes_take_another_key_when_theirs_is_lost(store: KmsCluster) -> None:
    store.vault.destroy()
    assert poll(lambda: all(each.trouble for each in states(store)))
    store.vault.create()
    assert poll(lambda: uses(store, "raftsafe/v1"))
    before = store.secret()
    store.vault.destroy()
    store.vault.create()  # with the same ID
    assert poll(lambda: store.secret() != before and uses(store, "raftsafe/v1"))
    store.kill_all()
    store.restart(*store.names)
    store.wait_ready(store.names)
    works(store)


def test_the_runbook_for_a_lost_key(store: KmsCluster) -> None:
    def follow(lines: list[str]) -> None:
        for line in lines:
            match line.partition("#")[0].removeprefix("(umask 077; ").split():
                case ["safe", *words]:
                    files = ("newest.backup", "recovery.key")
                    safe(store, " ".join(str(store.folders.logs / each) if each in files else each for each in words))
                case ["kubectl", "-n", "raftsafe", "delete", "secret,configmap", "raftsafe-identity", *_]:
                    store.objects.delete(SECRET)
                    store.objects.delete(MARK)
                case ["kubectl", "-n", "raftsafe", "delete", "pvc,pod", "-l", installation.NODE_SELECTOR, *_]:
                    for name in store.names:
                        shutil.rmtree(store.folders.node_data(name))
                    store._status_client = None
                    store.restart(*store.names)
                case ["kubectl", "-n", "raftsafe", "rollout", "status", *_]:
                    store.wait_ready(store.names)
                case ["kubectl", "-n", "raftsafe", "get", "secret", "raftsafe-identity", *_]:
                    assert store.secret()
                case other:
                    raise AssertionError(f"unknown command: {other}")

    while_running, afterwards = chapters()["The KMS key"]
    safe(store, f"backup save {store.folders.logs}/newest.backup")
    store.vault.destroy()
    store.kill("safe-0")
    store.kill("safe-1")
    follow(while_running)
    store.restart("safe-0", "safe-1")
    store.wait_ready(store.names)
    assert exposed_keys(store) == set(rings.KINDS)
    works(store)

    store.vault.create()
    assert poll(lambda: not any(each.trouble for each in states(store)))
    safe(store, "keys kms on")
    store.kill_all()
    store.vault.destroy()
    store.vault.create()
    assert store.init("safe-0") == start.UNAVAILABLE
    since = len(store.objects.history)
    follow(afterwards)
    works(store)
    assert all(set(each["data"]) == {"kms.json"} for *_, key, each in store.objects.history[since:] if key == SECRET)
    assert poll(lambda: [level for level, _ in doctor(store)] == ["ok"]), "a new store has nothing to rotate"
