"""Measures how long a moved pod takes until it is Ready, and where that time goes, beside its twin and the floor.

    python -m tests.bench.startup [--quick] [--json FILE] [--only ROW] [--singles N] [--bursts N] [--crowded N] [--held N]

The *twin* has a Kubernetes Secret. The *floor* is the twin with the moved pod's volumes and init containers, which do
nothing. The *classic* pod is the moved one in `mode: classic`, and the *probe* pod has a startup probe instead of the gate. Rows:
`one` pod, `twenty` at once, the pod of the `django` example, and one pod beside `busy` neighbours. The row `hold` is the
lasting cost of `hold=yes` for a node with 50 such pods. In the row `release`, the moved pod takes turns with a copy that
has the last release's sidecar image, which needs the full Git history. Both pods have this release's spec and store.

If a lab is running in RAFTSAFE_LAB, that lab and any store in it are used. Otherwise, a lab is started and removed.
Exit code 0 whatever the figures are, 1 if they could not be measured, 3 if this machine cannot run the lab.

The floor's containers have the real image, resources and security context.
"""

import contextlib
import dataclasses
import functools
import itertools
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from ..e2e.applications.__main__ import prepare
from ..e2e.twins.scene import Document, Scene
from ..lab import host
from .runner import LeftOut, positive, run_rows
from .starts import django, figures, hold, kinds, last_release
from .starts.kinds import CLASSIC, FLOOR, LAST_RELEASE, MOVED, PROBE, TWIN
from .starts.starter import Start, Starter, connected
from .table import Line, Sample

MACHINES: Final = 4
POLL_SECONDS: Final = 1.0
"""The pause between the kubelet's polls of its containers."""
ALTERNATIVES: Final = (CLASSIC, PROBE)
READY: Final = ("until Ready", "s")
RUNNING: Final = ("until the application runs", "s")


@dataclasses.dataclass(frozen=True)
class Plan:
    """The repetitions of the rows `one`, `django` and `release`, of `twenty`, and of `busy`, and the pods of `hold`."""

    singles: int = 6
    bursts: int = 2
    crowded: int = 3
    held: int = 50


