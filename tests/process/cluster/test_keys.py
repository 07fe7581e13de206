"""Rotates every key of a store during writes and reads, while nodes are killed."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.node.crypto import identity
from raftsafe.node.crypto.envelope import FileKeys
from raftsafe.node.crypto.rootkey import RootKey, wrapped_by
from raftsafe.node.raft import snapshot
from raftsafe.node.raft.files import Folder
from raftsafe.node.raft.wal import Wal
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.store import Store

from ...fakes.folders import contents
from .patience import poll
from .writer import Writer

pytestmark = pytest.mark.slow

KINDS = ("root", "data", "sealing", "peer-ca", "server-ca")


@pytest.fixture(scope="module")
def cluster() -> Iterator[DevCluster]:
    settings = {"SAFE_LEVEL_AFTER": "1", "SAFE_RETIRE_AFTER": "3"}
    with DevCluster(Options(port=0, private=True, restart=False, settings=settings)) as made:
        yield made


def rings(cluster: DevCluster) -> dict[str, Any]:
    return {ring["kind"]: ring for ring in json.loads(cluster.safe("keys", "status", "--json").out)["keys"]}


def test_it_waits_for_all_nodes_to_know_how(cluster: DevCluster) -> None:
    assert poll(lambda: f"\nlevel {NEWEST} of the storage format" in cluster.safe("status").out)
    text = cluster.safe("keys", "status").out
    assert [line.split()[0] for line in text.splitlines()[1:]] == list(KINDS)
    assert (cluster.folders.identity / "root.key").read_bytes().hex() not in text


def test_all_keys_are_turned_while_a_node_dies(cluster: DevCluster, request: pytest.FixtureRequest) -> None:
    web, before, writer = cluster.workloads["web"], rings(cluster), Writer(cluster, "demo/busy", timeout=30.0)
    request.addfinalizer(writer.stop)
    assert cluster.safe("put", "demo/kept", "--for", "demo/web", stdin=b"kept").code == 0
    for kind in KINDS:
        begun = cluster.safe("keys", "rotate", kind, "--no-wait")
        assert begun.code == 0, begun.err
    leader = cluster.leader()
    cluster.kill(leader)
    assert poll(lambda: cluster.leader() != leader)
    cluster.restart(leader)
    assert poll(lambda: all(ring["id"] != before[kind]["id"] for kind, ring in rings(cluster).items()))
    for kind in KINDS:
        if kind == "sealing":
            assert "old sealing keys are kept" in cluster.safe("keys", "retire", kind).err
        else:
            assert poll(lambda kind=kind: cluster.safe("keys", "retire", kind).code == 0)
    writer.stop()
    assert writer.errors == []
    cluster.kill_all()
    cluster.restart(*cluster.names)
    cluster.wait_ready(cluster.names)
    assert {kind for kind, ring in rings(cluster).items() if ring["older"]} == {"sealing"}
    assert cluster.safe("get", "demo/busy", "--reveal").out == writer.acknowledged["demo/busy"].decode()
    # A sidecar that was there all the time goes on.
    assert Path(web.mount, "kept").read_bytes() == b"kept"
    assert cluster.safe("put", "demo/kept", stdin=b"new").code == 0
    assert poll(lambda: Path(web.mount, "kept").read_bytes() == b"new")


def test_nothing_on_the_disks_needs_the_first_root_key(cluster: DevCluster) -> None:
    used = rings(cluster)["root"]["id"]
    for name in cluster.names:
        files = contents(cluster.folders.node_data(name))
        assert {wrapped_by(data[10:]) for file, data in files.items() if file.endswith((".seg", ".rss"))} == {used}


def test_a_node_without_its_root_key_names_it_and_touches_nothing(cluster: DevCluster) -> None:
    name, used = cluster.names[-1], rings(cluster)["root"]["id"]
    data, log = cluster.folders.node_data(name), cluster.folders.logs / f"{name}.log"
    cluster.kill(name)
    identity = cluster.folders.identity
    kept = contents(identity)
    before = contents(data)
    (identity / "keys.json").unlink()
    (identity / "root.key").write_bytes(b"x" * 32)
    cluster.restart(name)
    assert poll(lambda: f"the data was encrypted with root key {used}, but the mounted key is " in log.read_text())
    assert contents(data) == before
    for file, content in kept.items():
        (identity / file).write_bytes(content)
    assert poll(lambda: not cluster.node(name).alive)
    cluster.restart(name)
    cluster.wait_ready(cluster.names)
    assert not re.search(kept["root.key"].hex(), log.read_text())


def file_keys(cluster: DevCluster) -> FileKeys:
    return FileKeys(RootKey(*identity.load(cluster.folders.identity).private("root")), programs.CLUSTER)


def on_the_volume(cluster: DevCluster, name: str, copy: Path) -> bytes:
    """All log entries and snapshots of a node, opened with today's root key."""
    copy.mkdir()
    for file, data in contents(cluster.folders.node_data(name)).items():
        (copy / file).write_bytes(data)
    keys = file_keys(cluster)
    wal = Wal(Folder(copy), keys)
    found = [data for data, _, _ in wal.load("reader").entries]
    wal.close()
    for path in copy.glob("*.rss"):
        found += snapshot.read(path, keys, SimpleNamespace(load=list))[1]
    return b"".join(found)


