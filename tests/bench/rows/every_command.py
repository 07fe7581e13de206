"""Row `commands` of beside_release.py: each command that reads or writes secrets, in a small and in a large store.

Both versions' stores run at once, and take turns at each command, so a change in the machine's speed affects both.
"""

import contextlib
import dataclasses
import json
import os
import shlex
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from raftsafe.dev import programs

from ...process.upgrade.builds import Build
from .. import table
from ..children import BenchError
from ..load import commands, pods
from ..table import Line, Sample
from . import bulk

ROW: Final = "commands"
ONE_TURN: Final = Path(__file__).parents[1] / "workers" / "one_turn.py"
FIELDS: Final = 50
"""Fields of the secret that is written from a .env file, a JSON file or a directory."""
COMMANDS: Final = {
    "apply all, new": "apply -f {inputs}/first.yaml",
    "apply all, unchanged": "apply -f {inputs}/first.yaml",
    "apply all, --dry-run": "apply -f {inputs}/second.yaml --dry-run",
    "apply all, changed": "apply -f {inputs}/second.yaml",
    "backup keygen": "backup keygen {own}/key",
    "backup save": "backup save {own}/backup",
    "backup verify": "backup verify {own}/backup --recovery-key {own}/key",
    "apply all, Kubernetes Secrets": "apply -f {inputs}/kubernetes.yaml",
    "backup restore, --dry-run": "backup restore {own}/backup --recovery-key {own}/key --replace --dry-run",
    "backup restore": "backup restore {own}/backup --recovery-key {own}/key --replace --yes",
    "list": "list",
    "list --json": "list --json",
    "list --for": "list --for bench/web",
    "status": "status",
    "sidecars": "sidecars",
    "get": "get {one}",
    "get --reveal": "get {one} --reveal --json",
    "history": "history {one}",
    "explain": "explain bench/web {one}",
    "rollout status": "rollout status {one}",
    "run": "run '{one}:value as VALUE' -- true",
    # The version shows that three of the commands above have written the secret, and that the others have not.
    "put": "put {one} --file {inputs}/value --if-version 4",
    "patch": "patch {one} --from-file value={inputs}/patched",
    "rollback": "rollback {one}",
    "grant": "grant {one} bench/api",
    "revoke": "revoke {one} bench/api",
    "delete": "delete {one}",
    "undelete": "undelete {one}",
    "purge": "purge {one} --yes",
    "put --from-env-file": "put bench/env --from-env-file {inputs}/fields.env",
    "put --from-json": "put bench/json --from-json {inputs}/fields.json",
    "put --from-dir": "put bench/directory --from-dir {inputs}/fields",
    "put --generate": "put bench/generated --generate key=bytes:32 --rotate-every 30d",
    "rotate": "rotate bench/generated",
    "seal": "seal bench/sealed --from-env-file {inputs}/fields.env",
    "delete a tenth": "delete {tenth}",
    "undelete a tenth": "undelete {tenth}",
    "purge a tenth": "purge {tenth} --yes",
}
"""The command lines, in the order in which they run. Both versions must accept them."""


class Cost(NamedTuple):
    """Milliseconds: elapsed, CPU time of the command, and CPU time of the three nodes together."""

    elapsed: float
    client: float
    store: float


class Store(NamedTuple):
    """A running store of one version, with that version's `safe` and a folder for the files that it writes."""

    safe: Sequence[str]
    env: Mapping[str, str]
    pids: Sequence[int]
    folder: Path


Costs = dict[tuple[str, int, str], list[Cost]]
"""The cost in each turn, by command, number of secrets and version."""


def measure(
    built: Mapping[str, Build], sizes: Sequence[int], turns: int, deadline: float, said: Callable[[str], None]
) -> list[Line]:
    """`built` has our version first. No further turn starts if it would end after the monotonic time `deadline`."""
    costs: Costs = defaultdict(list)
    for turn in range(turns):
        began = time.monotonic()
        order = dict(reversed(list(built.items()))) if turn % 2 else built
        for size in sizes:
            said(f"{ROW}: turn {turn + 1} of at most {turns}: {size} secrets")
            for command, version, cost in _run_all(order, size):
                costs[command, size, version].append(cost)
        now = time.monotonic()
        if now + (now - began) > deadline:
            break
    return _lines(costs, sizes, *built)


