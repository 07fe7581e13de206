"""Runs the shell command of `safe rollout resume --check`, and tells its verdict from a failure to give one."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from typing import Final

from statefulset import signals
from statefulset.client.errors import UNAVAILABLE, ClientError, usage

STAYS_PAUSED: Final = "the canary stays paused"
_SHELL: Final = "/bin/sh"
_NOT_STARTED: Final = (126, 127)
"""The shell's exit codes for a program that it cannot run, or cannot find."""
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


def run_for_pod(command: str, pod: str) -> int:
    """Return the command's exit code for a pod (namespace/name).

    Raises ClientError if the code says nothing about the value, so that a typo or a cancelled job undoes nothing.
    """
    namespace, _, name = pod.partition("/")
    environment = os.environ | {"POD_NAMESPACE": namespace, "POD_NAME": name}
    code = _call(command, environment)
    if code in _NOT_STARTED:
        raise usage(f"the check could not start (exit code {code})", f"{STAYS_PAUSED}; correct the command")
    was_shell_killed = code < 0
    if was_shell_killed or code in _INTERRUPTED:
        hint = f"{STAYS_PAUSED}; run this command again"
        raise ClientError("the check was interrupted", code="unavailable", exit_code=UNAVAILABLE, hint=hint)
    return code


def _call(command: str, environment: dict[str, str]) -> int:
    """Return the command's exit code. If `safe` is stopped, the command gets time to end what it has started."""
    arguments = [_SHELL, "-c", "--", command]
    with subprocess.Popen(arguments, env=environment, stdin=subprocess.DEVNULL, stdout=_STANDARD_ERROR) as check:
        try:
            return check.wait()
        finally:
            # These steps do nothing if the command has ended by itself.
            check.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                check.wait(_CLEANUP_SECONDS)
            check.kill()
