"""Runs `safe` or safe-control as a whole process, so that its exit code tells the truth."""

import atexit
import io
import os
import sys
from collections.abc import Callable


def run(main: Callable[[], None]) -> None:
    """Call `main`, and end the process with its exit code, without freeing the interpreter or any library.

    `safe` abandons a request at its deadline, and safe-control does not wait for its watches. Such a thread can crash
    the process while OpenSSL frees its own state at exit. The caller would see SIGSEGV, and take an acknowledged write
    for a failed one.

    Python still joins the threads that are not daemons, and runs the exit handlers that `main` has registered. It does
    not close open files, so `main` must close those that it writes.
    """
    code: int | None = None

    def end() -> None:
        # After an uncaught exception or lost output, Python reports the failure and chooses the exit code.
        if code is not None and _flush_standard_streams():
            os._exit(code)

    _buffer_standard_output()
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


def _flush_standard_streams() -> bool:
    """Return whether all output was written."""
    try:
        for stream in (sys.stdout, sys.stderr):
            if stream is not None:
                stream.flush()
    except OSError, ValueError:
        return False
    return True


def _buffer_standard_output() -> None:
    """Undo PYTHONUNBUFFERED, which many images set, but still write each line at once.

    Without a buffer, Python drops the rest of a short write, so a nearly full disk would cut a value without an error.
    """
    unbuffered = sys.stdout
    if unbuffered is None or not isinstance(unbuffered.buffer, io.RawIOBase):
        return
    file = io.FileIO(unbuffered.fileno(), "w", closefd=False)
    sys.stdout = io.TextIOWrapper(io.BufferedWriter(file), unbuffered.encoding, unbuffered.errors, line_buffering=True)
