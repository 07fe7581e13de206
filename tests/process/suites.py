"""Runs the program of a long suite or a benchmark."""

import subprocess

import pytest

from ..checkout import ROOT

UNAVAILABLE = 3
"""The exit code of a program that lacks something on this host."""


def run(*command: str) -> None:
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode == UNAVAILABLE:
        pytest.skip(done.stdout[-500:])
    assert done.returncode == 0, done.stdout[-8000:]
