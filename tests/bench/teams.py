"""Measures how much one team's flood of writes delays the deliveries of another, and prints one table.

    python -m tests.bench.teams [--quick] [--json FILE] [--only ROW]... [--rotations N] [--pods N] [--singles N]

Rows: small, large, refused. The team `bench` writes from many service accounts, through all nodes, as fast as it gets
answers, and ignores Retry-After; its own pods receive what it writes. In `refused` it has no rights. Meanwhile the team
`shop` rotates one secret. The lag is the time from sending that request until the pod has the file, measured before
and after the flood too. Wants a machine that does nothing else.
"""

import asyncio
import base64
import contextlib
import dataclasses
import functools
import json
import multiprocessing
import os
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import uvloop

from raftsafe.dev.harness import DevCluster
from raftsafe.install import installation
from raftsafe.node.api.pacing import FAVOR_SECONDS

from ..fakes.sidecars import start_sidecars
from .load import files, pods
from .load.api import OK, Safe, client_context, request
from .load.wire import Broken, NotSent, Wire
from .rows import cluster
from .runner import positive, run_rows
from .table import Line, Sample

ACCOUNTS, KEYS = 8, 4
PAUSE, RAMP = 0.15, 2.0
"""Seconds between two rotations, and for the flood to reach its pace."""
MARGIN = 1.5
"""Seconds by which a pause outlasts the pacing, so that the flood is back at full speed."""


@dataclasses.dataclass(frozen=True)
class Plan:
    rotations: int = 40
    pods: int = 20
    singles: int = 5


class Shop(Safe):
    def put_value(self, key: str, value: bytes) -> bytes:
        return put(f"shop/{key}", self.token, value)


def put(name: str, token: str, value: bytes) -> bytes:
    body = {"fields": {"value": base64.b64encode(value).decode()}, "grants": [f"{name.partition('/')[0]}/*"]}
    return request("PUT", f"/v1/secrets/{name}", {"Authorization": f"Bearer {token}"}, json.dumps(body).encode())


def editor(made: DevCluster, namespace: str, account: str, where: str) -> str:
    """The token of a service account that is an editor in the namespace `where`."""
    made.issuer.api.bind("raftsafe-editor", f"system:serviceaccount:{namespace}:{account}", where)
    return made.issuer.token(namespace, account, audience=installation.ADMIN_AUDIENCE, lifetime=3600)


def flood(ports: list[int], ca_file: Path, requests: list[bytes], writers: int, counts: Any) -> None:
    """In a process of its own, until that is ended. `counts`: accepted and refused requests."""
    context = client_context(ca_file)

    async def write(number: int) -> None:
        while True:
            with contextlib.suppress(Broken, NotSent, OSError):
                wire = await Wire.dial(ports[number % len(ports)], context)
                while True:
                    status, _ = await wire.ask(requests[number % len(requests)])
                    counts[status != OK] += 1

    async def everybody() -> None:
        await asyncio.gather(*map(write, range(writers)))

    uvloop.run(everybody())


@contextlib.contextmanager
def flooding(made: DevCluster, size: int, writers: int, where: str) -> Iterator[Any]:
    tokens = [editor(made, pods.NAMESPACE, f"job-{number}", where) for number in range(ACCOUNTS)]
    requests = [put(f"{pods.NAMESPACE}/k{n % KEYS}", token, os.urandom(size)) for n, token in enumerate(tokens)]
    spawn = multiprocessing.get_context("spawn")
    counts, ports = spawn.RawArray("q", 2), [node.admin for node in made.ports.nodes]
    process = spawn.Process(target=flood, args=(ports, made.folders.ca_file, requests, writers, counts), daemon=True)
    process.start()
    try:
        yield counts
    finally:
        process.kill()
        process.join()


def run(row: str, size: int, writers: int, where: str, plan: Plan, said: Callable[[str], None]) -> list[Line]:
    with cluster.three() as made, pods.light(made, plan.pods, 1):
        base, token_file = cluster.api(made), made.folders.tokens / "shop-ci"
        token_file.write_text(editor(made, "shop", "ci", "shop"), "ascii")
        shop, port = Shop(base.ports, base.context, token_file), base.ports[made.leader()]
        place, done = pods.place(start_sidecars(made, ["web"], "shop")[0].mount, "db"), 0

        def lags(count: int) -> list[float]:
            nonlocal done
            numbers, done = range(done + 1, done + 1 + count), done + count
            return [
                1000 * each.whole[0] for each in uvloop.run(files.rotate(shop, port, "db", [place], numbers, PAUSE))
            ]

        def rates(during: Callable[[], Any]) -> tuple[Any, list[float]]:
            before, began = list(counts), time.monotonic()
            found = during()
            return found, [(now - then) / (time.monotonic() - began) for now, then in zip(counts, before, strict=True)]

        def single(count: int) -> list[float]:
            return [lag for _ in range(count) for lag in (time.sleep(FAVOR_SECONDS + MARGIN) or lags(1))]

        lags(3)
        said(f"{row}: {plan.rotations} rotations before, during and after a flood from {writers} connections")
        alone, first_alone = lags(plan.rotations), single(plan.singles)
        with flooding(made, size, writers, where) as counts:
            for _ in range(100):  # until it has started, made its handshakes and used up its burst
                if sum(counts) >= 2 * writers:
                    break
                lags(1)
            lags(round(RAMP / PAUSE))
            beside, paced = rates(lambda: lags(plan.rotations))
            first, unpaced = [], []
            for _ in range(plan.singles):
                time.sleep(FAVOR_SECONDS + MARGIN / 2)
                _, unpaced = rates(lambda: time.sleep(MARGIN / 2))
                first += lags(1)
        time.sleep(RAMP)
        made.wait_applied()
        alone += lags(plan.rotations)
    ours, idle, late, idle_late = map(Sample.of, (beside, alone, first, first_alone))
    note = (
        f"{writers} connections, {size} B, {plan.pods} pods; accepted/refused a second: "
        f"{paced[0]:.1f}/{paced[1]:.0f} while shop rotates, {unpaced[0]:.1f}/{unpaced[1]:.0f} otherwise"
    )
    slow, idle_slow = (Sample.of([sorted(each)[len(each) * 9 // 10]]) for each in (beside, alone))
    return [
        Line(row, "lag beside the flood", "ms", ours, idle, "no flood", (note,)),
        Line(row, "its 90th percentile", "ms", slow, idle_slow, "no flood"),
        Line(row, "lag after a pause", "ms", late, idle_late, "no flood"),
    ]


ROWS = {
    "small": functools.partial(run, "small", 64, 256, pods.NAMESPACE),
    "large": functools.partial(run, "large", 1 << 20, 32, pods.NAMESPACE),
    "refused": functools.partial(run, "refused", 64, 256, "elsewhere"),
}

if __name__ == "__main__":
    fields = {"rotations": positive, "pods": positive, "singles": positive}
    sys.exit(run_rows("Measures isolation between teams; see the module.", ROWS, Plan(), Plan(15, 4, 1), fields))
