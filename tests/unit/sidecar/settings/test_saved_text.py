"""Files from editors and shells are decoded as UTF-8, or rejected with the cause."""

import codecs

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
    ],
)
def test_utf_8_is_read_with_any_line_end_and_with_a_mark(data):
    assert saved_text.decode(data) == TEXT


@pytest.mark.parametrize(
    ("data", "line"),
    [
        ("x\nzürich".encode("cp1252"), 2),
        (codecs.BOM_UTF8 + b"x\n\xfc", 2),
        *(("user".encode(encoding), 1) for encoding in ("utf-16", "utf-16-le", "utf-16-be", "utf-32")),
    ],
)
def test_any_other_encoding_gets_one_message(data, line):
    with pytest.raises(saved_text.EncodingError) as caught:
        saved_text.decode(data)
    assert str(caught.value) == f"is not UTF-8 text (line {line})"
    assert "iconv" in caught.value.hint and caught.value.__context__ is None


def test_a_carriage_return_within_a_line_stays():
    assert saved_text.decode(b"a\rb\nc\r\n") == "a\rb\nc\n"


def test_markdown_fence_is_removed():
    assert saved_text.unfenced('\n```json\n{"a": "```"}\n```\n') == '{"a": "```"}\n'
    for text in ("```\nx\n", "x\n```\ny\n```\n", "```", "a\nb\nc"):
        assert saved_text.unfenced(text) == text
