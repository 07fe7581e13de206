"""A backup gets its name when it is complete and replaces no file; a directory keeps the newest ones."""

import os
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.cli.backup_file import ABANDONED_AFTER_SECONDS, new_file, remove_old_backups, timestamped_path
from raftsafe.client.errors import ClientError

NOW = 1_800_000_000.0


def test_second_concurrent_writer_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "monday"
    with pytest.raises(ClientError, match="already exists"), new_file(file) as second:
        second.write(b"second")
        file.write_bytes(b"first")  # by another command
    assert [(each.name, each.read_bytes()) for each in tmp_path.iterdir()] == [("monday", b"first")]


def test_new_file_works_without_hard_links(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refused(*_: object) -> None:
        raise PermissionError(1, "Operation not permitted")

    monkeypatch.setattr(os, "link", refused)
    with new_file(tmp_path / "monday") as out:
        out.write(b"whole")
    assert [(each.name, each.read_bytes()) for each in tmp_path.iterdir()] == [("monday", b"whole")]


@given(ages=st.sets(st.integers(-5, 40)), keep=st.integers(1, 20))
def test_cleanup_keeps_the_newest_and_the_new_backup_regardless_of_the_clock(
    tmp_path_factory, ages: set[int], keep: int
) -> None:
    folder = tmp_path_factory.mktemp("backups")
    there = [timestamped_path(folder, NOW - age * 86_400) for age in sorted(ages - {0})]
    new = timestamped_path(folder, NOW)
    for each in (*there, new):
        each.touch()
    removed = remove_old_backups(folder, new, keep, NOW)
    assert {each.name for each in folder.iterdir()} == {new.name, *(each.name for each in there[: keep - 1])}
    assert len(removed) == len(there) - len(there[: keep - 1])


def test_cleanup_leaves_other_files_alone(tmp_path: Path) -> None:
    new = timestamped_path(tmp_path, NOW)
    part = f".{new.name}.77.part"
    others = ["monday.backup", "raftsafe-20200101T000000Z.backup.gpg", ".monday.backup.7.part", "lost+found"]
    for name in (new.name, part, *others):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (NOW, NOW))
    remove_old_backups(tmp_path, new, 1, NOW + ABANDONED_AFTER_SECONDS)
    assert (tmp_path / part).exists(), "somebody may be writing it"
    remove_old_backups(tmp_path, new, 1, NOW + ABANDONED_AFTER_SECONDS + 1)
    assert {each.name for each in tmp_path.iterdir()} == {new.name, *others}
