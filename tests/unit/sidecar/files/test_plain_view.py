"""The folder of plain files follows the main folder through changes, failures, crashes and a full volume."""

import errno
import itertools
import json

import pytest

from raftsafe.sidecar.files import tree
from raftsafe.sidecar.files.generations import Generations, RenderedFile
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.files.plain_view import PlainView
from raftsafe.sidecar.files.tree import WriteError
from raftsafe.sidecar.wire.messages import Secret

from ....fakes.failing_os import Faulty, Full, calls


def started(root):
    files = Generations(str(root), view=PlainView(str(root), ["db", "db.json"], None))
    files.recover()
    return files


def change(version):
    data = b"v%d" % version
    secrets = [Secret("shop/db", version, version, {"user": data}), Secret("shop/api", 1, 1, {"value": b"own"})]
    rendered = {path: RenderedFile(1, b"rendered " + data) for path in ("db", "db.json", "api")}
    return FilesUpdate({each.name: each for each in secrets}, version, True, {}), "shop", rendered


def read(folder):
    tops = [each for each in folder.iterdir() if not each.name.startswith("..")]
    paths = [path for top in tops for path in (top.iterdir() if top.is_dir() else [top])]
    return {str(path.relative_to(folder)): path.read_bytes() for path in paths if path.exists()}


def plain(version):
    return {"db/user": b"v%d" % version, "db.json": b"rendered v%d" % version, "api": b"rendered v%d" % version}


def holds(root, data):
    return any(data in path.read_bytes() for path in root.rglob("*") if path.is_file() and not path.is_symlink())


def test_view_replaces_only_optional_files_and_keeps_nothing_old(memory):
    files = started(memory)
    for version in (1, 2):
        files.apply(*change(version))
        assert read(memory)["db"] == b"rendered v%d" % version
        assert read(memory / "..plain") == plain(version)
    assert (memory / "db.json").samefile(memory / "..plain/db.json")
    files.sweep()
    assert not holds(memory, b"v1")


def test_status_file_is_in_both_directories(memory):
    started(memory)
    for index in (1, 2):
        tree.write_status(str(memory), {"index": index})
        assert json.loads((memory / "..plain/..status.json").read_text()) == {"index": index}


def test_both_directories_agree_after_a_crash_at_any_step(memory):
    for steps in itertools.count():
        (root := memory / str(steps)).mkdir()
        files = started(root)
        files.apply(*change(1))
        done = len(list(itertools.islice(files.steps(*change(2)), steps)))
        version = started(root).manifest.secrets["shop/db"].version
        assert read(root / "..plain") == plain(version)
        assert not holds(root, b"v%d" % (3 - version))
        if done < steps:
            break
    assert version == 2


def test_failed_change_is_in_neither_directory(memory, monkeypatch):
    for at in itertools.count(1):
        (root := memory / str(at)).mkdir()
        files = started(root)
        files.apply(*change(1))
        with monkeypatch.context() as patch:
            calls(patch, Faulty(at, errno.EIO))
            try:
                files.apply(*change(2))
                break
            except WriteError:
                assert read(root / "..plain") == plain(1) and not holds(root, b"v2")
    assert at > 10


@pytest.mark.parametrize("full", [False, True])
def test_revoked_secret_is_removed_from_both_directories(memory, monkeypatch, full):
    files = started(memory)
    files.apply(*change(1))
    if full:
        calls(monkeypatch, Full(-100))
    files.remove(FilesUpdate({"shop/db": None}, 2, True, {}, partial=True), "shop", {})
    files.sweep()
    assert "db/user" not in read(memory / "..plain") and not holds(memory, b"v1")