def test_a_node_that_is_away_holds_a_retirement_up_until_it_has_erased_the_key(
    cluster: DevCluster, tmp_path: Path
) -> None:
    client, away, old = cluster.client(), cluster.names[-1], int(rings(cluster)["data"]["id"])
    client.change("POST", "/v1/keys", body={"key": "data", "action": "rotate"})
    cluster.wait_applied()
    for node in (cluster.client(30.0, [name]) for name in cluster.names):  # each decides by itself
        assert poll(lambda node=node: node.read("/v1/keys").data["keys"][1]["waits_for"] == [])
    cluster.kill(away)
    held = on_the_volume(cluster, away, tmp_path / "before")
    state = snapshot.read(max((tmp_path / "before").glob("*.rss")), file_keys(cluster), Store())[1]
    key = state.keys[old]
    assert len(key) > 16 and key in held

    def names_it() -> bool:
        """The short timeout may end before any node has answered, as during an election."""
        refused = cluster.safe("keys", "retire", "data", "--timeout", "2")
        assert refused.code == 3, refused
        return f"{away} is not connected" in refused.err

    assert poll(names_it)
    assert f"{away} is not connected" in cluster.safe("keys", "status").out
    cluster.restart(away)
    assert cluster.safe("keys", "retire", "data", "--timeout", "50").code == 0
    assert [name for name in cluster.names if key in on_the_volume(cluster, name, tmp_path / name)] == []


def audit_lines(cluster: DevCluster) -> list[dict[str, Any]]:
    texts = [(cluster.folders.logs / f"{name}.log").read_text() for name in cluster.names]
    return [json.loads(line) for text in texts for line in text.splitlines() if re.match(r'\{.*"event".*\}$', line)]


def test_every_step_has_an_audit_line_with_its_key(cluster: DevCluster) -> None:
    """It rotates the keys again, because the nodes that the other tests killed may have lost their last lines."""

    def wait_for_line(event: str, **fields: Any) -> None:
        wanted = {"event": event, **fields}
        assert poll(lambda: any(wanted.items() <= line.items() for line in audit_lines(cluster))), wanted

    old_data_key = rings(cluster)["data"]["id"]
    for kind in KINDS:
        rotated = cluster.safe("keys", "rotate", kind)
        assert rotated.code == 0, rotated.err
    assert poll(lambda: cluster.safe("keys", "retire", "data").code == 0)
    used = {kind: ring["id"] for kind, ring in rings(cluster).items()}

    for kind in KINDS:
        wait_for_line("admin.keys.turn", key=kind, operation="rotate", new_key_id=used[kind])
    wait_for_line("admin.keys.turn", key="data", operation="retire", key_id=used["data"], old_key_ids=[old_data_key])
    wait_for_line("keys.in_use", key="server-ca", key_id=used["server-ca"])
    wait_for_line("keys.rewrapped", key="data", root_key_id=used["root"])
    wait_for_line("keys.resealed", key_id=used["data"], old_key_ids=[old_data_key])
    wait_for_line("keys.added", key_id=used["data"])
    wait_for_line("keys.retired", key_id=old_data_key)
    wait_for_line("cluster.level", level=NEWEST)
    wait_for_line("cluster.members", voters_before=[])
    for name in cluster.names:
        wait_for_line("volume.erased", node=name)
    first_keys = [line for line in audit_lines(cluster) if line["event"] == "keys.added" and line["key_id"] == "1"]
    assert len(first_keys) == 1, "none for a restart"
