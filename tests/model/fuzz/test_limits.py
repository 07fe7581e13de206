"""A hang and a hunger for memory are findings, and a finding's input is saved."""

import contextlib
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest

from . import report
from .limits import limited
from .targets import TARGETS


def hang() -> None:
    limited(lambda _: time.sleep(30), seconds=0.05)(b"")


def hang_and_hide_it() -> None:
    def target(_: bytes) -> None:
        with contextlib.suppress(OSError):
            time.sleep(30)

    limited(target, seconds=0.05)(b"")


def exceed_memory() -> None:
    limited(lambda _: None, mebibytes=1)(b"")


def fuzz_a_broken_target(found: Path) -> report.Report:
    def broken(_: bytes) -> None:
        raise KeyError("planted")

    TARGETS["broken"] = (broken, [b"the input"])
    return report.fuzz("broken", seconds=1, seed=7, found=found)


@pytest.mark.parametrize(
    ("misbehave", "error"), [(hang, TimeoutError), (hang_and_hide_it, TimeoutError), (exceed_memory, MemoryError)]
)
def test_an_input_beyond_a_limit_raises(misbehave, error: type[Exception]) -> None:
    with ProcessPoolExecutor(1) as pool, pytest.raises(error, match="took more than"):
        pool.submit(misbehave).result()


def test_a_finding_fails_the_run_and_is_saved(tmp_path: Path) -> None:
    with ProcessPoolExecutor(1) as pool:
        result = pool.submit(fuzz_a_broken_target, tmp_path).result()
    assert not result.passed
    assert "planted" in result.text and f"--replay {tmp_path}/broken-7" in result.text
    assert (tmp_path / "broken-7").read_bytes() == b"the input"
