"""The bounded reader: all of an input or a refusal, and each pipe once."""

from __future__ import annotations

import contextlib
import io
import os
import threading
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from statefulset import reader


@pytest.fixture(autouse=True)
def fresh():
    reader.reset()
    yield
    reader.reset()


@contextlib.contextmanager
def pipe_with(data: bytes):
    source, sink = os.pipe()
    os.write(sink, data)
    os.close(sink)
    yield f"/dev/fd/{source}"
    os.close(source)


@settings(derandomize=True)
@given(st.binary(max_size=20), st.integers(0, 20), st.integers(1, 8))
def test_an_input_is_whole_or_refused(data, limit, size):
    try:
        assert b"".join(reader.pieces(io.BytesIO(data), limit, "it", size)) == data and len(data) <= limit
    except reader.TooLargeError:
        assert len(data) > limit


def test_an_endless_input_is_refused():
    with pytest.raises(reader.TooLargeError, match="the value is larger than 10 bytes"):
        reader.read("/dev/zero", 10, "the value")
    with reader.opened("/dev/zero", "the log") as file, pytest.raises(reader.TooLargeError, match="line longer"):
        reader.line(file, 10, "the log")


def test_a_pipe_has_one_reader_and_a_setting_is_kept():
    with pipe_with(b"token") as path:
        assert reader.setting(path, 10, "the token") == reader.setting(Path(path), 10, "the token") == b"token"
        with pytest.raises(reader.SharedPipeError, match="one pipe is used twice: for the token and for the CA"):
            reader.setting(path, 10, "the CA")


def test_a_slow_writer_is_awaited_on_a_non_blocking_standard_input(monkeypatch):
    source, sink = os.pipe()
    os.set_blocking(source, False)
    os.write(sink, b"first ")
    late = threading.Timer(0.05, lambda: (os.write(sink, b"second"), os.close(sink)))
    with open(source) as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        late.start()
        assert reader.read("-", 100, "it") == b"first second"


@pytest.mark.parametrize("path", ["hunter2", "hunter2\0", "/"])
def test_an_error_does_not_repeat_the_path(path):
    with pytest.raises(reader.ReadError, match="the key cannot be read") as caught:
        reader.read(path, 10, "the key")
    assert "hunter2" not in str(caught.value)
