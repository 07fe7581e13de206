"""Starts the load generator's processes, and adds up what they report."""

import contextlib
import dataclasses
import json
import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from ...waiting import poll
from ..children import BenchError, Child, stop_all

PODS_PER_PROCESS: Final = 5000
KEY_EXCHANGE: Final = "X25519"
"""The default of OpenSSL and of the sidecar's image. It is fixed, so that the host's openssl.cnf changes no figure."""
POLL_SECONDS: Final = 0.1
"""How often the processes are asked for their state. They record exact times themselves."""


def pod_name(number: int) -> str:
    return f"pod-{number:06}"


@dataclasses.dataclass(frozen=True)
class State:
    """The sum of the processes' conversation.Totals, which documents the fields."""

    streams: Counter[str]
    last_synced_at: float
    losses: Counter[str]
    failures: Counter[str]
    stale_notices: int
    holders: int
    """How many pods have received the version that was asked about."""
    last_received_at: float

    @classmethod
    def of(cls, parts: Sequence[Mapping[str, Any]]) -> State:
        def counts(key: str) -> Counter[str]:
            return sum((Counter(part[key]) for part in parts), Counter())

        return cls(
            streams=counts("streams"),
            last_synced_at=max(part["last_synced_at"] for part in parts),
            losses=counts("losses"),
            failures=counts("failures"),
            stale_notices=sum(part["stale_notices"] for part in parts),
            holders=sum(part["holders"] for part in parts),
            last_received_at=max(part["last_received_at"] for part in parts),
        )


class Fleet:
    """The simulated pods. Pod number n runs in process n modulo the number of processes."""

    def __init__(self, size: int, children: Sequence[Child]) -> None:
        self.size = size
        self.pids = [child.process.pid for child in children]
        self._children = children

    def state(self, name: str = "", version: int = 0) -> State:
        """Return the current totals, with the holders of one version of a secret."""
        for child in self._children:
            child.tell("state", name=name, version=version)
        return State.of([child.answer() for child in self._children])

    def wait(self, is_done: Callable[[State], bool], timeout: float, name: str = "", version: int = 0) -> State:
        """Return the first state that satisfies `is_done`. Raises BenchError after `timeout` seconds."""
        state = poll(lambda: self.state(name, version), accept=is_done, seconds=timeout, pause=POLL_SECONDS)
        if not is_done(state):
            raise BenchError(
                f"not done after {timeout:g} s: {state.streams.total()} of {self.size} pods have a stream; "
                f"lost streams: {dict(state.losses)}; failed attempts: {dict(state.failures)}"
            )
        return state

    def renew(self, tokens: Mapping[int, str]) -> None:
        """Give new tokens to the sidecars with these numbers."""
        for position, child in enumerate(self._children):
            own = {number: token for number, token in tokens.items() if number % len(self._children) == position}
            child.ask("renew", tokens=own)


@contextlib.contextmanager
def start(size: int, options: Mapping[str, Any], folder: Path, first: int = 0) -> Iterator[Fleet]:
    """Start `size` pods from number `first` on, which connect at once. generator/__main__.py describes the options."""
    processes = math.ceil(size / PODS_PER_PROCESS)
    children: dict[str, Child] = {}
    try:
        for position in range(processes):
            file = folder / f"generator-{position}.json"
            numbers = [number for number in range(first, first + size) if number % processes == position]
            file.write_text(json.dumps({**options, "numbers": numbers}), "utf-8")
            children[file.stem] = Child("generator", {"file": str(file)}, file.with_suffix(".log"))
        yield Fleet(size, list(children.values()))
    finally:
        stop_all(children)
