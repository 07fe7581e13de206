"""The short run of the whole-product model test; `tox run -e product` is the long one."""

from collections import Counter

import pytest

from .run import Result, play, shrunk
from .steps import QUICK, ROUND, SLOW, Step, drawn
from .world import Violation

SEED = 3


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_product_does_what_the_manual_says():
    result = play(drawn(SEED, ROUND))
    assert result.violation is None, f"\n{shrunk(result, 300)}"
    assert result.seen["canary stayed paused"] and result.seen["canary resumed"], f"choose another SEED: {result.seen}"
    assert result.seen["put that gets a canary"], f"choose another SEED: {result.seen}"
    assert result.seen["patch during a canary"], f"choose another SEED: {result.seen}"
    assert result.seen["hold and promote"], f"choose another SEED: {result.seen}"


def test_the_short_run_has_every_kind_of_step():
    assert {step.what for step in drawn(SEED, ROUND)} == {*QUICK, *SLOW}


def test_a_failure_shrinks_to_the_steps_that_cause_it():
    cause = [Step(what, "demo/b", {"cause": True}) for what in ("canary", "delete", "rollback")]
    steps = drawn(1, 60)
    for place, step in zip((7, 31, 52), cause, strict=True):
        steps.insert(place, step)

    def played(steps):
        if [step for step in steps if step in cause] != cause:
            return Result(steps, None, [], Counter())
        return Result(steps[: steps.index(cause[-1]) + 1], Violation("withheld", ""), [], Counter())

    assert shrunk(played(steps), 60, played).steps == cause
