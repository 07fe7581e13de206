"""Data that was stored at each level still opens, and commands get the same responses, byte for byte.

Real nodes of the release that added each level wrote the stores (tests/vectors/README.md). Commands and responses are
frozen too, because two nodes diverge if they read a command or word a rejection differently. A failure here means that
an upgrade would lose or change data: fix the code, never the vectors.
"""

import base64
import contextlib
import dataclasses
import os
import shutil
import socket
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import msgpack
import pytest

from raftsafe.model.levels import LOWEST_WRITABLE, Level

# All that this file knows of the product's modules.
from raftsafe.node.backup.header import RECOVERY_KEY, StoreKeys
from raftsafe.node.backup.reader import BackupReader
from raftsafe.node.crypto import encrypted_identity, identity
from raftsafe.node.raft import origin
from raftsafe.node.settings import Address, Settings
from raftsafe.node.store.command_bytes import decode, encode
from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.node.store.records import Limits
from raftsafe.node.store.store import Store

from ...waiting import poll, until
from .stored import SESSION, VECTORS, Opened, digest, flat, rows, vector

STORES = [(f"store_v{level}", name) for level in RELEASES for name in ("log-only", "with-snapshot")]
STORES.append(("store_v2_names", "with-snapshot"))


def unpacked(name: str, folder: Path) -> Path:
    """`name`: as in "store_v1/log-only"."""
    with tarfile.open(VECTORS / f"{name}.tar.gz") as archive:
        archive.extractall(folder, filter="data")
    return folder


def same(found: Any, wanted: Any) -> bool:
    """Whether all that is wanted is there. What a later version has besides is none of this test's business."""
    if isinstance(wanted, dict):
        return isinstance(found, dict) and all(key in found and same(found[key], wanted[key]) for key in wanted)
    if isinstance(wanted, list):
        return isinstance(found, list) and len(found) == len(wanted) and all(map(same, found, wanted, strict=True))
    return type(found) is type(wanted) and bool(found == wanted)


@pytest.fixture(scope="module", params=STORES, ids="/".join)
def case(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Opened, Any]]:
    level, name = request.param
    expected = vector(f"{level}/expected.json")
    opened = Opened(unpacked(f"{level}/{name}", tmp_path_factory.mktemp("stored")), expected["cluster"])
    yield opened, expected["stores"][name]
    opened.close()


@pytest.mark.extended
def test_stored_log_and_members_are_read_unchanged(case: tuple[Opened, Any]) -> None:
    opened, expected = case
    assert opened.raft() == expected["raft"]
    assert opened.log_holds() == expected["log_holds"]


def test_the_identity_is_written_as_it_was_read(case: tuple[Opened, Any]) -> None:
    """To the byte: nodes of two versions that wrote it differently would take turns in putting it right."""
    opened, _ = case
    assert opened.rings.files() == {path.name: path.read_bytes() for path in opened.identity.iterdir()}


@pytest.mark.extended
def test_an_encrypted_identity_is_read_and_written_as_it_was(tmp_path: Path) -> None:
    secret, wanted = vector("store_v7/secret.json"), identity.load(unpacked("store_v7/log-only", tmp_path) / "identity")
    found = encrypted_identity.read(secret["kms.json"].encode())
    assert found.decrypt(bytes.fromhex(secret["key"])) == wanted.files() and wanted.kms
    assert (found.file().decode(), found.label) == (secret["kms.json"], encrypted_identity.Label.of(wanted))


def test_the_origin_of_a_volume_is_read(tmp_path: Path) -> None:
    """A record that cannot be read raises no error, so a restored copy would pass as the original."""
    folder = unpacked("store_v17/with-snapshot", tmp_path)
    member = vector("store_v17/expected.json")["stores"]["with-snapshot"]["raft"]["member"]
    peers = {"safe-0": Address("127.0.0.1", 8300)}
    settings = Settings(name="safe-0", peers=peers, data_dir=folder / "data", identity_dir=folder / "identity")
    found = origin.read(settings, member, store=member)  # a store is named after its first member
    assert found.term_starts == ((1, 2), (2, 12), (3, 49))
    assert (found.diverged, found.claim, found.created_ns) == ((), "", 1799457081181319844)


def test_every_stored_version_decrypts(case: tuple[Opened, Any]) -> None:
    opened, expected = case
    found = opened.secrets()
    assert [one["name"] for one in found] == [one["name"] for one in expected["secrets"]]
    for one, wanted in zip(found, expected["secrets"], strict=True):
        assert same(one, wanted), one["name"]


def test_stored_state_is_reproduced_byte_for_byte(case: tuple[Opened, Any]) -> None:
    opened, expected = case
    assert opened.state() == expected["state"]


