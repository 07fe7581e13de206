"""Measures how many pods a value reaches, for each kind of workload that reads it at startup, and prints the table.

Each row and each twin has its own namespace. They run concurrently, because most of their time is spent waiting.

`--cases` selects rows by name, such as `stateful-8-late` or `killed`. The rows must end as follows:

- A wrong value is undone after one pod of each workload has started with it, whatever a PodDisruptionBudget allows.
- The Ready pods never fall below what the workload's strategy keeps, less the one that fails.
- If a deployment or a drain removes the first pod, at most two pods start with it, one after the other.
- With the strategy `Recreate`, and in a StatefulSet or DaemonSet of two, all pods but one stay Ready.
- A right value passes without a failed request, and replaces each pod once.
"""

import re
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from ....lab.host import LabError
from ...healing.store import Store
from ..load import say
from . import changes, manifests
from .rows import KILLS, Result, Row, all_rows, tables

ROWS_AT_ONCE: Final = 6
"""With twice as many, a slow host with two CPUs does not get their pods Ready in time."""
STAGGER_SECONDS: Final = 4
"""The time between the starts of two rows, so that a small host need not start all pods at once."""


class Table:
    def __init__(self, store: Store, patience_seconds: float) -> None:
        self._store, self._patience_seconds = store, patience_seconds
        self._starting = threading.Lock()
        self.results: dict[Row, Result] = {}
        self.twins: dict[Row, Result] = {}
        self.problems: list[str] = []

    def measure(self, rows: Sequence[Row]) -> None:
        """The rows that kill a process run one at a time, and beside only the twins, which do not use the store."""
        slowest_first = sorted(rows, key=lambda row: (not row.other_replicas, -row.replicas))
        with ThreadPoolExecutor(ROWS_AT_ONCE) as pool:
            calm = [pool.submit(self._run, self._canary, row) for row in slowest_first if row.event not in KILLS]
            twins = [pool.submit(self._run, self._twin, row) for row in slowest_first if row.has_twin]
            for future in calm:
                future.result()
            with ThreadPoolExecutor(1) as alone:
                kills = [alone.submit(self._run, self._canary, row) for row in rows if row.event in KILLS]
            for future in (*kills, *twins):
                future.result()

    def _run(self, step: Callable[[Row], None], row: Row) -> None:
        with self._starting:
            time.sleep(STAGGER_SECONDS)
        self._store.lab.machines[0].inside.enter_network()
        try:
            step(row)
        except LabError as error:
            say(f"{row.name}: {error}")
            self.problems.append(f"{row.name}: {error}")

    def _canary(self, row: Row) -> None:
        self.results[row], problems = changes.Canary(self._store, row, self._patience_seconds).run()
        self.problems += [f"{row.name}: {problem}" for problem in problems]
        say("; ".join([f"{row.name}: {self.results[row]}", *problems]))

    def _twin(self, row: Row) -> None:
        self.twins[row] = changes.twin(self._store, row, self._patience_seconds)
        say(f"twin of {row.name}: {self.twins[row]}")


def run(store: Store, patience_seconds: float, pattern: str) -> list[str]:
    """Measure the rows whose name matches the pattern, print them, and return what went wrong."""
    rows = [row for row in all_rows(len(store.lab.machines)) if re.search(pattern, row.name)]
    if not rows:
        return [f"no row matches {pattern}"]
    manifests.load_image(store.lab)
    table = Table(store, patience_seconds)
    table.measure(rows)
    print(f"\n{tables(rows, table.results, table.twins)}\n", flush=True)
    return table.problems
