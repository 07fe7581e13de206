"""SIGINT, SIGTERM and SIGHUP as one exception in the main thread, raised once and never in a critical section.

Whatever ends `safe dev` or `safe chaos`, the same clean-up runs, and to its end: a second Ctrl-C does not interrupt it.
A signal between the start of a process and the moment we remember it would leave that process to itself, so such places
are shielded. Other commands use `as_interrupt` around what has to be cleaned up or reported.
"""

from __future__ import annotations

import contextlib
import signal
import threading
from collections.abc import Iterator
from types import FrameType
from typing import Final

STOPPING: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Stopped(BaseException):
    """Somebody wants us to end. Not an Exception, so that no handler of errors swallows it."""

    def __init__(self, number: int) -> None:
        super().__init__(signal.Signals(number).name)
        self.number = number


class _State:
    depth = 0
    pending = 0
    raised = False
    leaving = False
    interrupted_by = 0


def _deliver() -> None:
    if _State.pending and not _State.depth and not _State.raised:
        _State.raised = True
        raise Stopped(_State.pending)


def _handle(number: int, _: FrameType | None) -> None:
    _State.pending = _State.pending or number
    _deliver()


@contextlib.contextmanager
def installed() -> Iterator[None]:
    """For the time of the block the three signals raise Stopped. Main thread only, not nested."""
    _State.depth, _State.pending, _State.raised, _State.leaving = 0, 0, False, False
    before = {number: signal.signal(number, _handle) for number in STOPPING}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, signal.SIG_IGN if _State.leaving else handler)


def _interrupt(number: int, _: FrameType | None) -> None:
    if not _State.interrupted_by:
        _State.interrupted_by = number
        raise KeyboardInterrupt


@contextlib.contextmanager
def as_interrupt() -> Iterator[None]:
    """Within the block, SIGTERM and SIGHUP act like Ctrl-C, so `finally` clauses run. Only the first signal is raised.
    A signal that is ignored (nohup) or has another handler is left alone."""
    usual = (signal.SIG_DFL, signal.default_int_handler)
    main = threading.current_thread() is threading.main_thread()
    before = {number: handler for number in STOPPING if main and (handler := signal.getsignal(number)) in usual}
    if before:
        _State.interrupted_by = 0
    try:
        for number in before:
            signal.signal(number, _interrupt)
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def exit_code(code: int) -> int:
    """`code`, unless `as_interrupt` caught SIGTERM or SIGHUP: then that signal ends the process now, as its sender
    expects. Process 1 of a container survives it, and gets the code that a shell would report."""
    number, _State.interrupted_by = _State.interrupted_by, 0
    if number in (0, signal.SIGINT):
        return code
    signal.raise_signal(number)
    return 128 + number


def leave() -> None:
    """Everything is cleaned up and the process is about to exit: one more Ctrl-C shall not change its exit code."""
    _State.leaving = True


@contextlib.contextmanager
def shield() -> Iterator[None]:
    """What is begun inside is finished: a signal that comes meanwhile is raised at the end. Other threads, which no
    signal interrupts, pass through."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    _State.depth += 1
    try:
        yield
    finally:
        _State.depth -= 1
    _deliver()
