"""The real `safe-node` creates, validates and installs the identity's files on a tmpfs."""

import os
import stat

import pytest

from raftsafe.control.identity import folder
from raftsafe.control.identity.decide import FILES
from raftsafe.control.identity.folder import FolderError
from raftsafe.node.crypto import rings


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return folder.generate("raftsafe", tmp_path_factory.mktemp("made"))


@pytest.mark.extended
def test_generated_identity_is_complete_and_leaves_no_files(files, memory):
    assert set(files) == set(FILES) and len(files["root.key"]) == 32
    (key,), broken = folder.inspect(files, memory)
    assert len(key) == 8 and broken == ""
    assert list(memory.iterdir()) == []


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"root.key": b"short"}, "5 bytes"),
        ({"peer-ca.crt": b"no certificate"}, "peer CA"),
        ({"server-ca.key": b""}, "server CA"),
        ({"root.key": b"x" * (1 << 17)}, "larger"),
    ],
)
def test_damaged_identity_is_reported(files, memory, change, words):
    keys, broken = folder.inspect(files | change, memory)
    assert keys == () and words in broken
    assert list(memory.iterdir()) == []


def test_incomplete_identity_is_reported(files, memory):
    assert folder.inspect({"root.key": files["root.key"]}, memory) == (
        (),
        "it lacks seal.key, peer-ca.key, peer-ca.crt, server-ca.key, server-ca.crt",
    )


@pytest.mark.extended
def test_keys_of_two_identities_are_distinguished(files, memory):
    other = folder.generate("raftsafe", memory)
    assert "does not match its certificate" in folder.inspect(files | {"peer-ca.key": other["peer-ca.key"]}, memory)[1]
    assert folder.inspect(other, memory) != folder.inspect(files, memory)


def test_install_replaces_the_files_of_an_earlier_start(files, memory):
    place = memory / "identity"
    place.mkdir()
    (place / "root.key").write_bytes(b"old")
    (place / "stray").write_bytes(b"old")
    folder.install(files, place)
    assert {path.name: path.read_bytes() for path in place.iterdir()} == files
    assert {stat.S_IMODE(os.stat(path).st_mode) for path in place.iterdir()} == {0o600}
    assert [path.name for path in memory.iterdir()] == ["identity"]


def test_has_data_detects_any_file_on_the_volume(tmp_path):
    assert folder.has_data(tmp_path / "none") is False
    assert folder.has_data(tmp_path) is False
    (tmp_path / "wal.1").touch()
    assert folder.has_data(tmp_path) is True
    with pytest.raises(FolderError, match="cannot be read"):
        folder.has_data(tmp_path / "wal.1")


def test_identity_directory_must_be_in_memory(memory):
    folder.require_memory(memory / "x")
    with pytest.raises(FolderError, match="not in memory"):
        folder.require_memory(folder.Path("/usr"))


@pytest.mark.extended
def test_identity_with_rotated_keys_is_valid(files, memory):
    turned = rings.read(files).with_next_key(rings.ROOT, 1).with_next_key_current(rings.ROOT, 2)
    (new, old), broken = folder.inspect(turned.files(), memory)
    assert broken == "" and (old,) == folder.inspect(files, memory)[0] and new != old
    folder.install(turned.files(), memory / "identity")
    assert {path.name: path.read_bytes() for path in (memory / "identity").iterdir()} == turned.files()
