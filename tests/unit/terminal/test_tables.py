"""Tables fit the terminal without losing or splitting a word."""

import re
from collections import Counter

from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.terminal import output, tables

HEAD = ("NAME", "STATE", "WHY")
CELL = st.lists(st.text("abc/-", min_size=2, max_size=40), min_size=1, max_size=6).map(", ".join)


@settings(max_examples=60, deadline=None)
@given(st.lists(st.tuples(CELL, CELL, CELL), max_size=4), st.integers(50, 120))
def test_a_fitted_table_stays_within_the_limit_and_keeps_every_word(rows, limit):
    text = tables.fitted(HEAD, rows, limit)
    assert max(map(len, text.splitlines())) <= limit
    assert Counter(re.findall("[abc/-]+", text)) == Counter(re.findall("[abc/-]+", str(rows)))


def test_a_column_that_does_not_fit_goes_below_its_row():
    text = tables.fitted(HEAD, [("a" * 20, "ready", "b" * 20)], 30)
    assert text.splitlines() == ["NAME" + " " * 18 + "STATE", "a" * 20 + "  ready", "  WHY: " + "b" * 20]


def test_a_pipe_gets_one_line_for_each_row_unless_columns_is_set(monkeypatch, capsys):
    rows = [("a/b", "ready", "word " * 30)]
    monkeypatch.delenv("COLUMNS", raising=False)
    assert len(output.table(HEAD, rows).splitlines()) == 2
    monkeypatch.setenv("COLUMNS", "80")
    assert len(output.table(HEAD, rows).splitlines()) == 4
