"""Row `thousand`: the time until one rotation has reached the last of 1,000 sidecars.

100 are real processes. The other 900 run the sidecar's client in three processes (workers/clients.py) and write real
files, because 1,000 processes would need 22 GiB.
"""

import dataclasses
import statistics
from collections.abc import Callable

import uvloop

from raftsafe.dev.harness import DevCluster

from ...fakes.sidecars import start_sidecars
from ..load import files, pods
from ..plan import DeliveryPlan
from ..table import Line, Sample
from . import cluster

KEY = "thousand"
REAL = 10
"""One sidecar in so many is a process of its own."""
PROCESSES = 3
PAUSE = 1.5
WARM_UP = 2


def run(plan: DeliveryPlan, said: Callable[[str], None]) -> list[Line]:
    real = plan.thousand // REAL
    with cluster.three() as made:
        api = dataclasses.replace(cluster.api(made), grant=pods.GRANT)
        port = api.ports[made.leader()]
        said(f"thousand: starting {real} processes and {plan.thousand - real} sidecars in {PROCESSES} more")
        names = [f"web-{number}" for number in range(real)]
        mounts = [str(each.mount) for each in start_sidecars(made, names, pods.NAMESPACE)]
        with pods.light(made, plan.thousand - real, PROCESSES) as (_, light):
            places = [pods.place(mount, KEY) for mount in (*mounts, *light)]
            said(f"thousand: {plan.turns} rotations")
            uvloop.run(files.rotate(api, port, KEY, places, range(1, 1 + WARM_UP), PAUSE))
            cpu = _processor(made)
            numbers = range(1 + WARM_UP, 1 + WARM_UP + plan.turns)
            found = uvloop.run(files.rotate(api, port, KEY, places, numbers, PAUSE))
            node_ms = 1000 * (_processor(made) - cpu) / plan.turns
    last, middle = (Sample.of(part(each.lags) for each in found) for part in (max, statistics.median))
    note = (
        f"{real} real processes, {plan.thousand - real} in {PROCESSES} processes with the sidecar's own code and files"
    )
    return [
        Line("thousand", f"1 rotation, {plan.thousand} sidecars: the last", "s", last, notes=(note,)),
        Line("thousand", f"1 rotation, {plan.thousand} sidecars: half of them", "s", middle),
        Line("thousand", "processor of all three nodes in one rotation", "ms", Sample.of([node_ms])),
    ]


def _processor(made: DevCluster) -> float:
    return sum(pods.cpu_seconds(made.node(name).pid) for name in made.names)
