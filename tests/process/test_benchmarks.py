"""Runs the smallest form of the benchmarks, to show that they still work. Their figures are ignored."""

import os
import sys

import pytest

from ..fakes.namespaces import unshare
from .suites import run

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(600)]

RUNS = {
    "tests.bench.certificates": "",
    "tests.bench.teams": "--quick --only small --rotations 2 --pods 1",
    "tests.bench.one_sidecar": "--updates 10 --secrets 2 --idle 1 --steady 1",
    "tests.bench.scale": "--only checkout --pods 10 --rest 1 --changes 1",
    "tests.bench.write": "--quick --only growth --sizes 50 --repetitions 1",
    "tests.bench.audit": "--quick --only rotation",
    "tests.bench.footprint": "--quick --only node --only version",
    "tests.bench.aged_node": "--quick",
    "tests.bench.large_objects": "--quick --only volumes|sidecars|list --release=",
    "tests.bench.beside_release": "--quick --only commands",
}


@pytest.mark.parametrize("program", RUNS)
def test_benchmark_runs_to_its_end(program):
    run(sys.executable, "-m", program, *RUNS[program].split())


@pytest.mark.skipif(not os.access("/dev/loop-control", os.W_OK), reason="needs root and loop devices")
def test_full_store_benchmark_runs_to_its_end():
    options = ["--smoke", "--secrets", "200", "--mib", "32"]
    run(*unshare("--mount"), sys.executable, "-m", "tests.bench.full_store", *options)
