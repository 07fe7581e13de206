"""Runs a module in a child process, with one request, one response and a timeout.

Templates and HTTP requests need libraries that would stay in the sidecar's memory, and both can hang. A child frees its
memory when it exits, and can be killed while the sidecar continues. The request goes through stdin, because other
processes can read a command line.
"""

import asyncio
import contextlib
import signal
import sys
lazy from asyncio.subprocess import DEVNULL, PIPE, create_subprocess_exec  # most sidecars never start a process


class ChildError(Exception):
    """The child process did not respond. The message is one line."""


async def run(module: str, request: bytes, timeout_seconds: float) -> bytes:
    """Pass `request` to `python -m module`, and return its output. Raises ChildError. Cancellation kills the child."""
    # Give the child the same -O or -OO option as this process.
    optimize = ["-" + "O" * sys.flags.optimize] if sys.flags.optimize else []
    try:
        child = await create_subprocess_exec(
            sys.executable,
            *optimize,
            "-P",  # do not import from the container's working directory
            "-m",
            module,
            stdin=PIPE,
            stdout=PIPE,
            stderr=DEVNULL,  # a traceback may quote data
        )
    except OSError as error:
        raise ChildError(f"cannot start a process: {error.strerror}") from None
    try:
        async with asyncio.timeout(timeout_seconds):
            output, _ = await child.communicate(request)
    except TimeoutError:
        raise ChildError(f"it took longer than {timeout_seconds:g} s") from None
    finally:
        if child.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                child.kill()
    if child.returncode == -signal.SIGXCPU:
        raise ChildError("it used too much time on the CPU")
    if child.returncode or not output:
        # A negative return code is the number of the signal that killed the child.
        cause = (
            f"signal {-child.returncode}" if child.returncode and child.returncode < 0 else f"code {child.returncode}"
        )
        raise ChildError(f"its process exited with {cause}: it used too much time or memory")
    return output
