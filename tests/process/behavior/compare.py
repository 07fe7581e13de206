"""Gives the same inputs to two commits, and collects the differences."""

import contextlib
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from .admission import admission
from .differences import Difference, InAdmission, InStore
from .pods import Case
from .scripts import Script
from .store import NOTHING, Store

Sources = Mapping[str, Path]
"""The files of the commits "old" and "new"."""
IsAllowed = Callable[[Difference], object]

stopping = threading.Event()
"""Ends the comparisons in other threads, as after Ctrl-C."""


@dataclass(frozen=True)
class Result:
    summary: str
    differences: list[Difference]


def _until_stopped[Input](inputs: Iterable[Input]) -> Iterator[Input]:
    for each in inputs:
        if stopping.is_set():
            raise InterruptedError
        yield each


class _Stores:
    """The old and the new store. `codes` counts the old one's exit codes."""

    def __init__(self, stores: Sequence[Store], threads: Executor, is_allowed: IsAllowed) -> None:
        self._stores, self._threads, self._is_allowed = stores, threads, is_allowed
        self.codes: Counter[int] = Counter()

    def play(self, script: Script) -> InStore | None:
        """Run a script, and return its last difference.

        It ends at the first, because the states differ from then on. It continues if only the histories differ, and
        that is allowed, so that a later command shows what this means for a user.
        """
        list(self._threads.map(Store.begin_script, self._stores))
        before, difference = NOTHING, None
        for count, command in enumerate(_until_stopped(script), start=1):
            old, new = self._threads.map(Store.run, self._stores, (command, command))
            self.codes[old.code] += 1
            if old != new:
                difference = InStore(script[:count], before, old, new)
                if not (difference.is_only_in_history and self._is_allowed(difference)):
                    break
            before = old
        return difference

    def shrunk(self, difference: InStore) -> InStore:
        """Leave out each command that a break does not need."""
        for position in reversed(range(len(difference.script) - 1)):
            found = self.play(difference.script[:position] + difference.script[position + 1 :])
            if found and found.title == difference.title and not self._is_allowed(found):
                difference = found
        return difference


def commands(sources: Sources, folder: Path, scripts: Iterable[Script], is_allowed: IsAllowed) -> Result:
    with contextlib.ExitStack() as stack:
        started = [stack.enter_context(Store(sources[side], folder / f"{side}-store")) for side in ("old", "new")]
        stores = _Stores(started, stack.enter_context(ThreadPoolExecutor(2)), is_allowed)
        differences = list(filter(None, map(stores.play, scripts)))
        summary = f"{stores.codes.total()} commands, of which {stores.codes[0]} succeeded in the old commit"
        if stores.codes[0] < stores.codes.total() / 3:
            raise RuntimeError(f"the comparison proves little: {summary}")
        differences.sort(key=lambda each: len(each.script))
        titles = set()
        for position, difference in enumerate(differences):
            if not is_allowed(difference) and difference.title not in titles:
                titles.add(difference.title)
                differences[position] = stores.shrunk(difference)
    return Result(summary, differences)


def pods(sources: Sources, folder: Path, cases: Sequence[Case]) -> Result:
    """A pod that the old commit rejects is not compared: whatever becomes of it, nothing that worked is broken."""
    differences, admitted = [], Counter()
    with admission(sources, folder / "api-server") as server:
        server.prepare(cases)
        for case in _until_stopped(cases):
            if (old := server.verdict(case, "old")).admitted:
                admitted[case.group] += 1
                difference = InAdmission(case, old, server.verdict(case, "new"))
                if difference.is_rejected or difference.lost:
                    differences.append(difference)
    summary = f"{len(cases)} pods, of which the old commit admitted {admitted.total()}"
    if missing := {case.group for case in cases} - admitted.keys():
        summary += f", and none with: {'; '.join(sorted(missing))}"
    if admitted.total() < len(cases) / 3:
        raise RuntimeError(f"the comparison proves little: {summary}")
    return Result(summary, differences)
