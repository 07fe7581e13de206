"""Runs the smallest form of each long suite that `.ci/steps` does not run directly.

A run that passes shows that the program still works. It is too short to say much about the product.
"""

import sys

import pytest

from .suites import run

pytestmark = pytest.mark.timeout(600)

RUNS = {  # Each worker starts with two entries, so each of the longest is followed by a short one.
    "tests.process.chaos.canary": "--pods 5 --rounds 1 --seed 1",
    "tests.model.fuzz": "--seed 1 --seconds 2 --only frames",
    "tests.process.daytwo": "--seed 1 --only restore",
    "tests.process.product": "--seeds 1 --first 3 --steps 5",
    "tests.process.chaos.rotation": "--seed 1 --pods 4 --rotations 1 --only kill_leader",
    "tests.model.simulation.mutation": "--only erase_without_closing_the_segment",
    "tests.process.soak": "--smoke --minutes 0.3",
    "tests.model.canaries": "--seeds 2 --first 40",
}


@pytest.mark.parametrize("program", RUNS)
def test_program_runs_to_its_end(program):
    run(sys.executable, "-m", program, *RUNS[program].split())
