"""Each event is one log line, even if it contains text from outside."""

import sys

from raftsafe.sidecar.log import counted, log


def test_each_event_is_logged_as_one_line(capsys):
    log("a\nb\x1b[31m\u2028c")
    assert capsys.readouterr().err == "safe-sidecar: a b [31m c\n"


def test_closed_stderr_is_ignored(monkeypatch):
    class Closed:
        def write(self, _):
            raise BrokenPipeError(32, "Broken pipe")

    monkeypatch.setattr(sys, "stderr", Closed())
    log("x")


def test_a_count_agrees_with_its_noun():
    assert [counted(count, "secret") for count in (0, 1, 2)] == ["0 secrets", "1 secret", "2 secrets"]
