"""Runs the shop's tests side by side, and prints the failed requests, the failed jobs and the seconds of each run.

Other arguments go to pytest: `-k` selects tests, `-s` shows each command as it runs, and `-n` sets how many tests run
at once. If a lab is running in RAFTSAFE_LAB, that lab and any store in it are used.
Otherwise, a lab is started and removed. Exit code 3: this host cannot run the lab.
"""

import argparse
import contextlib
import os
import subprocess
import sys
from typing import Final

from ...lab import host
from ..applications.__main__ import prepare
from ..applications.load import say
from .servers import HERE, SERVERS, load_shop_image

TESTS_PER_CPU: Final = 2.5
"""Tests mostly wait. With many more at once, probes time out, and right keys are undone."""
# Each running test has a process, so these skip the imports of the outer conftest.py files and of other plugins.
PYTEST: Final = (
    *("env", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1", sys.executable, "-m", "pytest", str(HERE), f"--confcutdir={HERE}"),
    *("-p", "xdist.plugin", "-p", "pytest_timeout", "-p", "pytest_asyncio.plugin", "--timeout=2400"),
)


def selected_tests(arguments: list[str]) -> list[str]:
    listing = host.run(*PYTEST, *arguments, "--collect-only", "--verbosity=-1")
    return [line for line in listing.splitlines() if "::" in line]


def main() -> int:
    _, arguments = argparse.ArgumentParser("python -m tests.e2e.shop", description=__doc__).parse_known_args()
    host.check()
    if not host.HELM[4].exists():
        raise host.UnavailableError("the shop needs Helm 4 (`tests/lab/install-helm`)")
    selected = selected_tests(arguments)
    workers = min(len(selected), int(TESTS_PER_CPU * len(os.sched_getaffinity(0))))
    with contextlib.ExitStack() as closing:
        store = prepare(closing)
        load_shop_image(store.lab)
        for server in SERVERS:
            if any(server.name in test for test in selected):
                say(f"building and loading {server.image}")
                server.load_image(store.lab)
        # A worker that reserved several tests would still run them when the others have ended.
        scheduling = (f"--numprocesses={workers}", "--maxschedchunk=1")
        tests = subprocess.run([*PYTEST, *scheduling, *arguments], check=False)
    return int(tests.returncode != 0)  # pytest has a code 3 too


if __name__ == "__main__":
    sys.exit(host.main(main))
