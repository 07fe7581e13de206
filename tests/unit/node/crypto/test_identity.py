"""Only one of many callers creates the identity, and an incomplete one is never reported as ready."""

import concurrent.futures
import errno
import fcntl
import json
import subprocess
import sys
from pathlib import Path

import pytest

from raftsafe.model.errors import Fatal
from raftsafe.node.crypto.identity import create_identity, describe, load, store
from raftsafe.node.crypto.rootkey import RootKey


def test_describe_returns_ids_and_fingerprints_without_keys(tmp_path):
    create_identity(tmp_path / "a", "raftsafe")
    create_identity(tmp_path / "b", "raftsafe")
    one, other = describe(tmp_path / "a"), describe(tmp_path / "b")
    assert set(one) == {"root_key", "peer_ca", "server_ca"}
    assert not set(one.values()) & set(other.values())
    assert one["root_key"] == RootKey.load(tmp_path / "a").id
    assert {len(value) for value in one.values()} == {8, 64}


@pytest.mark.parametrize(
    "name", ["root.key", "seal.key", "peer-ca.key", "peer-ca.crt", "server-ca.key", "server-ca.crt"]
)
def test_describe_fails_for_an_incomplete_identity(tmp_path, name):
    create_identity(tmp_path / "a", "raftsafe")
    (tmp_path / "a" / name).unlink()
    with pytest.raises(Fatal):
        describe(tmp_path / "a")


def test_show_identity_command_prints_the_description_or_fails(tmp_path):
    create_identity(tmp_path / "a", "raftsafe")
    command = [sys.executable, "-m", "raftsafe.node", "show-identity"]
    shown = subprocess.run([*command, str(tmp_path / "a")], capture_output=True, text=True, check=True)
    assert json.loads(shown.stdout) == describe(tmp_path / "a") and shown.stderr == ""
    lost = subprocess.run([*command, str(tmp_path / "none")], capture_output=True, text=True, check=False)
    assert lost.returncode == 70 and lost.stdout == "" and lost.stderr.startswith("safe-node: the root key")


def test_existing_identity_is_not_recreated(identity: Path) -> None:
    before = {p.name: p.read_bytes() for p in identity.iterdir()}
    assert create_identity(identity, "c1") is False
    assert {p.name: p.read_bytes() for p in identity.iterdir()} == before
    assert all(p.stat().st_mode & 0o077 == 0 for p in [identity, *identity.iterdir()])


def test_exactly_one_concurrent_caller_creates_the_identity(tmp_path: Path) -> None:
    folder = tmp_path / "identity"
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        made = list(pool.map(lambda _: create_identity(folder, "c1"), range(8)))
    assert made.count(True) == 1
    assert sorted(p.name for p in tmp_path.iterdir()) == ["identity"]
    assert len(list(folder.iterdir())) == 6


def test_concurrent_processes_create_one_identity_and_all_use_it(tmp_path: Path) -> None:
    folder = tmp_path / "deep" / "identity"
    code = (
        "import sys; from pathlib import Path; from raftsafe.node.crypto.identity import create_identity; from raftsafe.node.crypto.rootkey import RootKey\n"
        "made = create_identity(Path(sys.argv[1]), 'c1'); print(made, RootKey.load(Path(sys.argv[1])).id)"
    )
    started = [
        subprocess.Popen([sys.executable, "-c", code, str(folder)], stdout=subprocess.PIPE, text=True) for _ in range(4)
    ]
    answers = [process.communicate()[0].split() for process in started]
    assert sorted(made for made, _ in answers) == ["False", "False", "False", "True"]
    assert {key for _, key in answers} == {RootKey.load(folder).id}
    assert [path.name for path in folder.parent.iterdir()] == ["identity"]


def test_incomplete_identity_is_kept_and_never_completed(tmp_path: Path) -> None:
    folder = tmp_path / "identity"
    folder.mkdir()
    (folder / "peer-ca.crt").write_text("all that is left")
    assert create_identity(folder, "c1") is False
    assert [path.name for path in folder.iterdir()] == ["peer-ca.crt"]
    with pytest.raises(Fatal, match="cannot be read"):
        RootKey.load(folder)


def test_empty_directory_is_used_and_a_file_is_not_replaced(tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    assert create_identity(tmp_path / "empty", "c1") is True
    (tmp_path / "file").write_text("x")
    with pytest.raises(Fatal, match="cannot write the identity directory") as caught:
        create_identity(tmp_path / "file", "c1")
    assert "a new directory" in caught.value.hint
    assert (tmp_path / "file").read_text() == "x"


def test_failed_creation_leaves_no_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(handle: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("os.fsync", full)
    with pytest.raises(Fatal, match="No space left"):
        create_identity(tmp_path / "identity", "c1")
    assert list(tmp_path.iterdir()) == []


def test_creation_accepts_a_relative_path_and_a_long_cluster_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert create_identity(Path("identity/"), "c" * 200) is True
    assert create_identity(Path("identity"), "c" * 200) is False
    RootKey.load(tmp_path / "identity")


def test_next_change_removes_a_temporary_file_left_by_a_crash(tmp_path: Path) -> None:
    """It may hold a key that is retired. One that another node is writing stays."""
    folder = tmp_path / "identity"
    create_identity(folder, "test")
    left, busy = folder / ".keys.json.7.0a0b0c0d", folder / ".root.key.8.0a0b0c0d"
    left.write_bytes(b"old keys")
    busy.write_bytes(b"new key")
    with busy.open("rb") as writing:
        fcntl.flock(writing, fcntl.LOCK_EX)
        store(folder, load(folder).with_next_key("root", 1))
    assert [path.name for path in folder.glob(".*")] == [busy.name]
