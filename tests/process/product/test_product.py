"""The short run of the whole-product model test; `tox run -e product` is the long one."""

import itertools
from collections import Counter

import pytest

from .model import KEEP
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
    assert result.seen["hold and promote"], f"choose another SEED: {result.seen}"


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_each_end_of_a_canary_matches_the_model():
    """The short run is too short to meet them all by chance."""
    tags = itertools.count()

    def write(what, name, **options):
        return Step(what, name, {"tag": next(tags), "size": 8, "fields": "x", **options})

    def waves(name, count):
        return [Step("wave", name, {})] * count

    checked, file_only, unread = "demo/a", "demo/b", "demo/c"
    steps = [write("put", checked, grants=("demo/*",)), write("canary", checked), *waves(checked, 1)]
    steps += [write("patch", checked, remove=None, window=(KEEP, KEEP)), write("canary", checked), *waves(checked, 3)]
    steps += [write("put", file_only, grants=("demo/web-2", "*/web-4")), write("canary", file_only)]
    steps += [*waves(file_only, 2), write("pause", file_only), Step("resume", file_only, {}), *waves(file_only, 1)]
    steps += [write("put", unread), write("canary", unread), *waves(unread, 1)]
    result = play(steps)
    assert result.violation is None, f"\n{result}"
    ends = ("passed", "stayed blocked", "untried resumed", "untried no_reader")
    assert result.seen["patch conflict"] and all(result.seen[f"canary {end}"] for end in ends), result.seen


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
