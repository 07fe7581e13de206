"""Row `growth`: how a put, a node and its startup scale with the number of small secrets, and the error beyond the
store's limit.

Sizes beyond the limit are measured on nodes with a raised limit.
"""

import asyncio
import dataclasses
import json
import statistics
import time
from collections.abc import Callable, Sequence

import uvloop

from raftsafe.dev.issuer import ADMIN
from raftsafe.install import installation
from raftsafe.node.store.records import Limits

from ..children import BenchError
from ..idle_nodes import sizes
from ..load import pods
from ..load.api import Safe, client_context
from ..load.wire import Wire
from ..plan import CALLERS, Plan
from ..table import Line, Sample
from . import big

SIZE = 64
PUTS = 5000
"""Put again once all are there, to see what one costs then."""
SLOWEST = 200
"""Secrets a second that are loaded at the very least."""
CODE = "too_large"
HELD_UP = 503
"""A node answers so for a moment after the load."""
TRIES = 20


@dataclasses.dataclass(frozen=True)
class Found:
    """With `count` secrets: puts a second and us of processor that all nodes take for one; MiB of each node (Pss); s to
    start; MB of a snapshot, s that it takes and ms that it holds up the loop at worst."""

    count: int
    rate: float
    cpu: float
    memory: Sample
    start: Sample
    snapshot: float
    took: float
    stall: Sample


def run(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    found, refused = list[Found](), list[Line]()
    for count in plan.sizes:
        with big.three(max(count, Limits().secrets)) as nodes:
            said(f"growth: {count} secrets")
            found.append(measure(nodes, count, plan.repetitions, said))
            if count == Limits().secrets:
                refused.append(uvloop.run(refusal(nodes)))
    return [line for number, one in enumerate(found) for line in lines(one, found[:number])] + refused


def measure(nodes: big.Nodes, count: int, repetitions: int, said: Callable[[str], None]) -> Found:
    chief = nodes.children[nodes.leader()]
    chief.ask("load", big.READY + count / SLOWEST, count=count, size=SIZE, callers=big.LOADERS)
    rate, cpu = _puts(nodes, min(count, PUTS))
    shots = [chief.ask("snapshot", big.READY) for _ in range(repetitions)]
    for child in nodes.children.values():
        child.ask("snapshot", big.READY)
    memory = Sample.of(sizes(child.process.pid)["Pss"] / 1024 for child in nodes.children.values())
    follower = next(name for name, child in nodes.children.items() if child is not chief)
    size = max(path.stat().st_size for path in nodes.data(follower).rglob("snapshot-*")) / 1e6
    start = Sample.of(big.restart(nodes, follower, said) for _ in range(repetitions))
    took, stall = statistics.median(shot["seconds"] for shot in shots), Sample.of(shot["stall"] for shot in shots)
    return Found(count, rate, cpu, memory, start, size, took, stall)


def _puts(nodes: big.Nodes, count: int) -> tuple[float, float]:
    """Some of the secrets put again, by as many callers as the rows about puts have."""
    chief, pids = nodes.children[nodes.leader()], [child.process.pid for child in nodes.children.values()]
    before, puts, seconds = sum(map(pods.cpu_seconds, pids)), 0, 0.0
    while puts < PUTS:
        seconds += chief.ask("load", big.READY, count=count, size=SIZE, callers=CALLERS)["seconds"]
        puts += count
    return puts / seconds, (sum(map(pods.cpu_seconds, pids)) - before) * 1e6 / puts


async def refusal(nodes: big.Nodes) -> Line:
    """One secret more than the store takes, by the admin API."""
    token = nodes.issuer.token(*ADMIN, audience=installation.ADMIN_AUDIENCE, lifetime=600.0)
    token_file = nodes.folder / "token"
    token_file.write_text(token, "ascii")
    port = nodes.ports.nodes[0].admin
    api = Safe({nodes.names[0]: port}, client_context(nodes.folder / "identity" / "server-ca.crt"), token_file)
    for _ in range(TRIES):
        wire = await Wire.dial(port, api.context)  # a refusal may end the connection
        begin = time.perf_counter()
        status, body = await wire.ask(api.put("one-more", SIZE))
        wire.close()
        if status != HELD_UP:
            break
        await asyncio.sleep(1.0)
    took = 1000 * (time.perf_counter() - begin)
    told = body.decode("utf-8", "replace")
    if not 400 <= status < 500 or json.loads(body).get("code") != CODE:
        raise BenchError(f"a PUT beyond the limit was not refused with {CODE}: {status} {told}")
    what = f"one more than {Limits().secrets} secrets"
    return Line("growth", what, "ms", Sample.of([took]), notes=(f"answered with {status} {told}",))


def lines(one: Found, smaller: Sequence[Found]) -> list[Line]:
    """Compares each figure with that of the next smaller store."""
    before = smaller[-1] if smaller else None
    out = []
    for what, unit, read in WHATS:
        ours, peer = read(one), read(before) if before else None
        name = f"with {before.count}" if before else ""
        out.append(Line("growth", f"{one.count} x {SIZE} B: {what}", unit, ours, peer, name))
    return out


WHATS: tuple[tuple[str, str, Callable[[Found], Sample]], ...] = (
    (f"puts of {CALLERS} callers", "/s", lambda found: Sample.of([found.rate])),
    ("CPU of the three nodes a put", "us", lambda found: Sample.of([found.cpu])),
    ("memory of a node, Pss", "MiB", lambda found: found.memory),
    ("start", "s", lambda found: found.start),
    ("snapshot", "MB", lambda found: Sample.of([found.snapshot])),
    ("taking it", "s", lambda found: Sample.of([found.took])),
    ("worst stall meanwhile", "ms", lambda found: found.stall),
)
