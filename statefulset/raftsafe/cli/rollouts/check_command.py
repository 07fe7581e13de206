"""Runs the shell command of `safe rollout resume --check`, and tells its verdict from a failure to give one."""

import os
import signal
import subprocess
import time
from typing import Final

from raftsafe.cli.rollouts import check_process
from raftsafe.client.errors import UNAVAILABLE, USAGE, ClientError, usage
from raftsafe.terminal import signals

STAYS_PAUSED: Final = "the canary stays paused"
_SHELL: Final = "/bin/sh"
_NOT_STARTED: Final = (126, 127)
"""The shell's exit codes for a program that it cannot run, or cannot find. A check that cannot tell uses them too."""
_INTERRUPTED: Final = tuple(128 + number for number in (*signals.STOPPING, signal.SIGQUIT, signal.SIGKILL))
"""The shell's exit codes for a program that somebody has stopped."""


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
        code = check_process.call([_SHELL, "-c", "--", command], environment, seconds)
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
