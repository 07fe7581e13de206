import os
from pathlib import Path

from ...fakes.folders import contents, fields


def test_a_file_that_is_replaced_between_listing_and_reading_is_found_under_its_new_name(tmp_path, monkeypatch):
    old, read = tmp_path / "snapshot-1", Path.read_bytes
    old.write_bytes(b"state")

    def late(path):
        if path == old:
            old.rename(tmp_path / "snapshot-2")
        return read(path)

    monkeypatch.setattr(Path, "read_bytes", late)
    assert contents(tmp_path) == {"snapshot-2": b"state"}


def test_a_secret_whose_link_is_removed_while_it_is_followed_is_missing(tmp_path, monkeypatch):
    link = tmp_path / "db"
    readlink = os.readlink
    (tmp_path / "version").mkdir()
    (tmp_path / "version" / "key").write_bytes(b"one")
    link.symlink_to("version")
    assert fields(link) == {"key": b"one"}

    def late(path):
        link.unlink(missing_ok=True)
        return readlink(path)

    monkeypatch.setattr(os, "readlink", late)
    assert fields(link) == {}
