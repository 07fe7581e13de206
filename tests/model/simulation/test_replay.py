"""A seed replays identically, and every breakage still applies to the code."""

import os
import subprocess
import sys

import pytest

from ...checkout import ROOT
from . import breakages
from .campaign import Campaign


def replay(seed: int, hash_seed: str) -> str:
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    program = [sys.executable, "-m", "tests.model.simulation", "--seeds", "1", "--first", str(seed)]
    return subprocess.run(program, cwd=ROOT, env=environment, capture_output=True, text=True, check=True).stdout


@pytest.mark.slow
def test_same_seed_replays_identically() -> None:
    """Also in another process with another order of sets: every message and every batch on disk is in the digest."""
    here, there = Campaign(7).run(), replay(7, "1")
    assert here.digest in there
    assert there == replay(7, "2")
    assert Campaign(8).run().digest != here.digest


@pytest.mark.parametrize("name", breakages.ALL)
def test_every_breakage_patches_a_name_that_exists(name):
    """mutation.py is a long run. This finds a patch of a name that was moved or deleted."""
    with breakages.ALL[name]():
        pass
