"""Runs a check's process, and ends whatever that has started.

A forgotten port-forward would otherwise lead the next check to the previous pod.

Without a terminal, the check gets a process group of its own. At a terminal, it stays in ours: only the foreground
group can ask for a password, and `safe` must get a Ctrl-C too, or it would take the check's end for a failure. The
check's programs are then recognized by a variable that they inherit.
"""

import contextlib
import os
import signal
import subprocess
import time
import uuid
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from raftsafe.terminal import signals

_STANDARD_ERROR: Final = 2
"""The command prints there, because standard output is kept for the result, which may be JSON."""
_CLEANUP_SECONDS: Final = 5.0
_MARKER: Final = "_RAFTSAFE_CHECK"


def call(arguments: Sequence[str], environment: Mapping[str, str], seconds: float | None) -> int:
    """Return the program's exit code, or raise TimeoutExpired."""
    shares_group = _has_terminal()
    run_id = uuid.uuid4().hex

    def remaining() -> set[int]:
        is_running = shell.poll() is None  # this also collects its exit code, which takes it out of its group
        if not shares_group:
            return {-shell.pid}  # for kill(2), that is the whole group
        marked = _marked(run_id)
        return marked | {shell.pid} if is_running else marked

    with contextlib.ExitStack() as cleanup:
        # A signal between the start and the callback would leave the check running.
        with signals.shield():
            shell = subprocess.Popen(
                arguments,
                env={**environment, _MARKER: run_id},
                stdin=subprocess.DEVNULL,
                stdout=_STANDARD_ERROR,
                process_group=None if shares_group else 0,
            )
            cleanup.enter_context(shell)
            cleanup.callback(_end, remaining)
        return shell.wait(seconds)


def _has_terminal() -> bool:
    try:
        os.close(os.open(os.ctermid(), os.O_RDONLY))
    except OSError:
        return False
    return True


def _marked(run_id: str) -> set[int]:
    """Return the processes of this run, except daemons such as ssh-agent. A system without /proc shows none."""
    variable = f"{_MARKER}={run_id}".encode()
    found = set()
    for folder in Path("/proc").glob("[0-9]*"):
        pid = int(folder.name)
        with contextlib.suppress(OSError):  # it has ended, or belongs to another user
            if os.getsid(pid) == os.getsid(0) and variable in (folder / "environ").read_bytes().split(b"\0"):
                found.add(pid)
    return found


def _end(remaining: Callable[[], set[int]]) -> None:
    """Terminate the processes, and kill those that remain after the time to clean up."""
    kill_at = time.monotonic() + _CLEANUP_SECONDS
    _send(remaining(), signal.SIGTERM)
    while time.monotonic() < kill_at:
        time.sleep(0.05)
        if not _send(remaining(), 0):
            return
    _send(remaining(), signal.SIGKILL)


def _send(pids: set[int], number: int) -> bool:
    """Return whether any process got the signal."""
    was_sent = False
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)
            was_sent = True
    return was_sent
