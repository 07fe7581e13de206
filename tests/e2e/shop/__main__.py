"""Runs the shop's tests side by side, and prints the failed requests, the failed jobs and the seconds of each run.

Other arguments go to pytest: `-k` selects tests, `-s` shows each command as it runs, and `--hold no` runs the
comparison without a hold. If a lab is running in RAFTSAFE_LAB, that lab and any store in it are used.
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
from .servers import HERE, SERVERS, load_jobs_image

TESTS_PER_CPU: Final = 4
"""With more at once, pods start so slowly that a right key misses Helm's timeout."""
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
    workers = min(len(selected), TESTS_PER_CPU * len(os.sched_getaffinity(0)))
    with contextlib.ExitStack() as closing:
        store = prepare(closing)
        load_jobs_image(store.lab)
        for server in SERVERS:
            if any(server.name in test for test in selected):
                say(f"building and loading {server.image}")
                server.load_image(store.lab)
        tests = subprocess.run([*PYTEST, f"--numprocesses={workers}", *arguments], check=False)
    return int(tests.returncode != 0)  # pytest has a code 3 too


if __name__ == "__main__":
    sys.exit(host.main(main))
