"""Measures one figure in a new store, and prints it. beside_release.py runs this file with the code of each version.

With `store`, it measures nothing, and only keeps a store running. The imports are absolute, so that they find
that version's product and its benchmarks.
"""

import json
import statistics
import sys

from tests.bench.load import wrk
from tests.bench.plan import DeliveryPlan
from tests.bench.rows import cluster, sidecars, swap
from tests.bench.rows.vault_puts import CALLERS, RATE_LIMIT
from tests.bench.runner import said
from tests.bench.tools import need

VALUE_BYTES = 64
SECONDS = 4.0


def puts_per_second() -> float:
    generator = need("wrk", "wrk", said)
    with cluster.three(SAFE_ADMIN_RATE=RATE_LIMIT) as store:
        api = cluster.api(store)
        wrk.warm_up(generator, api, CALLERS, VALUE_BYTES, 1.0)
        return wrk.run(generator, api, CALLERS, VALUE_BYTES, SECONDS).rate


def delivery_ms() -> float:
    plan = DeliveryPlan(repetitions=1, rotations=20, warm_up=3)
    by_count = swap._ours(plan, (1,), said)
    ((_, from_sending),) = by_count[1]
    return statistics.median(from_sending)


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
