"""Runs a program whose daemon threads may still work when it ends, and keeps them from changing its exit code.

`safe` abandons a request at its deadline, and safe-control does not wait for its watches. Such a thread can crash the
process while Python frees the interpreter (CPython issue 108987), or while OpenSSL frees its own state. The
caller would see SIGSEGV, and take an acknowledged write for a failed one.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import sys
from collections.abc import Callable


def run(main: Callable[[], None]) -> None:
    """Call `main`, and end the process with its exit code, without freeing the interpreter or any library.

    Python still joins the threads that are not daemons, and runs the exit handlers that `main` has registered. It does
    not close open files, so `main` must close those that it writes.
    """
    code: int | None = None

    def end() -> None:
        if code is None:  # after an uncaught exception, Python chooses the exit code or the signal
            return
        _flush_standard_streams()
        os._exit(code)

    atexit.register(end)  # before `main` registers any, because the handlers run in reverse order
    try:
        main()
    except SystemExit as request:
        code = _code_of(request)
        raise
    code = 0


def _code_of(request: SystemExit) -> int:
    """Return the exit code that Python would use. It is 1 for a message, which Python prints."""
    if request.code is None:
        return 0
    return request.code if isinstance(request.code, int) else 1


def _flush_standard_streams() -> None:
    """Ignore errors, because a program flushes its result itself, and reports a failure to do so."""
    for stream in (sys.stdout, sys.stderr):
        if stream is not None:
            with contextlib.suppress(OSError, ValueError):
                stream.flush()