class Row:
    """Starts pods, and collects their figures."""

    def __init__(self, name: str, starter: Starter, said: Callable[[str], None]) -> None:
        self._name, self._starter, self._said = name, starter, said
        self._lab = starter.scene.lab
        self._machines = [each.name for each in self._lab.machines]
        injected = starter.dry_run(kinds.moved())
        self._pods = {
            TWIN: kinds.twin(),
            FLOOR: kinds.floor(injected),
            MOVED: kinds.moved(),
            CLASSIC: kinds.classic(),
            PROBE: kinds.with_probe(injected),
        }
        self._traced = kinds.traced(injected)
        self._values: dict[str, dict[tuple[str, str], list[float]]] = defaultdict(lambda: defaultdict(list))

    def one(self, plan: Plan) -> None:
        self._one_at_a_time(plan.singles)

    def twenty(self, plan: Plan) -> None:
        machines = list(itertools.islice(itertools.cycle(self._machines), 20))
        for kind in [*self._pods] * plan.bursts:
            before = figures.host_cpu_ms()
            starts = self._starter.start(self._pods[kind], machines)
            spent = figures.host_cpu_ms() - before
            self._record(kind, starts)
            self._add(kind, {("the whole lab, for each pod", "CPU ms"): spent / len(starts)})
            self._starter.delete_all()

    def busy(self, plan: Plan) -> None:
        self._starter.start(kinds.neighbour(), self._machines)
        self._one_at_a_time(plan.crowded)

    def django(self, plan: Plan) -> None:
        try:
            pods = django.create(self._starter.scene)
            self._starter.start(pods[TWIN], self._machines[-1:])  # reads the image into the page cache
            for kind, start in self._spread_over_a_poll(pods, plan.singles):
                self._said(f"{self._name}: {kind}: Ready after {start.ready - start.requested:.2f} s")
                self._add(kind, {READY: start.ready - start.requested})
        finally:
            django.remove(self._starter.scene)

    def release(self, plan: Plan) -> None:
        injected = self._starter.dry_run(kinds.moved())
        current = injected["spec"]["initContainers"][0]["image"]
        pods = {
            MOVED: kinds.with_image(injected, current),
            LAST_RELEASE: kinds.with_image(injected, last_release.load_sidecar(self._lab)),
        }
        for pod in pods.values():
            (first,) = self._starter.start(pod, self._machines[-1:])  # reads the image into the page cache
            self._starter.delete(first)
        for kind, start in self._spread_over_a_poll(pods, plan.singles):
            self._record(kind, [start])

    def _one_at_a_time(self, repetitions: int) -> None:
        for kind, start in self._spread_over_a_poll(self._pods, repetitions):
            self._record(kind, [start])
        (traced,) = self._starter.start(self._traced, self._machines[-1:])
        self._add(MOVED, figures.sidecar_steps(self._lab, traced))
        self._add(MOVED, figures.launcher(self._starter.scene, traced))

    def _spread_over_a_poll(self, pods: Mapping[str, Document], repetitions: int) -> Iterator[tuple[str, Start]]:
        """Start every kind at the same evenly spread points between two polls of one kubelet.

        That point changes the result by up to a second. A pod without probes marks a poll, because it is Ready in one.
        """
        machine = self._machines[-1:]
        for turn, kind in itertools.product(range(repetitions), pods):
            (marker,) = self._starter.start(kinds.marker(), machine)
            point = marker.ready + POLL_SECONDS * (turn + 0.5) / repetitions
            time.sleep((point - time.time()) % POLL_SECONDS)
            (start,) = self._starter.start(pods[kind], machine)
            yield kind, start
            self._starter.delete(start)  # the machine does not have the CPU for the requests of all repetitions

    def _record(self, kind: str, starts: Sequence[Start]) -> None:
        ready = max(each.ready - each.requested for each in starts)
        running = max(figures.running(self._lab, each) - each.requested for each in starts)
        self._said(f"{self._name}: {kind}: Ready after {ready:.2f} s")
        self._add(kind, {READY: ready, RUNNING: running})
        for each in starts if kind not in ALTERNATIVES else ():
            self._add(kind, figures.steps(self._lab, each) | figures.usage(each.pod))

    def _add(self, kind: str, found: figures.Figures) -> None:
        for key, value in found.items():
            self._values[kind][key].append(value)

    def lines(self) -> list[Line]:
        """Return each figure of the moved pod beside those of its peers, and then those of the alternatives."""
        lines = [*self._beside(MOVED, (FLOOR, TWIN, LAST_RELEASE), self._name)]
        for kind in ALTERNATIVES:
            lines += self._beside(kind, (TWIN,), f"{self._name}, {kind}")
        ready = {kind: values[READY] for kind, values in self._values.items() if READY in values}
        means = ", ".join(f"{kind} {statistics.mean(values):.2f} s" for kind, values in ready.items())
        return [dataclasses.replace(lines[0], notes=(f"mean until Ready: {means}",)), *lines[1:]]

    def _beside(self, kind: str, others: Sequence[str], row: str) -> Iterator[Line]:
        for key, values in self._values[kind].items():
            peers = [(Sample.of(self._values[other][key]), other) for other in others if key in self._values[other]]
            yield from (Line(row, *key, Sample.of(values), *peer) for peer in peers or [(None, "")])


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

        measures = (Row.one, Row.twenty, Row.django, Row.release, Row.busy)
        rows = {each.__name__: functools.partial(run, each) for each in measures}
        rows["hold"] = lambda plan, said: hold.measure(starter(), plan.held, said)
        options = {field.name: positive for field in dataclasses.fields(Plan)}
        return run_rows(__doc__.partition("\n")[0], rows, Plan(), Plan(1, 1, 1, 2), options, ["ours: the moved pod"])


if __name__ == "__main__":
    sys.exit(host.main(main))
