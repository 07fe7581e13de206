"""Turn SIGINT, SIGTERM and SIGHUP into one exception in the main thread, raised once and never in a critical section.

`safe dev` and `safe chaos` use installed(), so that the same cleanup runs after any of these signals, and a second
Ctrl-C does not interrupt it. shield() protects steps such as starting a process and recording its PID. Other commands
use as_interrupt() around work that needs cleanup. All commands run within resending().
"""

import contextlib
import signal
import sys
import threading
import time
from collections.abc import Iterator
from types import FrameType
from typing import Final

STOPPING: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Stopped(BaseException):
    """A signal asked the process to stop. It is not an Exception, so that error handlers do not catch it."""

    def __init__(self, number: int) -> None:
        super().__init__(signal.Signals(number).name)
        self.number = number


class _State:
    """Process-wide state of the signal handlers."""

    depth = 0
    """The number of open shield() blocks."""
    pending = 0
    """The first signal that arrived, or 0."""
    raised = False
    """Stopped has been raised."""
    leaving = False
    """leave() has been called."""
    interrupted_by = 0
    """The signal that as_interrupt() caught, or 0."""
    is_interrupt_due = False
    """That signal waits for the end of a shield() block."""
    discarded = 0
    """The signal whose exception Python has discarded, until it is sent again; otherwise 0."""


@contextlib.contextmanager
def resending() -> Iterator[None]:
    """Send a signal again if it arrived in a finalizer or a weakref callback, where Python discards exceptions."""
    previous_hook = sys.unraisablehook

    def on_discarded(unraisable: sys.UnraisableHookArgs) -> None:
        error = unraisable.exc_value
        if isinstance(error, Stopped | KeyboardInterrupt):
            number = error.number if isinstance(error, Stopped) else _State.interrupted_by or signal.SIGINT
            threading.Thread(target=_resend, daemon=True).start()
            _State.discarded = number  # last, because an exception in this hook would be discarded too
        else:
            previous_hook(unraisable)

    sys.unraisablehook = on_discarded
    try:
        yield
    finally:
        sys.unraisablehook = previous_hook


def _resend() -> None:
    """Wait until the main thread has left the hook of resending(), and send it the discarded signal."""
    while not (number := _State.discarded):
        time.sleep(0.01)
    _State.discarded = 0
    _State.raised = False
    _State.interrupted_by = 0
    signal.pthread_kill(threading.main_thread().ident or 0, number)


def _deliver() -> None:
    """Raise the exception for a pending signal, unless a shield is open or it was raised before."""
    if _State.is_interrupt_due and not _State.depth:
        _State.is_interrupt_due = False
        raise KeyboardInterrupt
    if _State.pending and not _State.depth and not _State.raised:
        _State.raised = True
        raise Stopped(_State.pending)


def _handle(number: int, _: FrameType | None) -> None:
    """Record the first signal, and raise Stopped unless it must be deferred. This is the handler of installed()."""
    _State.pending = _State.pending or number
    _deliver()


@contextlib.contextmanager
def installed() -> Iterator[None]:
    """Make SIGINT, SIGTERM and SIGHUP raise Stopped within the block.

    Use it only in the main thread, and do not nest it. Afterwards the previous handlers are restored, or the signals
    are ignored if leave() was called.
    """
    _State.depth = 0
    _State.pending = 0
    _State.raised = False
    _State.leaving = False
    previous_handlers = {number: signal.signal(number, _handle) for number in STOPPING}
    try:
        yield
    finally:
        for number, handler in previous_handlers.items():
            signal.signal(number, signal.SIG_IGN if _State.leaving else handler)


def _interrupt(number: int, _: FrameType | None) -> None:
    """Raise KeyboardInterrupt for the first signal only, so that a second one cannot interrupt the cleanup."""
    if not _State.interrupted_by:
        _State.interrupted_by = number
        _State.is_interrupt_due = True
        _deliver()


@contextlib.contextmanager
def as_interrupt() -> Iterator[None]:
    """Within the block, SIGTERM and SIGHUP act like Ctrl-C, so `finally` clauses run. Only the first signal is raised.
    A signal that is ignored (nohup) or has another handler is left alone."""
    default_handlers = (signal.SIG_DFL, signal.default_int_handler)
    is_main_thread = threading.current_thread() is threading.main_thread()
    replaced_handlers = {
        number: handler
        for number in STOPPING
        if is_main_thread and (handler := signal.getsignal(number)) in default_handlers
    }
    if replaced_handlers:
        _State.interrupted_by = 0
        _State.is_interrupt_due = False
    try:
        for number in replaced_handlers:
            signal.signal(number, _interrupt)
        yield
    finally:
        for number, handler in replaced_handlers.items():
            signal.signal(number, handler)


def exit_code(code: int) -> int:
    """Return `code`, unless as_interrupt() caught SIGTERM or SIGHUP. Then end the process with that signal, as its
    sender expects.

    PID 1 of a container survives the signal, and gets the code that a shell would report.
    """
    number = _State.interrupted_by
    _State.interrupted_by = 0
    if number in (0, signal.SIGINT):
        return code
    signal.raise_signal(number)
    return 128 + number


def leave() -> None:
    """Ignore the signals after installed() ends, so that another Ctrl-C cannot change the exit code."""
    _State.leaving = True


@contextlib.contextmanager
def shield() -> Iterator[None]:
    """Defer a signal's exception until the block has finished. It has no effect outside the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    _State.depth += 1
    try:
        yield
    finally:
        _State.depth -= 1
    _deliver()
