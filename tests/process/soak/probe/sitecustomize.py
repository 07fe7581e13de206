"""Lets the soak run count the asyncio tasks and the descriptors of a process, which hides both from other processes.

Python imports this at startup if its folder is in PYTHONPATH. On SIGRTMIN, the process writes the two counts to the
file that SOAK_COUNTS_FILE names.
"""

import contextlib
import os
import signal


def _report(*_: object) -> None:
    import asyncio  # not at startup, because a sidecar's child processes do not load it

    with contextlib.suppress(RuntimeError):  # no event loop is running yet
        tasks, descriptors = len(asyncio.all_tasks()), len(os.listdir("/proc/self/fd"))
        path = os.environ["SOAK_COUNTS_FILE"]
        with open(f"{path}.new", "w", encoding="ascii") as file:
            file.write(f"{tasks} {descriptors}")
        os.rename(f"{path}.new", path)


signal.signal(signal.SIGRTMIN, _report)
