import json

import pytest

from raftsafe.dev.check.context import StepError, StepResult, ms
from raftsafe.dev.check.run import Log
from raftsafe.dev.harness import Options


def test_json_goes_to_stdout_and_lines_to_stderr(capsys: pytest.CaptureFixture[str]) -> None:
    log = Log(as_json=True)
    log.passed("a", StepResult("it held", {"rounds": 3}), 1.25)
    log.failed("b", "the second", "this", "that")
    log.end(False, Options(nodes=5), True)
    out, err = capsys.readouterr()
    told = json.loads(out)
    assert told["ok"] is False
    assert told["nodes"] == 5
    assert told["steps"] == [
        {"step": "a", "ok": True, "seconds": 1.25, "rounds": 3},
        {"step": "b", "ok": False, "expected": "this", "seen": "that"},
    ]
    assert "it held" in err
    assert "expected: this" in err
    assert "FAILED" in err


def test_without_json_everything_is_on_standard_output(capsys: pytest.CaptureFixture[str]) -> None:
    log = Log(as_json=False)
    log.passed("a", StepResult("it held"), 0)
    log.end(True, Options(), False)
    out, err = capsys.readouterr()
    assert err == ""
    assert out.splitlines()[0].startswith("ok    a      it held")
    assert out.splitlines()[1].startswith("all steps passed")


def test_negative_duration_is_shown_as_zero() -> None:
    assert ms(-0.5) == 0
    assert ms(0.00123456) == 1.23


def test_failure_shows_expected_and_seen() -> None:
    assert str(StepError("this", "that")) == "expected this; seen: that"
