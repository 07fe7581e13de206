"""Waits for a condition. A suite sets its own time limit and error type with `functools.partial`.

A time limit is far longer than the wait should take, so that only a failure reaches it.
"""

import asyncio
import inspect
import time
from collections.abc import Callable
from typing import Any

Description = str | Callable[[], object]
"""What is awaited. A function is called only on failure, so it can describe the state at that time."""


def poll[Result](
    condition: Callable[[], Result],
    *,
    accept: Callable[[Result], object] = bool,
    seconds: float = 60.0,
    pause: float = 0.05,
) -> Result:
    """Return the first result of `condition` that `accept` takes, or the last after `seconds`. The caller checks which."""
    deadline = time.monotonic() + seconds
    while not accept(result := condition()) and time.monotonic() < deadline:
        time.sleep(pause)
    return result


def until[Result](
    condition: Callable[[], Result | None],
    what: Description = "the condition",
    *,
    seconds: float = 60.0,
    pause: float = 0.05,
    ignore: type[Exception] | tuple[type[Exception], ...] = (),
    error: Callable[[str], BaseException] = AssertionError,
) -> Result:
    """Return the first true result of `condition`, or raise `error`. An exception in `ignore` counts as "not yet"."""
    last: object = None

    def attempt() -> Result | None:
        nonlocal last
        try:
            last = result = condition()
        except ignore as ignored:
            last, result = ignored, None
        return result

    if result := poll(attempt, seconds=seconds, pause=pause):
        return result
    raise error(_timeout_message(what, seconds, last))


async def eventually(
    condition: Callable[[], Any],
    what: Description = "the condition",
    *,
    seconds: float = 20.0,
    pause: float = 0.01,
    error: Callable[[str], BaseException] = AssertionError,
) -> Any:
    """`until` for tests that run in an event loop. `condition` may be a coroutine function."""
    deadline = time.monotonic() + seconds
    while True:
        result = condition()
        if inspect.iscoroutine(result):
            result = await asyncio.wait_for(result, seconds)
        if result:
            return result
        if time.monotonic() > deadline:
            raise error(_timeout_message(what, seconds, result))
        await asyncio.sleep(pause)


def with_growing_timeout[Result](attempt: Callable[[float], Result], accept: Callable[[Result], object]) -> Result:
    """Call `attempt` with ever longer timeouts, and return the first result that `accept` takes, or the last.

    It is for a call that always lasts its whole timeout, but must get a response before that, also on a slow machine.
    """
    for seconds in (0.5, 2.0, 8.0, 32.0):
        if accept(result := attempt(seconds)):
            break
    return result


def _timeout_message(what: Description, seconds: float, last: object) -> str:
    return f"not within {seconds:g} s: {what() if callable(what) else what}; last seen: {last}"
