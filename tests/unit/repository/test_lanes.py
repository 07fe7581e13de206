"""The program that runs the commands of `tox run` side by side."""

import os
import re
import shlex
import subprocess
import sys

import pytest

from ...checkout import ROOT


def run(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "tests.lanes", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=120, check=False)


def test_lanes_run_at_the_same_time_and_print_in_their_order(tmp_path):
    fifo = shlex.quote(str(tmp_path / "fifo"))
    os.mkfifo(tmp_path / "fifo")
    done = run("--lane", f"cat {fifo}", "--lane", "echo second", f"cp {shlex.quote(__file__)} {fifo}")
    assert done.returncode == 0
    assert done.stdout.startswith(f'"""{__doc__}"""') and "\n> echo second\nsecond\n" in done.stdout


@pytest.mark.parametrize("commands", [("false", "true", "true"), ("true", "false", "true")])
def test_a_failure_in_any_lane_fails_the_run_and_stops_nothing(commands):
    done = run("--lane", commands[0], "--lane", *commands[1:])
    assert done.returncode == 1
    results = [("passed" if each == "true" else "FAILED", each) for each in commands]
    assert re.findall(r"(?m)^(\w+) +\d+ s  (\w+)$", done.stdout) == results
