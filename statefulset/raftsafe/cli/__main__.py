"""Entry point of `safe`.

Imports take longer than most commands, so a module is imported only when a command needs it.
"""

import gc
import os
import resource
import sys

from raftsafe.terminal import program
from raftsafe.version import VERSION


def _print_version_if_requested() -> bool:
    """Print the version without importing click, if the only argument is --version. Return whether it was printed.

    If the write fails, the regular command line handles the option and reports the error.
    """
    if sys.argv[1:] != ["--version"]:
        return False
    try:
        return os.write(1, f"safe {VERSION}\n".encode()) > 0
    except OSError:
        return False


def _run_command() -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # Ctrl-\ at the prompt would write the value to a core file
    if _print_version_if_requested():
        return
    gc.set_threshold(100_000)  # collect rarely: nearly all objects, above all modules, live until the end
    # Requests run in threads while the main one imports. By default, they would wait 5 ms after each system call.
    sys.setswitchinterval(0.0005)
    try:
        from raftsafe.cli.run import run
    except ModuleNotFoundError as missing:
        # Without the cli extra, only the two dependencies of the sidecar are installed.
        extra = "dev" if sys.argv[1:2] == ["dev"] or sys.argv[1:3] == ["chaos", "local"] else "cli"
        sys.exit(f"safe: the {missing.name} package is missing; install raftsafe[{extra}]")
    code = run(sys.argv[1:])
    gc.freeze()  # otherwise Python scans all objects several times at exit
    sys.exit(code)


def main() -> None:
    """Run `safe` as the whole process."""
    program.run(_run_command)


if __name__ == "__main__":
    main()
