"""Row `put` of footprint.py: PUTs from 64 clients and from one, compared with three etcd nodes and a Kubernetes API
server under the same load. The row `put` of write.py shows where our time goes.
"""

import collections
import dataclasses
from collections.abc import Callable

from ..children import BenchError, disk
from ..peers import apiserver, etcd
from ..plan import CALLERS, FootprintPlan
from ..runner import LeftOut
from ..table import Line, Sample
from ..tools import need
from . import cluster
from .put import SINGLE, Figures, measure

ETCD, KUBE = "etcd", "Kubernetes API"
RATE, ALONE = f"{SINGLE} rate", "single leader"


def run(plan: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    generator = need("wrk", "wrk", said)
    figures: dict[str, Figures] = {name: collections.defaultdict(list) for name in ("ours", ETCD, KUBE)}
    notes: dict[str, str] = {}
    for repetition in range(plan.put.repetitions):
        said(f"put: repetition {repetition + 1} of {plan.put.repetitions}")
        with cluster.three() as made:
            measure(generator, cluster.api(made), made.leader(), plan.put, figures["ours"])
        for name, peer in {ETCD: _etcd, KUBE: _kube}.items():
            try:
                if name not in notes:
                    for what, values in peer(generator, plan, said).items():
                        figures[name][what] += values
            except (LeftOut, BenchError) as reason:
                notes[name] = f"no {name}: {reason}"
                said(notes[name])
    return lines(figures, tuple(notes.values()))


def _etcd(generator: str, plan: FootprintPlan, said: Callable[[str], None]) -> Figures:
    out: Figures = collections.defaultdict(list)
    program = need("etcd", "etcd-server", said)
    with disk() as folder, etcd.cluster(program, folder) as api:
        measure(generator, api, etcd.leader(api), plan.put, out)
    return out


def _kube(generator: str, plan: FootprintPlan, said: Callable[[str], None]) -> Figures:
    out: Figures = collections.defaultdict(list)
    with disk() as folder, apiserver.server(folder, said) as made:
        api = apiserver.api(made)
        measure(generator, api, next(iter(api.ports)), plan.put, out)
    return out


def lines(figures: dict[str, Figures], notes: tuple[str, ...]) -> list[Line]:
    """Ours beside each peer that could be measured; alone if there was none."""
    rate, alone = Sample.of(figures["ours"][RATE]), Sample.of(figures["ours"][ALONE])
    many, one = f"{CALLERS} clients, {SINGLE} B", f"1 client, {SINGLE} B"
    out = []
    for name in (ETCD, KUBE):
        if found := figures[name][RATE]:
            out.append(Line("put", many, "/s", rate, Sample.of(found), name))
    if found := figures[KUBE][ALONE]:
        out.append(Line("put", one, "ms", alone, Sample.of(found), KUBE))
    if not out:
        out = [Line("put", many, "/s", rate), Line("put", one, "ms", alone)]
    return [*out[:-1], dataclasses.replace(out[-1], notes=notes)]
