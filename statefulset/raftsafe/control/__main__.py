"""The entry point of `safe-control`. Each action imports only what it needs, and reads SAFE_* variables."""

import argparse
import ctypes
import importlib
import logging
import os
import resource
import signal
import sys
import time

from raftsafe.runtime import unhandled
from raftsafe.sidecar.settings import swap
from raftsafe.terminal import program
from raftsafe.version import VERSION

PR_SET_DUMPABLE = 4
MCL_CURRENT = 1
MCL_FUTURE = 2
MCL_ONFAULT = 4
ACTIONS = {"identity": "raftsafe.control.identity.start", "run": "raftsafe.control.controller.run"}


def protect_memory() -> list[str]:
    """Disable core dumps, memory access by other processes of the same user, and swapping. Return the protections that
    failed.

    The action `identity` briefly holds the root key, and `run` holds a token for the API server.
    """
    missing = []
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    libc = ctypes.CDLL(None)
    if libc.prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) != 0:
        missing.append("PR_SET_DUMPABLE")
    # Under a limit, mlockall could succeed now and make a later allocation fail.
    unlimited = resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY
    is_locked = unlimited and libc.mlockall(MCL_CURRENT | MCL_FUTURE | MCL_ONFAULT) == 0
    if not is_locked and swap.can_be_swapped():
        missing.append(f"mlockall (RLIMIT_MEMLOCK), so memory can be written to swap: {swap.REMEDY}")
    return missing


class OnceAMinute(logging.Filter):
    """Lets the same warning through once a minute. Otherwise every task would log an API server outage every few
    seconds.
    """

    def __init__(self) -> None:
        super().__init__()
        self._muted_until: dict[str, float] = {}
        """For each warning that was logged in the last minute: the monotonic time when it may be logged again."""

    def filter(self, record: logging.LogRecord) -> bool:
        if record.levelno != logging.WARNING:
            return True
        now = time.monotonic()
        text = record.getMessage()
        self._muted_until = {message: until for message, until in self._muted_until.items() if until > now}
        if text in self._muted_until:
            return False
        self._muted_until[text] = now + 60.0
        return True


def _run_action() -> None:
    """Protect the process's memory, run the action that the command line names, and exit with its code."""
    # PID 1 of a container ignores signals that have no handler, and `identity` installs none.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(128 + signal.SIGTERM))
    parser = argparse.ArgumentParser(
        prog="safe-control",
        description="Runs the supporting components of a raftsafe store. Settings come from SAFE_* variables.",
    )
    parser.add_argument("--version", action="version", version=f"safe-control {VERSION}")
    actions = parser.add_subparsers(dest="action", required=True)
    actions.add_parser("identity", help="create the store's identity once for all pods, or fetch it (init container)")
    actions.add_parser("run", help="run the admission webhook and the controller until SIGTERM")
    action = parser.parse_args().action
    logging.basicConfig(stream=sys.stderr, level="INFO", format="safe-control: %(message)s")
    logging.getLogger().handlers[0].addFilter(OnceAMinute())
    unhandled.install_hooks()
    for what in protect_memory():
        logging.getLogger("control").warning("not available here: %s", what)
    try:
        code = importlib.import_module(ACTIONS[action]).run(os.environ)
    except ModuleNotFoundError as missing:
        package = (missing.name or "").partition(".")[0]
        sys.exit(f"safe-control: the {package} package is missing; install raftsafe[control]")
    sys.exit(code)


def main() -> None:
    """Run safe-control as the whole process."""
    program.run(_run_action)


if __name__ == "__main__":
    main()
