"""Answers and audit lines are encoded exactly as the standard library's json encodes them."""

import json

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftsafe.model.api.answers_cluster import Note
from raftsafe.node.base import json_line


@pytest.mark.extended
@given(st.text())
@example("\ud800")
@example("\x7f")
@example("\x1b[2J\x9b\u202e")
def test_an_answer_is_one_line_of_printable_ascii(text: str):
    assert json_line.encode([Note(name="a/b", note=text)]) == json.dumps([{"name": "a/b", "note": text}]).encode()
