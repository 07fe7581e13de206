"""Measures one figure in a new store, and prints it. beside_release.py runs this file with the code of each version.

With `store`, it measures nothing, and only keeps a store running. The imports are absolute, so that they find
that version's product and its benchmarks.
"""

import dataclasses
import json
import statistics
import sys

import uvloop

from tests.bench.load import files, pods, wrk
from tests.bench.rows import cluster, sidecars
from tests.bench.rows.vault_puts import CALLERS, RATE_LIMIT
from tests.bench.runner import said
from tests.bench.tools import need
from tests.fakes.sidecars import start_sidecars

VALUE_BYTES = 64
SECONDS = 4.0
KEY = "swap"
WARM_UP_PUTS = 3
TIMED_PUTS = 20
PAUSE_SECONDS = 0.2


def puts_per_second() -> float:
    generator = need("wrk", "wrk", said)
    with cluster.three(SAFE_ADMIN_RATE=RATE_LIMIT) as store:
        api = cluster.api(store)
        wrk.warm_up(generator, api, CALLERS, VALUE_BYTES, 1.0)
        return wrk.run(generator, api, CALLERS, VALUE_BYTES, SECONDS).rate


def delivery_ms() -> float:
    numbers = range(1, 1 + WARM_UP_PUTS + TIMED_PUTS)
    with cluster.three() as store:
        api = dataclasses.replace(cluster.api(store), grant=pods.GRANT)
        port = api.ports[store.leader()]
        (sidecar,) = start_sidecars(store, ["web-0"], pods.NAMESPACE)
        rotations = uvloop.run(files.rotate(api, port, KEY, [pods.place(sidecar.mount, KEY)], numbers, PAUSE_SECONDS))
    return statistics.median(1000 * each.whole[0] for each in rotations[WARM_UP_PUTS:])


def sidecar_kib() -> float:
    return sidecars.median(sidecars.measure()).pss


def keep_store() -> None:
    """Print how to reach a new store and the IDs of its processes, and stop it at the end of standard input."""
    with cluster.three() as store:
        print(json.dumps({"env": store.client_env(), "pids": cluster.api(store).pids}), flush=True)
        sys.stdin.read()


FIGURES = {"puts": puts_per_second, "delivery": delivery_ms, "sidecar": sidecar_kib}

if __name__ == "__main__":
    if sys.argv[1] == "store":
        keep_store()
    else:
        print(FIGURES[sys.argv[1]]())
