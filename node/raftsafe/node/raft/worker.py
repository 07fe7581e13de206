"""Run blocking work in order on one thread, and report the results on the event loop.

Every batch of log writes takes this path while the whole cluster waits. An executor creates a future with a lock and a
condition for each job, which took more interpreter time than encrypting the batch. The thread is a daemon, so a hung
disk does not keep the process alive.
"""

import asyncio
import contextlib
import queue
import threading
from collections.abc import Callable
from typing import Any

Done = Callable[[Any, BaseException | None], None]
"""Called on the event loop with (result, None) or (None, exception)."""


class Worker:
    """A thread that starts immediately, and reports to the event loop that created it."""

    def __init__(self, name: str) -> None:
        self._loop = asyncio.get_running_loop()
        self._work: queue.SimpleQueue[tuple[Callable[..., Any], tuple[Any, ...], Done] | None] = queue.SimpleQueue()
        """The queued jobs, each (function, arguments, callback). None ends the thread."""
        threading.Thread(target=self._run, name=name, daemon=True).start()

    def submit(self, work: Callable[..., Any], *args: Any, done: Done) -> None:
        """Run `work(*args)` after all earlier work, and then call `done` on the event loop."""
        self._work.put((work, args, done))

    async def call(self, work: Callable[..., Any], *args: Any) -> Any:
        """Run `work(*args)` after all earlier work, and return its result or raise its exception."""
        future: asyncio.Future[Any] = self._loop.create_future()

        def done(result: Any, error: BaseException | None) -> None:
            """Pass the result to the caller, unless it was cancelled while it waited."""
            if future.cancelled():
                return
            if error is None:
                future.set_result(result)
            else:
                future.set_exception(error)

        self.submit(work, *args, done=done)
        return await future

    def close(self) -> None:
        """End the thread after the submitted work, without waiting for it."""
        self._work.put(None)

    def _run(self) -> None:
        """Run the submitted work in order until `close`, and report each result to the event loop."""
        while (item := self._work.get()) is not None:
            work, args, done = item
            result = None
            raised = None
            try:
                result = work(*args)
            except BaseException as error:
                raised = error
            with contextlib.suppress(RuntimeError):  # the loop was closed during a graceful stop
                self._loop.call_soon_threadsafe(done, result, raised)
            # Do not keep the written data in memory while waiting for the next job.
            del item, work, args, done, result, raised
