"""How `safe` formats its output."""

import random

import pytest

from raftsafe.terminal import output


def test_table_is_aligned_and_has_no_spaces_at_the_ends():
    text = output.table(("NAME", "V"), [("payments/db", "12"), ("x/y", "")])
    assert text == "NAME         V\npayments/db  12\nx/y"


def test_pairs_are_aligned():
    assert output.pairs([("name", "a/b"), ("version", "3"), ("fields", "")]) == "name:     a/b\nversion:  3\nfields:"


def test_when():
    assert output.when(None) == "-"
    assert output.when(0) == "1970-01-01T00:00:00Z"
    assert output.when(1_700_000_000_999) == "2023-11-14T22:13:20Z"
    assert output.when((1 << 53) - 1).endswith(" ms")


def test_control_characters_of_a_server_do_not_reach_the_terminal(capsys):
    output.say("a\x1b[2Jb\nc\r")
    assert capsys.readouterr().out == "a?[2Jb\nc?\n"


def test_a_lost_output_is_what_those_who_watch_for_a_gone_terminal_catch(monkeypatch):
    with open("/dev/full", "w") as full:
        for gone in (None, full):
            monkeypatch.setattr("sys.stdout", gone)
            with pytest.raises(OSError):
                output.say("x")
            monkeypatch.setattr("sys.stderr", gone)
            output.note("nobody reads it")


def test_wrapping_keeps_every_word_and_splits_no_command(monkeypatch):
    monkeypatch.setenv("COLUMNS", "40")
    chance, quoted, bare = random.Random(1), "(`kubectl -n shop logs web-0 -c raftsafe-sidecar`)", "safe grant a/b a/x,"
    for _ in range(200):
        words = chance.choices(["a", "word", "Kubernetes", quoted, bare], k=chance.randrange(1, 30))
        lines = output.wrapped(" ".join(words), "-> ").splitlines()
        assert " ".join(lines).split() == " ".join(["->", *words]).split()
        assert all(len(line) <= 40 or line[2:].strip() == quoted for line in lines)
        assert all(sum(line.count(one) for line in lines) == words.count(one) for one in (quoted, bare))
