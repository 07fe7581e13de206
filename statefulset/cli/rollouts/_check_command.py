"""Runs the shell command of `safe rollout resume --check`, and tells its verdict from a failure to give one."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from typing import Final

from statefulset import signals
from statefulset.client.errors import UNAVAILABLE, USAGE, ClientError, usage

STAYS_PAUSED: Final = "the canary stays paused"
_SHELL: Final = "/bin/sh"
_NOT_STARTED: Final = (126, 127)
"""The shell's exit codes for a program that it cannot run, or cannot find. A check that cannot tell uses them too."""
_INTERRUPTED: Final = tuple(128 + number for number in (*signals.STOPPING, signal.SIGQUIT, signal.SIGKILL))
"""The shell's exit codes for a program that somebody has stopped."""
_STANDARD_ERROR: Final = 2
"""The command prints there, because standard output is kept for the result, which may be JSON."""
_CLEANUP_SECONDS: Final = 5.0


def require_command(command: str) -> None:
    """Reject an empty command, which would always pass, and one that the shell cannot parse, which would fail."""
    if not command.strip():
        raise usage("--check has no command", "nothing was changed; to continue without a check, omit the option")
    # With -n, the shell reads the command and runs nothing.
    parsed = subprocess.run([_SHELL, "-n", "-c", "--", command], capture_output=True, check=False)
    if parsed.returncode != 0:
        raise usage("the shell cannot parse the command of --check", "nothing was changed; check its quotes")


def run_for_pod(command: str, pod: str, deadline: float | None) -> int:
    """Return the command's exit code for a pod (namespace/name). `deadline` is in monotonic seconds.

    Raises ClientError if the code says nothing about the value, so that a typo or a cancelled job undoes nothing.
    """
    namespace, _, name = pod.partition("/")
    environment = os.environ | {"POD_NAMESPACE": namespace, "POD_NAME": name}
    seconds = None if deadline is None else deadline - time.monotonic()
    try:
        code = _call(command, environment, seconds)
    except subprocess.TimeoutExpired:
        message = f"the check of {pod} did not end within --timeout"
        hint = f"{STAYS_PAUSED}; run this command again, or undo the value"
        raise ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint=hint) from None
    if code in _NOT_STARTED:
        message = f"the check could not start, or could not test the value: its exit code is {code}"
        hint = f"{STAYS_PAUSED}; correct the command or its permissions"
        raise ClientError(message, code="check_not_run", exit_code=USAGE, hint=hint)
    was_shell_killed = code < 0  # Python gives the signal's number, negated
    if was_shell_killed or code in _INTERRUPTED:
        hint = f"{STAYS_PAUSED}; run this command again"
        raise ClientError("the check was interrupted", code="unavailable", exit_code=UNAVAILABLE, hint=hint)
    return code


def _call(command: str, environment: dict[str, str], seconds: float | None) -> int:
    """Return the command's exit code, or raise TimeoutExpired. Nothing that it has started outlasts it."""
    arguments = [_SHELL, "-c", "--", command]
    with subprocess.Popen(
        arguments, env=environment, stdin=subprocess.DEVNULL, stdout=_STANDARD_ERROR, process_group=0
    ) as shell:
        try:
            return shell.wait(seconds)
        finally:
            # A forgotten port-forward would also lead the next check to this pod.
            _end_group(shell)


def _end_group(shell: subprocess.Popen[bytes]) -> None:
    """Terminate the shell's process group, and kill what remains of it after the time to clean up."""
    kill_at = time.monotonic() + _CLEANUP_SECONDS
    # Either error means that no process is left which can be signaled.
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(shell.pid, signal.SIGTERM)
        while time.monotonic() < kill_at:
            time.sleep(0.05)
            shell.poll()  # the shell counts as a member until its exit code is collected
            os.killpg(shell.pid, 0)
        os.killpg(shell.pid, signal.SIGKILL)
