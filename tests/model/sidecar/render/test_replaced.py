"""Keys come, change and go, and the sidecar restarts. Containers find the current values, and never a removed key."""

import errno
import os
import random
from types import SimpleNamespace

import pytest

from raftsafe.sidecar.file_writer import FileWriter
from raftsafe.sidecar.files import tree
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.settings import replacement
from raftsafe.sidecar.settings.environment import load
from raftsafe.sidecar.settings.replacement import Item, Replacement, VariableSource, Volume, VolumeSource
from raftsafe.sidecar.wire.messages import Secret

DB, OTHER, KEYS = "shop/db", "shop/other", ("a", "b", "c")
VOLUMES = {
    "whole": Volume((VolumeSource(DB, 0o644),)),
    "sub-path": Volume((VolumeSource(DB, 0o644),), pinned=True, required_paths=("a",)),
    "items": Volume((VolumeSource(DB, 0o644, items=tuple(Item(key, key, 0o644) for key in KEYS)),)),
}
VARIABLES = (VariableSource(0, "A", DB, "a"), VariableSource(1, "B", OTHER, "b"))


class Pod:
    def __init__(self, root, **settings):
        plan = Replacement(f"{root}/files", (), VOLUMES, {"web": VARIABLES, "worker": VARIABLES})
        connection = {"SAFE_NODES": "localhost:1", "SAFE_CA_FILE": "/ca", "SAFE_TOKEN_FILE": "/token"}
        files = {"SAFE_TARGET": f"{root}/all", "SAFE_REPLACE": replacement.unparse(plan)}
        self.root, self.settings, self.index, self.secrets = root, load(connection | files | settings), 0, {}
        (root / "all").mkdir()
        self.restart()
        self.write({name: {key: f"<{name} {key} 0>".encode() for key in KEYS} for name in (DB, OTHER)})

    def restart(self):
        self.writer = FileWriter(SimpleNamespace(on_written=lambda *_: None), self.settings, lambda: 0.5)
        self.writer.recover()

    def write(self, secrets):
        self.index += 1
        self.secrets |= secrets
        changes = {name: Secret(name, self.index, self.index, fields) for name, fields in secrets.items()}
        self.writer.write(FilesUpdate(changes, self.index, True, {}), "shop")
        self.writer.files.sweep()

    def read(self, path):
        return (self.root / path).read_bytes() if (self.root / path).exists() else None

    def everything(self):
        return b" ".join(path.read_bytes() for path in self.root.rglob("*") if path.is_file())


@pytest.mark.parametrize("seed", range(5))
async def test_volumes_and_variables_have_only_current_values(tmp_path, seed):
    chance, pod = random.Random(seed), Pod(tmp_path, SAFE_ENV="db:a, other:b")
    for step in range(1, 15):
        if chance.random() < 0.3:
            pod.restart()
        name, keys = chance.choice([DB, OTHER]), chance.sample(KEYS, chance.randint(1, 3))
        retired = pod.secrets[name].values()
        pod.write({name: {key: f"<{name} {key} {step}>".encode() for key in keys}})
        everything = pod.everything()
        assert not [value for value in retired if value in everything]
        for volume in VOLUMES:
            assert [pod.read(f"volumes/{volume}/{key}") for key in KEYS] == [pod.secrets[DB].get(key) for key in KEYS]
        a, b = pod.secrets[DB].get("a"), pod.secrets[OTHER].get("b")
        assert pod.read("variables/web/values") == (a and b and b"0 A=%s\0001 B=%s\0" % (a, b))
        generation = (tmp_path / "all" / "..data").readlink()
        pod.write({})
        assert (tmp_path / "all" / "..data").readlink() == generation, "a retry would notify the application"


async def test_a_file_that_cannot_be_rendered_does_not_keep_a_removed_key(tmp_path):
    pod = Pod(tmp_path, SAFE_RENDER="all.json=json:db")
    pod.write({DB: pod.secrets[DB] | {"b": b"\xff"}})
    assert b"<shop/db c 0>" in pod.read("files/all.json")
    pod.write({DB: {"a": b"", "b": b"\xff"}})
    assert b"<shop/db c 0>" not in pod.everything()


@pytest.mark.parametrize("has_space_for_a_copy", [True, False])
async def test_an_unchanged_key_gets_a_new_time_when_its_volume_changes(tmp_path, monkeypatch, has_space_for_a_copy):
    def write(path, *arguments, original=tree.write):
        if not has_space_for_a_copy and "/whole/" in path and path.endswith("/a"):
            raise OSError(errno.ENOSPC, "No space left on device")
        original(path, *arguments)

    pod, unchanged = Pod(tmp_path), tmp_path / "volumes" / "whole" / "a"
    monkeypatch.setattr(tree, "write", write)
    os.utime(unchanged, (1, 1))
    pod.write({OTHER: {"b": b"new"}})
    assert unchanged.stat().st_mtime == 1
    pod.write({DB: pod.secrets[DB] | {"b": b"new"}})
    assert unchanged.stat().st_mtime > 1 and pod.read("volumes/whole/b") == b"new"
    assert len(list(tmp_path.glob("volumes/*/..g*"))) == len(VOLUMES)


async def test_file_mode_applies_to_the_variables_of_the_listed_containers(tmp_path):
    Pod(tmp_path, SAFE_FILE_MODE="0400", SAFE_REPLACE_RESTRICTED="web")
    modes = [(tmp_path / "variables" / name / "values").stat().st_mode & 0o777 for name in ("web", "worker")]
    assert modes == [0o400, 0o444]
