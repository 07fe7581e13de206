from pathlib import Path

import pytest

from raftsafe.dev.tokens import TokenFiles, write

from ...fakes.manual_clock import ManualClock


def test_a_token_is_renewed_before_it_expires_and_not_sooner(tmp_path: Path) -> None:
    time, made = ManualClock(), []

    def make(lifetime: float) -> str:
        made.append(lifetime)
        return f"token {len(made)}"

    files, path = TokenFiles(time), tmp_path / "token"
    files.add(path, 600, make)
    assert path.read_text() == "token 1"
    time.seconds += 479
    assert files.tick() == []
    time.seconds += 1
    assert files.tick() == [path]
    assert path.read_text() == "token 2"
    assert files.tick() == []
    assert made == [600, 600]


def test_after_a_long_sleep_one_token_is_made(tmp_path: Path) -> None:
    time = ManualClock()
    files, path = TokenFiles(time), tmp_path / "token"
    files.add(path, 600, lambda _: str(time.seconds))
    time.seconds += 100_000
    assert files.tick() == [path]
    assert path.read_text() == "101000.0"
    assert files.tick() == []


def test_removed_file_is_not_renewed(tmp_path: Path) -> None:
    time = ManualClock()
    files, path = TokenFiles(time), tmp_path / "token"
    files.add(path, 10, lambda _: "x")
    files.remove(path)
    files.remove(path)
    path.unlink()
    time.seconds += 100
    assert files.tick() == []
    assert not path.exists()


def test_reader_sees_the_old_or_the_new_token(tmp_path: Path) -> None:
    path = tmp_path / "token"
    write(path, "a" * 2000)
    with path.open() as open_before:
        write(path, "b")
        assert open_before.read() == "a" * 2000
    assert path.read_text() == "b"
    assert path.stat().st_mode & 0o777 == 0o600
    assert sorted(entry.name for entry in tmp_path.iterdir()) == ["token"]


def test_a_folder_that_is_gone_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(OSError, match="No such file"):
        write(tmp_path / "gone" / "token", "x")
