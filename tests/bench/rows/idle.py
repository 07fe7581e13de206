"""Rows `sidecar` and `node`: their memory and CPU use when idle."""

from collections.abc import Callable

from ..idle_nodes import idle_nodes
from ..plan import FootprintPlan
from ..table import Line, Sample
from . import sidecars as ten


def sidecars(_: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    said(f"sidecar: {ten.SIDECARS} beside one store, idle")
    memory = Sample.of(each.pss / 1024 for each in ten.measure())
    return [Line("sidecar", f"a sidecar, idle, Pss of {ten.SIDECARS}", "MiB", memory)]


def nodes(plan: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    said(f"node: idle for {plan.settle + plan.idle:g} s")
    found = idle_nodes(plan.idle, plan.settle).values()
    memory, used = Sample.of(each.pss for each in found), Sample.of(each.cpu for each in found)
    return [
        Line("node", "a node, idle, Pss", "MiB", memory),
        Line("node", "the same, processor", "%", used),
    ]