def test_stored_results_are_returned_again(case: tuple[Opened, Any]) -> None:
    """To the log when it is read, and to a request that comes again, whatever may stand in it now."""
    opened, expected = case
    answers = {bytes.fromhex(rid): (index, bytes.fromhex(answer)) for index, rid, answer in expected["answers"]}
    assert {rid: (index, answer) for index, rid, answer in rows(opened.store, SESSION)} == answers
    for index, answer in opened.replayed.items():
        assert answer == answers[msgpack.unpackb(opened.commands[index])["rid"]][1]
    store = Store()
    store.adopt(store.load(opened.store.capture()))
    name = expected["secrets"][0]["name"]
    for index, (rid, (_, answer)) in enumerate(answers.items(), start=store.index + 1):
        again = {"op": "purge", "rid": rid, "t": 0, "actor": "again", "name": name}
        assert store.apply(index, msgpack.packb(again)) == answer == store.answered(rid)
    assert store.list(limit=1000) == opened.store.list(limit=1000)


@pytest.mark.parametrize("level", RELEASES)
def test_backup_has_every_version_of_its_store(level: int, tmp_path: Path) -> None:
    """The release that took the backup had first added a recovery key to the store."""
    expected = vector(f"store_v{level}/expected.json")
    opened = Opened(unpacked(f"store_v{level}/with-snapshot", tmp_path), expected["cluster"])
    opened.close()
    reader = BackupReader(StoreKeys(opened.root, expected["cluster"]).unwrap)
    records = reader.feed((VECTORS / f"store_v{level}/backup").read_bytes()) + reader.finish()
    saved = {record.name: record for record in records if record.name != RECOVERY_KEY}
    stored = {record.name: record for record in opened.store.list(limit=1000) if record.name != RECOVERY_KEY}
    assert saved.keys() == stored.keys()
    for name, record in stored.items():
        assert flat(saved[name]) == flat(record), name
        for old in (*saved[name].history, saved[name].content()):
            assert reader.open(name, old) == opened.keyring.open_value(name, old.generation, old.write_id, old.sealed)


class Node:
    """A real process on an unpacked store. Its peers are gone and the API server is away."""

    def __init__(self, folder: Path, cluster: str, log: Path, away: str, stored_level: int, **more: str) -> None:
        identity = folder / "identity"
        self.stored_level = stored_level
        self.socket = folder / "run" / "admin.sock"
        settings = {
            "SAFE_NAME": "safe-0",
            "SAFE_CLUSTER": cluster,
            "SAFE_PEERS": f"safe-0={away}",
            "SAFE_DATA_DIR": str(folder / "data"),
            "SAFE_IDENTITY_DIR": str(identity),
            "SAFE_ADMIN_SOCKET": str(self.socket),
            "SAFE_API_SERVER": f"https://{away}",
            "SAFE_API_CA": str(identity / "server-ca.crt"),
            "SAFE_API_TOKEN_FILE": str(identity / "no-token"),
            "SAFE_ISSUER": f"https://{away}",
            **{f"SAFE_{door}_LISTEN": "127.0.0.1:0" for door in ("PEER", "DELIVERY", "ADMIN")},
            **more,
        }
        env = {key: text for key, text in os.environ.items() if not key.startswith("SAFE_")} | settings
        self.client = httpx.Client(transport=httpx.HTTPTransport(uds=str(self.socket)), base_url="http://node")
        program = Path(sys.executable).with_name("safe-node")
        with log.open("wb") as out:
            self.process = subprocess.Popen([program], env=env, stdout=out, stderr=out)
        self.log = log

    def wait_ready(self) -> None:
        def is_ready() -> bool:
            assert self.process.poll() is None, self.log.read_text("utf-8")
            return self.client.get("/readyz").status_code == 200

        until(is_ready, lambda: f"the node is ready\n{self.log.read_text('utf-8')}", ignore=httpx.TransportError)

    def write(self, method: str, path: str, **more: Any) -> httpx.Response:
        """Resend after a 503, as clients do: on a busy host, a node that was stalled refuses writes for a moment."""
        return poll(lambda: self.client.request(method, path, **more), accept=lambda found: found.status_code != 503)

    def stop(self) -> None:
        self.client.close()
        self.process.terminate()
        try:
            self.process.wait(30)
        finally:
            self.process.kill()
            self.process.wait()


@contextlib.contextmanager
def started(level: str, name: str, folder: Path, *, empty: bool = False, **settings: str) -> Iterator[Node]:
    """A node with that store, or with only its identity if `empty`."""
    unpacked(f"{level}/{name}", folder)
    if empty:
        shutil.rmtree(folder / "data")
    with socket.socket() as held:  # bound and not listening: whoever dials it is refused
        held.bind(("127.0.0.1", 0))
        away = f"127.0.0.1:{held.getsockname()[1]}"
        cluster = vector(f"{level}/expected.json")["cluster"]
        stored_level = int(level.split("_")[1].removeprefix("v"))
        node = Node(folder, cluster, folder / "log", away, stored_level, **settings)
        try:
            node.wait_ready()
            yield node
        finally:
            node.stop()


@pytest.fixture(scope="module", params=STORES, ids="/".join)
def running(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Node, Any]]:
    level, name = request.param
    # A leader replaces the installed quota with that of its settings, so those must be the recorded node's.
    settings = {"SAFE_QUOTA": "bytes=1Mi"} if level == "store_v6" else {}
    with started(level, name, tmp_path_factory.mktemp("node"), **settings) as node:
        yield node, vector(f"{level}/expected.json")["stores"][name]


