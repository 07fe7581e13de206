"""Row `apply`: `safe apply` of many small secrets from a YAML file, beside `safe backup restore` of the same secrets.

Both are the real commands, from start to exit, each into a new store of three nodes.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster

from ..children import BenchError
from ..load import commands, pods
from ..plan import Plan
from ..table import Line, Sample
from . import cluster

SIZE = 64
"""Bytes of a value."""


class Cost(NamedTuple):
    """Seconds: elapsed, CPU time of the command, and CPU time of the three nodes together."""

    elapsed: float
    command: float
    nodes: float


def run(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    applied, restored = [], []
    with pods.memory() as folder:
        declared, key, backup = (str(folder / file) for file in ("secrets.yaml", "recovery.key", "store.backup"))
        Path(declared).write_text(declaration(plan.applied), "ascii")
        for number in range(plan.repetitions):
            said(f"apply: {number + 1} of {plan.repetitions}: {plan.applied} secrets")
            with cluster.three() as made:
                applied.append(_fill(made, plan.applied, "apply", "-f", declared))
                if not number:
                    _safe(made, "backup", "keygen", key)
                    _safe(made, "backup", "save", backup)
            with cluster.three() as made:
                restored.append(_fill(made, plan.applied, "backup", "restore", backup, "--recovery-key", key))
    words = ("elapsed", "CPU time of the command", "CPU time of the nodes")
    return [
        Line("apply", f"safe apply of {plan.applied} secrets, {what}", "s", Sample(ours), Sample(theirs), "restore")
        for what, ours, theirs in zip(words, zip(*applied, strict=True), zip(*restored, strict=True), strict=True)
    ]


def name(number: int) -> str:
    return f"bench/s-{number:06}"


def value() -> str:
    """Return a random value. It starts with a letter, so that YAML reads it as a string."""
    return "v" + os.urandom(SIZE // 2).hex()[1:]


def declaration(count: int) -> str:
    """Each secret has one random value and one grant."""
    entries = (f"  {name(number)}:\n    value: {value()}\n    for: [bench/web]\n" for number in range(count))
    return "secrets:\n" + "".join(entries)


def _safe(made: DevCluster, *arguments: str) -> commands.Spent:
    return commands.run((*programs.command("safe"), *arguments), programs.clean(os.environ) | made.client_env())


def _fill(made: DevCluster, count: int, *arguments: str) -> Cost:
    """Raises BenchError unless every node has the secrets afterwards."""
    pids = cluster.api(made).pids
    before = sum(map(pods.cpu_seconds, pids))
    spent = _safe(made, *arguments)
    made.wait_applied()
    nodes = sum(map(pods.cpu_seconds, pids)) - before
    if (stored := min(status["secrets"] for status in made.status().values())) < count:
        raise BenchError(f"a node has {stored} of {count} secrets after safe {arguments[0]}")
    return Cost(spent.elapsed / 1000, spent.processor / 1000, nodes)
