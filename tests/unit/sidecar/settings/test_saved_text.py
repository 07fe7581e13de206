"""Files from editors and shells are decoded by their byte order mark, or rejected with the cause."""

import codecs
import shutil
import subprocess

import pytest

from raftsafe.sidecar.settings import saved_text

TEXT = "user=zürich\nsign=€😀\n"


@pytest.mark.parametrize(
    "data",
    [
        TEXT.encode(),
        TEXT.encode("utf-8-sig"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
        codecs.BOM_UTF16_LE + TEXT.encode("utf-16-le"),
        codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
        codecs.BOM_UTF32_LE + TEXT.encode("utf-32-le"),
        codecs.BOM_UTF32_BE + TEXT.encode("utf-32-be"),
    ],
)
def test_byte_order_mark_selects_the_encoding(data):
    assert saved_text.decode(data) == TEXT


@pytest.mark.parametrize(
    ("data", "cause", "remedy"),
    [
        ("x\nzürich".encode("cp1252"), "not UTF-8 .line 2.: .* another code page", "iconv -f WINDOWS-1252"),
        ("zürich".encode("cp437"), "another code page", "save it as UTF-8"),
        ("zürich".encode("utf-16-le"), "UTF-16 without a byte-order mark", "iconv -f UTF-16LE"),
        ("user".encode("utf-16-be"), "UTF-16 without a byte-order mark", "save it as UTF-8"),
        (codecs.BOM_UTF16_LE + b"x", "not UTF-16, although its byte-order mark says", "save it as UTF-8"),
        (codecs.BOM_UTF8 + b"\xfc", "not UTF-8, although its byte-order mark says", "save it as UTF-8"),
    ],
)
def test_error_names_the_cause_for_text_without_a_mark(data, cause, remedy):
    with pytest.raises(saved_text.EncodingError, match=cause) as caught:
        saved_text.decode(data)
    assert remedy in caught.value.hint


@pytest.mark.skipif(shutil.which("iconv") is None, reason="iconv is not installed")
@pytest.mark.parametrize("encoding", ["cp1252", "utf-16-le"])
def test_suggested_conversion_makes_the_file_readable(encoding, tmp_path):
    (tmp_path / "FILE").write_bytes("zürich\n".encode(encoding))
    with pytest.raises(saved_text.EncodingError) as caught:
        saved_text.decode((tmp_path / "FILE").read_bytes())
    command = caught.value.hint.rpartition(": ")[2].split()
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, timeout=60, check=True)
    assert saved_text.decode(done.stdout) == "zürich\n"


def test_a_carriage_return_within_a_line_stays():
    assert saved_text.decode(b"a\rb\nc\r\n") == "a\rb\nc\n"


def test_markdown_fence_is_removed():
    assert saved_text.unfenced('\n```json\n{"a": "```"}\n```\n') == '{"a": "```"}\n'
    for text in ("```\nx\n", "x\n```\ny\n```\n", "```", "a\nb\nc"):
        assert saved_text.unfenced(text) == text