@pytest.mark.slow
def test_the_oldest_store_rises_to_the_newest_level(tmp_path: Path) -> None:
    """By itself, when the node has been able to read the next one for long enough."""
    with started("store_v1", "with-snapshot", tmp_path, SAFE_LEVEL_AFTER="0.5") as node:
        before = node.client.get("/v1/secrets").json()
        until(
            lambda: node.client.get("/v1/status").json()["level"] >= NEWEST,
            lambda: f"the store is at the newest level\n{node.log.read_text('utf-8')}",
            pause=0.1,
        )
        assert node.client.get("/v1/secrets").json() == before


def without_stages(answer: Any) -> Any:
    """Translate a response from below the level PLANS. A canary is shown with two waves, and without restart stages."""
    if isinstance(answer, list):
        return list(map(without_stages, answer))
    if not isinstance(answer, dict):
        return answer
    if "waves" in answer:
        return {key: answer[key] for key in answer.keys() - {"restarting", "restart_stage", "last"}} | {"waves": 2}
    return {key: without_stages(item) for key, item in answer.items()}


@pytest.mark.slow
def test_node_serves_stored_secrets(running: tuple[Node, Any]) -> None:
    """As the release that wrote it answered when it was last asked."""
    node, expected = running
    for path, answer in expected["served"].items():
        found = node.client.get(path)
        wanted = answer if node.stored_level >= Level.PLANS else without_stages(answer)
        assert found.status_code == 200 and same(found.json(), wanted), path


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="the user is in the request's id, and root sent the first")
def test_node_recognizes_a_retried_stored_request(running: tuple[Node, Any]) -> None:
    """Its id is made from key, user, path and body, on every version alike."""
    node, expected = running
    before = node.client.get("/v1/secrets").json()
    for sent in expected["requests"]:
        headers = {"Idempotency-Key": sent["key"], "Content-Type": "application/json"}
        found = node.write(sent["method"], sent["path"], content=sent["body"].encode(), headers=headers)
        assert found.status_code == sent["status"] and same(found.json(), sent["answer"]), sent["key"]
    assert node.client.get("/v1/secrets").json() == before


def assert_accepts_a_write(node: Node) -> None:
    path = "/v1/secrets/upgrade/new"
    assert node.write("PUT", path, json={"fields": {"value": base64.b64encode(b"new").decode()}}).status_code == 200
    assert node.client.get(path).json()["version"] == 1


@pytest.mark.slow
def test_stored_store_rises_only_as_far_as_needed_and_accepts_a_write(running: tuple[Node, Any]) -> None:
    node, _ = running
    assert_accepts_a_write(node)
    assert node.client.get("/v1/status").json()["level"] == max(node.stored_level, LOWEST_WRITABLE)


@pytest.mark.slow
@pytest.mark.parametrize("level", RELEASES)
def test_backup_is_restored_to_a_new_store_which_accepts_a_write(level: int, tmp_path: Path) -> None:
    secrets = vector(f"store_v{level}/expected.json")["stores"]["with-snapshot"]["secrets"]
    live = {secret["name"] for secret in secrets if not secret["deleted"]}
    backup = (VECTORS / f"store_v{level}/backup").read_bytes()
    with started(f"store_v{level}", "with-snapshot", tmp_path, empty=True) as node:
        headers = {"Content-Type": "application/vnd.raftsafe.backup"}
        restored = node.write("POST", "/v1/backup/restore", content=backup, headers=headers)
        assert restored.status_code == 200, restored.text
        assert set(restored.json()["restored_names"]) == live | {RECOVERY_KEY}
        assert_accepts_a_write(node)


def test_limits_match_those_of_the_stored_rejections() -> None:
    assert same(dataclasses.asdict(Limits()), vector("answers_v1.json")["limits"])


def test_every_level_that_changes_commands_has_stories() -> None:
    assert {level for level in RELEASES if not (VECTORS / f"answers_v{level}.json").exists()} == {
        Level.NAMES,
        Level.KMS,
    }


def short_header(packed: bytes) -> bytes:
    """A plain put has the long msgpack map header only while its level is the newest. Every release reads both."""
    return msgpack.packb(msgpack.unpackb(packed))


@pytest.mark.parametrize(
    ("level", "story"),
    [
        (level, story)
        for level in RELEASES
        if (VECTORS / f"answers_v{level}.json").exists()  # the generator imports this module before it does
        for story in vector(f"answers_v{level}.json")["stories"]
    ],
)
def test_commands_are_read_and_answered_to_the_byte(level: int, story: str) -> None:
    """Each story is a store of its own, with small limits where one is to be met."""
    told = vector(f"answers_v{level}.json")["stories"][story]
    store = Store(Limits(**told["limits"]))
    for index, (command, answer, says) in enumerate(told["steps"], start=1):
        packed = bytes.fromhex(command)
        assert short_header(encode(decode(packed), level)) == short_header(packed), says
        assert store.apply(index, packed).hex() == answer, says
    assert digest(store) == told["sha256"]
