"""Runs calls at the same time, so that one unreachable server does not delay the others.

concurrent.futures cannot abandon a call: it joins its threads when the process exits.
"""

import threading
import time
from collections.abc import Callable, Iterable


class BackgroundCall[Result]:
    """A call that starts at once in a background thread. The process does not wait for it on exit."""

    def __init__(self, call: Callable[[], Result]) -> None:
        self._returned: list[Result] = []
        """Empty until the call returns, and then its result, which may itself be None."""
        self._error: BaseException | None = None
        self._thread = threading.Thread(target=self._run, args=(call,), daemon=True)
        self._thread.start()

    def _run(self, call: Callable[[], Result]) -> None:
        try:
            self._returned.append(call())
        except BaseException as error:
            self._error = error

    def result(self) -> Result:
        """Wait for the call, and return its result or raise its exception."""
        self._thread.join()
        if self._error is not None:
            raise self._error
        return self._returned[0]

    def result_by(self, deadline: float, otherwise: Result) -> Result:
        """Wait as `result` does, but return `otherwise` if the call is still running at the monotonic `deadline`."""
        self._thread.join(max(0.0, deadline - time.monotonic()))
        return otherwise if self._thread.is_alive() else self.result()


def run_concurrently[Result](calls: Iterable[Callable[[], Result]]) -> list[Result]:
    """Run the calls concurrently, and return their results in order. Raise the exception of the first that failed."""
    return [task.result() for task in [BackgroundCall(call) for call in calls]]
