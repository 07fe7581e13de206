"""Measures how long a moved pod takes until it is Ready, and where that time goes, beside its twin and the floor.

    python -m tests.bench.startup [--quick] [--json FILE] [--only ROW] [--singles N] [--bursts N] [--crowded N]

The *twin* has a Kubernetes Secret. The *floor* is the twin with a native sidecar that does nothing, the moved pod's
volumes, and a startup probe that passes at once. Rows: `one` pod, `twenty` at once, and one beside `busy` neighbours.

If a lab is running in RAFTSAFE_LAB, that lab and any store in it are used. Otherwise, a lab is started and removed.
Exit code 0 whatever the figures are, 1 if they could not be measured, 3 if this machine cannot run the lab.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import itertools
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Final

from ..e2e.applications.__main__ import prepare
from ..e2e.twins.scene import Scene
from ..lab import host
from .runner import LeftOut, positive, run_rows
from .starts import figures, kinds
from .starts.kinds import FLOOR, KINDS, MOVED, TWIN
from .starts.starter import Start, Starter, connected
from .table import Line, Sample

MACHINES: Final = 4
POLL_SECONDS: Final = 1.0
"""The pause between the kubelet's polls of its containers."""
READY: Final = ("until Ready", "s")


@dataclasses.dataclass(frozen=True)
class Plan:
    """The repetitions of the rows `one`, `twenty` and `busy`."""

    singles: int = 6
    bursts: int = 2
    crowded: int = 3


class Row:
    """Starts pods, and collects their figures."""

    def __init__(self, name: str, starter: Starter, said: Callable[[str], None]) -> None:
        self._name, self._starter, self._said = name, starter, said
        self._lab = starter.scene.lab
        self._machines = [each.name for each in self._lab.machines]
        injected = starter.dry_run(kinds.moved())
        self._pods = {TWIN: kinds.twin(), FLOOR: kinds.floor(injected), MOVED: kinds.moved()}
        self._traced = kinds.traced(injected)
        self._values: dict[str, dict[tuple[str, str], list[float]]] = {kind: defaultdict(list) for kind in KINDS}

    def one(self, plan: Plan) -> None:
        self._one_at_a_time(plan.singles)

    def twenty(self, plan: Plan) -> None:
        machines = list(itertools.islice(itertools.cycle(self._machines), 20))
        for kind in KINDS * plan.bursts:
            before = figures.host_cpu_ms()
            starts = self._starter.start(self._pods[kind], machines)
            spent = figures.host_cpu_ms() - before
            self._record(kind, starts)
            self._add(kind, {("the whole lab, for each pod", "CPU ms"): spent / len(starts)})
            self._starter.delete_all()

    def busy(self, plan: Plan) -> None:
        self._starter.start(kinds.neighbour(), self._machines)
        self._one_at_a_time(plan.crowded)

    def _one_at_a_time(self, repetitions: int) -> None:
        """Start every kind at the same evenly spread points between two polls of one kubelet.

        That point changes the result by up to a second. The previous pod marks a poll, because it became Ready in one.
        """
        machine = self._machines[-1:]
        (traced,) = (previous,) = self._starter.start(self._traced, machine)
        for turn, kind in itertools.product(range(repetitions), KINDS):
            point = previous.ready + POLL_SECONDS * (turn + 0.5) / repetitions
            time.sleep((point - time.time()) % POLL_SECONDS)
            (previous,) = self._starter.start(self._pods[kind], machine)
            self._record(kind, [previous])
        self._add(MOVED, figures.sidecar_steps(self._lab, traced))
        self._add(MOVED, figures.launcher(self._starter.scene, traced))

    def _record(self, kind: str, starts: Sequence[Start]) -> None:
        ready = max(each.ready - each.requested for each in starts)
        running = max(figures.running(self._lab, each) - each.requested for each in starts)
        self._said(f"{self._name}: {kind}: Ready after {ready:.2f} s")
        self._add(kind, {READY: ready, ("until the application runs", "s"): running})
        for each in starts:
            self._add(kind, figures.steps(self._lab, each) | figures.usage(each.pod))

    def _add(self, kind: str, found: figures.Figures) -> None:
        for key, value in found.items():
            self._values[kind][key].append(value)

    def lines(self) -> list[Line]:
        """Return each figure of the moved pod, beside each other kind that has it."""
        lines = []
        for key, values in self._values[MOVED].items():
            peers = [(Sample.of(self._values[kind][key]), kind) for kind in (FLOOR, TWIN) if key in self._values[kind]]
            lines += [Line(self._name, *key, Sample.of(values), *peer) for peer in peers or [(None, "")]]
        means = ", ".join(f"{kind} {statistics.mean(self._values[kind][READY]):.2f} s" for kind in KINDS)
        return [dataclasses.replace(lines[0], notes=(f"mean until Ready: {means}",)), *lines[1:]]


def _set_up(closing: contextlib.ExitStack) -> Starter:
    """Create a namespace with the secrets. Its first moved pods wait for the CA and fill caches, and do not count."""
    try:
        host.check()
        scene = Scene(prepare(closing, MACHINES), "startup")
    except host.UnavailableError as error:
        raise LeftOut(str(error)) from None
    closing.callback(scene.remove)
    scene.create()
    starter = closing.enter_context(connected(scene))
    starter.start(kinds.moved(), [each.name for each in scene.lab.machines])
    return starter


def main() -> int:
    with contextlib.ExitStack() as closing:
        starter = functools.cache(lambda: _set_up(closing))

        def run(measure: Callable[[Row, Plan], None], plan: Plan, said: Callable[[str], None]) -> list[Line]:
            starter().delete_all()
            row = Row(measure.__name__, starter(), said)
            measure(row, plan)
            return row.lines()

        rows = {each.__name__: functools.partial(run, each) for each in (Row.one, Row.twenty, Row.busy)}
        options = {field.name: positive for field in dataclasses.fields(Plan)}
        return run_rows(__doc__.partition("\n")[0], rows, Plan(), Plan(1, 1, 1), options, ["ours: the moved pod"])


if __name__ == "__main__":
    sys.exit(host.main(main))
