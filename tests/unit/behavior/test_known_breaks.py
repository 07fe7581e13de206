"""The comparison finds what 0.7.0 broke. If both sides ran the same code, it would always pass."""

import subprocess
import sys

import pytest

from ...checkout import ROOT

pytestmark = pytest.mark.nightly


@pytest.mark.timeout(900)
def test_the_breaks_of_0_7_0_are_found():
    options = ["--from", "3639166c", "--to", "ad9cab23", "--scripts", "0", "--pods", "0"]
    command = [sys.executable, "-m", "tests.process.behavior", *options]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode == 3:
        pytest.skip(done.stderr)
    assert done.returncode == 1, done.stderr
    for title in (
        "`safe rollback` has another result: files, value",
        "a pod is rejected: a nearly full quota on limits.cpu",
        "a pod is rejected: replicas that fill a quota on limits.ephemeral-storage",
        "a pod is worse off: its own container is named raftsafe-init",
    ):
        assert title in done.stdout, done.stderr