def _run_all(built: Mapping[str, Build], size: int) -> Iterator[tuple[str, str, Cost]]:
    """Run every command in a new store of each version. Yield the command, the version and the cost."""
    one = bulk.name(size - 1)
    tenth = " ".join(bulk.name(number) for number in range(size // 10))
    with pods.memory() as inputs, contextlib.ExitStack() as stack:
        _write_inputs(inputs, size)
        stores = {version: stack.enter_context(_store(build)) for version, build in built.items()}
        for command, template in COMMANDS.items():
            for version, store in stores.items():
                folders = {"inputs": shlex.quote(str(inputs)), "own": shlex.quote(str(store.folder))}
                arguments = shlex.split(template.format(one=one, tenth=tenth, **folders))
                yield command, version, _cost(store, arguments)


def _write_inputs(folder: Path, size: int) -> None:
    fields = {f"FIELD_{number}": bulk.value() for number in range(FIELDS)}
    manifests = (
        f"apiVersion: v1\nkind: Secret\nmetadata:\n  namespace: {namespace}\n  name: {name}\n"
        f"stringData:\n  value: {bulk.value()}\n"
        for namespace, name in (bulk.name(number).split("/") for number in range(size))
    )
    files = {
        "first.yaml": bulk.declaration(size),
        "second.yaml": bulk.declaration(size),
        "kubernetes.yaml": "---\n".join(manifests),
        "value": bulk.value(),
        "patched": bulk.value(),
        "fields.env": "".join(f"{field}={value}\n" for field, value in fields.items()),
        "fields.json": json.dumps(fields),
        **{f"fields/{field}": value for field, value in fields.items()},
    }
    (folder / "fields").mkdir()
    for name, text in files.items():
        (folder / name).write_text(text, "ascii")


@contextlib.contextmanager
def _store(build: Build) -> Iterator[Store]:
    """The worker keeps its store until its standard input is closed."""
    safe = build.commands["safe"]
    python, source, _ = safe
    with (
        pods.memory() as folder,
        subprocess.Popen(
            [python, "-I", ONE_TURN, "store"], cwd=source, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as process,
    ):
        assert process.stdout is not None
        line = process.stdout.readline()
        if not line:
            raise BenchError(f"the store of {source} did not start")
        started = json.loads(line)
        # Some commands also ask Kubernetes, and must not find the user's cluster.
        env = programs.clean(os.environ) | started["env"] | {"KUBECONFIG": os.devnull}
        yield Store(safe, env, started["pids"], folder)


def _cost(store: Store, arguments: Sequence[str]) -> Cost:
    before = sum(map(_cpu_ms, store.pids))
    spent = commands.run((*store.safe, *arguments), store.env)
    return Cost(spent.elapsed, spent.processor, sum(map(_cpu_ms, store.pids)) - before)


def _cpu_ms(pid: int) -> float:
    """Read the clock that clock_getcpuclockid(3) gives for a process. The ticks of /proc are longer than a put."""
    return 1000 * time.clock_gettime(~pid << 3 | 2)


def _lines(costs: Costs, sizes: Sequence[int], ours: str, release: str) -> list[Line]:
    """Return the elapsed times. A second table, in the notes, has each figure's ratio and its growth."""

    def sample(command: str, size: int, version: str, figure: str) -> Sample:
        return Sample.of(getattr(cost, figure) for cost in costs[command, size, version])

    heading = ["command"]
    for figure in Cost._fields:
        heading += [*(f"{figure}, {size}" for size in sizes), "growth"]
    rows = [heading]
    lines = []
    for command in COMMANDS:
        rows.append([command])
        for figure in Cost._fields:
            own = [sample(command, size, ours, figure) for size in sizes]
            released = [sample(command, size, release, figure) for size in sizes]
            rows[-1] += _cells(own, released)
        for size in sizes:
            took, took_there = (sample(command, size, version, "elapsed") for version in (ours, release))
            turns = {version: [cost._asdict() for cost in costs[command, size, version]] for version in (ours, release)}
            what = f"{command}, {size} secrets"
            lines.append(Line(ROW, what, "ms", took, took_there, release, extra={"turns": turns}))
    legend = f"ms (ratio to {release}); client and store are CPU time; growth is a factor (that of {release})"
    return [*lines[:-1], dataclasses.replace(lines[-1], notes=(legend, *table.align(rows)))]


def _cells(own: Sequence[Sample], released: Sequence[Sample]) -> list[str]:
    """Return our median and the ratio at each size, and then the growth of both from the first size to the last."""
    pairs = zip(own, released, strict=True)
    at_sizes = [f"{table.number(ours.median)} ({ours.median / theirs.median:.2f})" for ours, theirs in pairs]
    own_growth, released_growth = (samples[-1].median / samples[0].median for samples in (own, released))
    return [*at_sizes, f"{own_growth:.1f} ({released_growth:.1f})"]
