"""Runs the smallest form of each long suite and benchmark that `.ci/short` does not run directly.

A run that passes shows that the program still works. It is too short to say much about the product, and the figures of
the benchmarks are ignored.
"""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from ..checkout import ROOT
from ..fakes.namespaces import unshare

UNAVAILABLE = 3
"""The exit code of a program that lacks something on this host."""

pytestmark = pytest.mark.timeout(600)

RUNS = {  # Each worker starts with two entries, so each of the longest is followed by a short one.
    "tests.process.chaos.canary": "--pods 5 --rounds 1 --seed 1",
    "tests.model.fuzz": "--seed 1 --seconds 2 --only frames",
    "tests.process.daytwo": "--seed 1 --only restore",
    "tests.bench.certificates": "",
    "tests.process.chaos.rotation": "--seed 1 --pods 4 --rotations 1 --only kill_leader",
    "tests.model.simulation.mutation": "--only erase_without_closing_the_segment",
    "tests.process.soak": "--smoke --minutes 0.3",
    "tests.bench.teams": "--quick --only small --rotations 2 --pods 1",
    "tests.bench.one_sidecar": "--updates 10 --secrets 2 --idle 1 --steady 1",
    "tests.bench.scale": "--only checkout --pods 10 --rest 1 --changes 1",
    "tests.bench.write": "--quick --only growth --sizes 50 --repetitions 1",
    "tests.bench.delivery": "--quick --only thousand",
    "tests.bench.audit": "--quick --only rotation",
    "tests.bench.footprint": "--quick --only node --only version",
    "tests.bench.aged_node": "--quick",
    "tests.bench.large_objects": "--quick --only volumes|sidecars|list --release=",
    "tests.process.product": "--seeds 1 --first 3 --steps 5",
}


def run(*command: str) -> None:
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode == UNAVAILABLE:
        pytest.skip(done.stdout[-500:])
    assert done.returncode == 0, done.stdout[-8000:]


@pytest.mark.parametrize("program", RUNS)
def test_program_runs_to_its_end(program):
    run(sys.executable, "-m", program, *RUNS[program].split())


@pytest.mark.skipif(not os.access("/dev/loop-control", os.W_OK), reason="needs root and loop devices")
def test_full_store_benchmark_runs_to_its_end():
    options = ["--smoke", "--secrets", "200", "--mib", "32"]
    run(*unshare("--mount"), sys.executable, "-m", "tests.bench.full_store", *options)
