"""What the two activities of a pair share: the store, the time limits and the result."""

import json
import threading
import time
from collections.abc import Callable
from typing import Any

from ...lab.host import LabError, until
from ..healing.store import NAMESPACE, Store
from .result import Result


class AbortedError(Exception):
    """The pair was interrupted, so an activity must undo its fault and return."""


def say(text: str) -> None:
    print(f"[{time.strftime('%H:%M:%S')}] {text}", flush=True)


class Scene:
    def __init__(self, store: Store, result: Result, patience: float) -> None:
        self.store, self.lab, self.result = store, store.lab, result
        self.patience = patience
        self.aborted = threading.Event()
        self._end = 0.0

    def start(self) -> None:
        self._end = time.monotonic() + self.result.pair.delay + self.result.pair.duration

    @property
    def seconds_left(self) -> float:
        """Time until the faults end."""
        return max(0.0, self._end - time.monotonic())

    def sleep(self, seconds: float) -> None:
        if self.aborted.wait(seconds):
            raise AbortedError

    def wait_for_end(self) -> None:
        self.sleep(self.seconds_left)

    def retry(self, what: str, attempt: Callable[[], Any]) -> Any:
        """Repeat an attempt until its result is true, as a script or a GitOps tool would, and print each new error."""
        printed = set()

        def attempt_once() -> Any:
            self.sleep(0)
            try:
                return attempt()
            except LabError as error:
                if (message := " ".join(str(error).split())[-300:]) not in printed:
                    printed.add(message)
                    say(f"not yet: {what}: {message}")
                raise

        outcome = until(attempt_once, what, seconds=self.seconds_left + self.patience, pause=2)
        say(what)
        return outcome

    def kubectl(self, *arguments: str) -> str:
        """Run kubectl in the store's namespace until it succeeds."""
        what = f"kubectl {' '.join(arguments)}"
        return self.retry(what, lambda: self.lab.kubectl("-n", NAMESPACE, *arguments) or "done")

    def safe(self, *arguments: str) -> str:
        """Run `safe` once, and raise LabError if it fails."""
        done = self.store.safe(*arguments)
        if done.returncode != 0:
            raise LabError(f"exit code {done.returncode}: {done.stderr.strip()}")
        return done.stdout or "done"

    def patch_template(self, template: dict[str, Any]) -> None:
        self.kubectl("patch", "statefulset", "safe", "--patch", json.dumps({"spec": {"template": template}}))
