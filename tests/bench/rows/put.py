"""Row `put`: PUTs over HTTPS to three nodes, beside etcd: 64 clients, and one.

Both sides: TLS for clients and peers, fsync, keep-alive, the same generator, values and keys; new clusters for every
repetition, one at a time.
"""

import asyncio
import collections
import contextlib
import dataclasses
import statistics
import time
from collections.abc import Callable, Iterator, Mapping

import uvloop

from raftsafe.node.crypto.identity import create_identity

from ...fakes.reserved_port import reserved_ports
from ..children import BenchError, Child, disk, stop_all
from ..load import wrk
from ..load.api import OK, Api, Safe, client_context
from ..load.wire import Wire
from ..peers import etcd
from ..plan import CALLERS, SIZES, Plan
from ..table import Line, Sample
from ..tools import Missing, need
from . import cluster, raft


@dataclasses.dataclass(frozen=True)
class Floor:
    """Three nodes that do less than ours: the module of their process, which part of it, and what is in it."""

    module: str
    part: str
    what: str


FLOORS: Mapping[str, Floor] = {
    "floor: HTTP": Floor(
        "workers.floor", "", "the library of the admin API with TLS, and a handler that answers at once"
    ),
    "floor: + Raft": Floor("workers.parts", "raft", "the same, and the body replicated as it came by our Raft"),
    "floor: + JSON, sealing": Floor(
        "workers.parts", "sealed", "the same, and JSON taken apart, the value sealed, a command made"
    ),
    "floor: + store": Floor("workers.parts", "store", "the same, and the command applied by the store of each node"),
}
"""What is left of the admin API after the last: who asks, whether he may, limits, repeats, sidecars, the audit log."""
SINGLE = 64
"""Bytes of the values that one client puts."""

Figures = dict[str, list[float]]


def run(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    generator = need("wrk", "wrk", said)
    note = ""
    try:
        program = need("etcd", "etcd-server", said)
    except Missing as error:
        program, note = "", f"no peer: {error}"
        said(note)
    mine: Figures = collections.defaultdict(list)
    theirs: Figures = collections.defaultdict(list)
    floors: dict[str, Figures] = {name: collections.defaultdict(list) for name in FLOORS}
    for repetition in range(plan.repetitions):
        said(f"put: repetition {repetition + 1} of {plan.repetitions}")
        with cluster.three() as made:
            measure(generator, cluster.api(made), made.leader(), plan, mine)
        for name, figures in floors.items():
            with floor(FLOORS[name]) as api:
                rates(generator, api, plan, figures)
        if program:
            with disk() as folder, etcd.cluster(program, folder) as api:
                measure(generator, api, etcd.leader(api), plan, theirs)
    lines = _lines(mine, theirs, note)
    return lines + [line for name, figures in floors.items() for line in _floor_lines(name, figures, theirs)]


@contextlib.contextmanager
def floor(which: Floor) -> Iterator[Safe]:
    """Its three processes, once they serve."""
    with disk() as folder, contextlib.ExitStack() as stack:
        create_identity(folder / "identity", "bench")
        (folder / "token").write_text("x" * 900, "ascii")
        children: dict[str, Child] = {}
        stack.callback(stop_all, children)
        free = reserved_ports(2 * len(raft.NAMES))
        ports, peers = (dict(zip(raft.NAMES, some, strict=True)) for some in (free[::2], free[1::2]))
        common = {"cluster": raft.CLUSTER, "peers": peers, "identity": str(folder / "identity"), "part": which.part}
        for name, port in ports.items():
            options = {**common, "name": name, "port": port, "data": str(folder / name)}
            children[name] = Child(which.module, options, folder / f"{name}.log")
        for child in children.values():
            child.ask("state")  # answered once it listens
        raft.leader(children)
        pids = tuple(child.process.pid for child in children.values())
        yield Safe(ports, client_context(folder / "identity" / "server-ca.crt"), folder / "token", pids=pids)


def measure(generator: str, api: Api, leader: str, plan: Plan, out: Figures) -> None:
    """One repetition against one cluster."""
    rates(generator, api, plan, out, leader)
    followers = [("follower", name) for name in api.ports if name != leader]
    for place, name in (("leader", leader), *followers[:1]):
        out[f"single {place}"].append(uvloop.run(single(api, api.ports[name], plan.singles)))


def rates(generator: str, api: Api, plan: Plan, out: Figures, leader: str = "") -> None:
    for size in SIZES:
        wrk.warm_up(generator, api, CALLERS, size, plan.warm_up)
        found = wrk.run(generator, api, CALLERS, size, plan.seconds)
        out[f"{size} rate"].append(found.rate)
        out[f"{size} p50"].append(found.p50)
        out[f"{size} p99"].append(found.p99)
        out[f"{size} cpu"].append(sum(found.cpu))
        if leader:
            out[f"{size} cpu leader"].append(found.cpu[list(api.ports).index(leader)])


async def single(api: Api, port: int, count: int) -> float:
    """Median latency of one client on a warm connection, ms."""
    wire = await Wire.dial(port, api.context)
    times = []
    for number in range(count + count // 4):
        request = api.put(f"single-{number}", SINGLE)
        begin = time.perf_counter()
        status, _ = await wire.ask(request)
        times.append(time.perf_counter() - begin)
        if status != OK:
            raise BenchError(f"a PUT to {api.kind} was answered with {status}")
    wire.close()
    await asyncio.sleep(0)
    return statistics.median(times[count // 4 :]) * 1000


def _floor_lines(name: str, figures: Figures, theirs: Figures) -> list[Line]:
    out = []
    for size in SIZES:
        for part, unit in (("rate", "/s"), ("cpu", "us")):
            key, what = f"{size} {part}", "" if part == "rate" else ", CPU of the three a PUT"
            peer = Sample.of(theirs[key]) if theirs else None
            notes = (f"{name}: {FLOORS[name].what}",) if size == SIZES[0] and part == "rate" else ()
            out.append(Line("put", f"{name}, {size} B{what}", unit, Sample.of(figures[key]), peer, "etcd", notes))
    return out


def _lines(mine: Figures, theirs: Figures, note: str) -> list[Line]:
    ours = {what: Sample.of(values) for what, values in mine.items()}
    peer = {what: Sample.of(values) for what, values in theirs.items()}
    notes = (note,) if note else ()
    out = []
    for size in SIZES:
        what = f"{size} rate"
        out.append(Line("put", f"{CALLERS} clients, {size} B", "/s", ours[what], peer.get(what), "etcd", notes))
        for part in ("p50", "p99"):
            key = f"{size} {part}"
            out.append(Line("put", f"{CALLERS} clients, {size} B, {part}", "ms", ours[key], peer.get(key), "etcd"))
        for part, where in (("cpu", "three nodes"), ("cpu leader", "leader")):
            key, text = f"{size} {part}", f"{CALLERS} clients, {size} B, CPU of the {where} a PUT"
            out.append(Line("put", text, "us", ours[key], peer.get(key), "etcd"))
    for place in ("leader", "follower"):
        what = f"single {place}"
        text = f"1 client at the {place}, {SINGLE} B, median"
        out.append(Line("put", text, "ms", ours[what], peer.get(what), "etcd"))
    return out
