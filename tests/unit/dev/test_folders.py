import os
import traceback
from pathlib import Path

import pytest

from raftsafe.client import connection, discovery
from raftsafe.dev import folders
from raftsafe.dev.errors import DevError


def test_temporary_directories_are_removed(tmp_path: Path) -> None:
    opened = folders.open_(tmp_path, private=False, keep=None, nodes=3)
    assert opened.path == tmp_path / f"raftsafe-dev-{os.getuid()}"
    assert opened.path.stat().st_mode & 0o777 == 0o700
    assert opened.data.stat().st_mode & 0o777 == 0o700
    assert not opened.data.is_relative_to(opened.path)
    (opened.node_data("safe-0") / "wal").write_text("x")
    opened.mount("web")
    assert opened.leftovers()
    opened.close()
    assert opened.leftovers() == []
    assert list(tmp_path.iterdir()) == []


def test_safe_finds_the_cluster_without_options(tmp_path: Path) -> None:
    opened = folders.open_(tmp_path, private=False, keep=None, nodes=3)
    try:
        opened.identity.mkdir()
        opened.ca_file.write_text("certificate")
        opened.admin_token.write_text("token")
        (opened.contexts / "viewer").write_text("another")
        opened.write_client_file(("https://127.0.0.1:17402",))
        found = discovery.find({}, os.getuid(), tmp_path)
        assert found.servers == ("https://127.0.0.1:17402",)
        assert found.ca_file == opened.ca_file
        assert found.token() == "token"
        for context, token in (("safe-dev-viewer", "another"), ("safe-dev-admin", "token")):
            asked = connection.ClusterOptions(context=context, explicit=True)
            assert discovery.find({}, os.getuid(), tmp_path, asked).token() == token
    finally:
        opened.close()


def test_private_clusters_can_run_together(tmp_path: Path) -> None:
    opened = [folders.open_(tmp_path, private=private, keep=None, nodes=3) for private in (False, True, True)]
    assert len({one.path for one in opened}) == 3
    with pytest.raises(DevError, match="already has"):
        folders.open_(tmp_path, private=False, keep=None, nodes=3)
    for one in opened:
        one.close()
    assert list(tmp_path.iterdir()) == []


def test_a_kept_folder_is_kept_with_its_identity(tmp_path: Path) -> None:
    memory, kept = tmp_path / "memory", tmp_path / "kept"
    memory.mkdir()
    opened = folders.open_(memory, private=False, keep=kept, nodes=3)
    (opened.node_data("safe-0") / "wal").write_text("x")
    assert opened.identity == kept / "identity"
    opened.close()
    assert opened.leftovers() == []
    assert (kept / "safe-0" / "wal").read_text() == "x"
    again = folders.open_(memory, private=False, keep=kept, nodes=3)
    again.close()
    with pytest.raises(DevError, match="contains a cluster of 3 nodes: start it with --nodes 3"):
        folders.open_(memory, private=False, keep=kept, nodes=5)
    assert list(memory.iterdir()) == []


def test_a_kept_folder_serves_one_at_a_time(tmp_path: Path) -> None:
    kept = tmp_path / "kept"
    memory = [tmp_path / "m1", tmp_path / "m2"]
    for path in memory:
        path.mkdir()
    opened = folders.open_(memory[0], private=False, keep=kept, nodes=3)
    with pytest.raises(DevError, match="in use by another"):
        folders.open_(memory[1], private=False, keep=kept, nodes=3)
    opened.close()
    folders.open_(memory[1], private=False, keep=kept, nodes=3).close()


@pytest.mark.parametrize("text", ["{}", "[", "[1]"])
def test_a_kept_folder_that_is_not_ours_is_not_touched(tmp_path: Path, text: str) -> None:
    kept, memory = tmp_path / "kept", tmp_path / "memory"
    kept.mkdir()
    memory.mkdir()
    (kept / "thesis").write_text("x")
    with pytest.raises(DevError, match="not empty, and was not created by"):
        folders.open_(memory, private=False, keep=kept, nodes=3)
    assert [path.name for path in kept.iterdir()] == ["thesis"]
    (kept / "dev.json").write_text(text)
    with pytest.raises(DevError, match=r'is damaged; it should contain for example \{"nodes": 3\}$'):
        folders.open_(memory, private=False, keep=kept, nodes=3)
    (tmp_path / "file").write_text("x")
    with pytest.raises(DevError, match="cannot be used"):
        folders.open_(memory, private=False, keep=tmp_path / "file", nodes=3)
    assert list(memory.iterdir()) == []


def test_an_identity_that_cannot_be_made_shows_why(tmp_path: Path) -> None:
    opened = folders.open_(tmp_path, private=False, keep=None, nodes=3)
    try:
        opened.identity.write_text("in the way")
        with pytest.raises(DevError, match="init-identity` exited with code") as caught:
            opened.make_identity()
        assert caught.value.details[-1] in "".join(traceback.format_exception(caught.value))
    finally:
        opened.close()


def test_an_identity_is_made_once(tmp_path: Path) -> None:
    opened = folders.open_(tmp_path, private=False, keep=None, nodes=3)
    try:
        opened.make_identity()
        first = (opened.identity / "root.key").read_bytes()
        assert opened.ca_file.exists()
        opened.make_identity()
        assert (opened.identity / "root.key").read_bytes() == first
    finally:
        opened.close()
