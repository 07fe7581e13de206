"""Input files are read byte for byte, and errors never quote their content."""

import io
import os
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

from raftsafe.cli.input import files
from raftsafe.cli.input.files import MAX_VALUES_BYTES
from raftsafe.client.errors import REFUSED, USAGE, ClientError
from raftsafe.terminal import reader


def gather(fields, from_files, file, stdin, ask):
    reader.reset()
    with mock.patch("sys.stdin", stdin and SimpleNamespace(buffer=stdin)):
        return files.gather(fields, from_files, file, ask)


class Untouchable(io.BytesIO):
    def read(self, *_):
        raise AssertionError("standard input was read")


def ask_never(field: str) -> str:
    raise AssertionError("asked")


@pytest.mark.parametrize("data", [b"", b"x", b"x\n", b"\r\n\0\xff", os.urandom(MAX_VALUES_BYTES)])
def test_standard_input_is_taken_byte_for_byte(data: bytes):
    assert gather((), (), None, io.BytesIO(data), None) == {"value": data}


@pytest.mark.parametrize("data", [b"", b"x\n", os.urandom(MAX_VALUES_BYTES)])
def test_files_are_taken_byte_for_byte(tmp_path: Path, data: bytes):
    path = tmp_path / "f"
    path.write_bytes(data)
    assert gather((), (), path, Untouchable(), None) == {"value": data}
    assert gather(("pem",), (), path, Untouchable(), None) == {"pem": data}
    assert gather((), (("pem", path),), None, Untouchable(), None) == {"pem": data}


def test_each_field_is_prompted_for():
    answers = {"user": "u", "password": "pä"}
    out = gather(("user", "password"), (), None, Untouchable(), answers.__getitem__)
    assert out == {"user": b"u", "password": "pä".encode()}


def test_from_file_alone_does_not_prompt_or_read_standard_input(tmp_path: Path):
    (tmp_path / "f").write_bytes(b"1")
    assert gather((), (("a", tmp_path / "f"),), None, Untouchable(), ask_never) == {"a": b"1"}


def test_field_and_from_file_can_be_combined(tmp_path: Path):
    (tmp_path / "f").write_bytes(b"1")
    assert gather(("b",), (("a", tmp_path / "f"),), None, io.BytesIO(b"2"), None) == {"a": b"1", "b": b"2"}


def test_conflicting_sources_are_usage_errors(tmp_path: Path):
    path = tmp_path / "f"
    path.write_bytes(b"1")
    for fields, from_files, file in (
        (("a", "b"), (), None),
        (("a", "b"), (), path),
        (("a", "a"), (), None),
        (("a",), (("a", path),), None),
        (("..b",), (), None),
        (("",), (), None),
        (tuple(f"f{i}" for i in range(65)), (), None),
    ):
        with pytest.raises(ClientError) as caught:
            gather(fields, from_files, file, io.BytesIO(b"x"), None)
        assert caught.value.exit_code == USAGE


def test_too_large_is_refused_before_anything_is_sent(tmp_path: Path):
    half = tmp_path / "half"
    half.write_bytes(b"x" * (MAX_VALUES_BYTES // 2 + 1))
    for arguments in (
        ((), (), None, io.BytesIO(b"x" * (MAX_VALUES_BYTES + 1))),
        ((), (("a", half), ("b", half)), None, Untouchable()),
    ):
        with pytest.raises(ClientError) as caught:
            gather(*arguments, None)
        assert (caught.value.code, caught.value.exit_code) == ("too_large", REFUSED)


def test_unusable_standard_input_is_a_usage_error():
    class Broken(io.BytesIO):
        def read(self, *_):
            raise IsADirectoryError(21, "Is a directory")

    for stdin in (None, Broken()):
        with pytest.raises(ClientError, match="cannot be read") as caught:
            gather((), (), None, stdin, None)
        assert caught.value.exit_code == USAGE and "--file" in caught.value.hint


@pytest.mark.parametrize("path", ["hunter2-in-the-wrong-place", "hunter2\0", "/"])
def test_an_unreadable_file_is_not_quoted(path: str):
    with pytest.raises(ClientError) as caught:
        gather((), (("password", Path(path)),), None, Untouchable(), None)
    assert caught.value.exit_code == USAGE
    assert "password" in caught.value.message
    assert "hunter2" not in caught.value.message + caught.value.hint


def test_directory_gives_one_field_per_file(tmp_path):
    (tmp_path / "tls.crt").write_bytes(b"\0\xff\n")
    (tmp_path / "empty").write_bytes(b"")
    (tmp_path / ".hidden").write_bytes(b"no")
    (tmp_path / "..data").mkdir()
    (tmp_path / "link").symlink_to("tls.crt")
    (tmp_path / "desktop.ini").write_bytes(b"no")
    (tmp_path / "Thumbs.db").write_bytes(b"no")
    found, (note,) = files.from_folder(tmp_path)
    assert found == [("empty", b""), ("link", b"\0\xff\n"), ("tls.crt", b"\0\xff\n")] and "directory: 3," in note
    (tmp_path / "empty").write_bytes(b"x" * (MAX_VALUES_BYTES + 1))
    with pytest.raises(ClientError, match="field empty is larger than"):
        files.from_folder(tmp_path)


@pytest.mark.parametrize(
    "make",
    [
        lambda folder: None,
        Path.rmdir,
        lambda folder: (folder / "hunter2").mkdir(),
        lambda folder: os.mkfifo(folder / "hunter2"),
        lambda folder: (folder / "hunter2 with a space").touch(),
        lambda folder: [(folder / f"f{number}").touch() for number in range(65)],
    ],
)
def test_invalid_directories_are_refused(tmp_path, make):
    (folder := tmp_path / "hunter2").mkdir()
    make(folder)
    with pytest.raises(ClientError) as caught:
        files.from_folder(folder)
    assert caught.value.exit_code == USAGE and "hunter2" not in caught.value.message + caught.value.hint
