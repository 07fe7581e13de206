"""Compares a moved pod with its twin, which has a Kubernetes Secret, while the cluster is in trouble. Prints a table.

During each trouble, a running pod reads its file and gets a change, a container crashes, and a new pod is created.
If a lab is running in RAFTSAFE_LAB, that lab and any store in it are used, and disturbed. It needs four machines.
Otherwise, a lab is started and removed.

Exit code 1 if the trouble does not show, a pod waits where it should not or reads a wrong value, the first finding of
`safe doctor` is not the cause, or anything does not recover by itself. Exit code 3: this machine cannot run the lab.
"""

import argparse
import contextlib
import sys
import time
from typing import Final

from ...lab import host
from ...lab.host import LabError
from ..applications.__main__ import prepare
from ..healing.store import Store
from . import crowding, outages
from .result import Result, table
from .row import Row
from .scene import Scene

MACHINES: Final = 4
TROUBLES: Final = {
    each.name: each
    for each in (
        crowding.Preemption,
        crowding.MemoryPressure,
        crowding.Burst,
        crowding.StarvedCpus,
        outages.Policies,
        outages.BlockedStore,
        outages.NoDns,
        outages.NoApiServer,
        outages.StoppedStore,
        outages.StoppedWebhook,
        outages.Reboot,
        outages.PowerCut,
    )
}


def run(store: Store, name: str) -> Result:
    scene = Scene(store, name)
    try:
        result = Row(TROUBLES[name](scene)).run()
        print(" | ".join(result.cells()), *result.violations(), sep="\n", flush=True)
        return result
    finally:
        scene.remove()


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.e2e.twins", description=__doc__)
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"of {', '.join(TROUBLES)} (default: all)")
    rows, began = parser.parse_args().rows or list(TROUBLES), time.monotonic()
    if unknown := set(rows) - set(TROUBLES):
        parser.error(f"there is no row {', '.join(sorted(unknown))}")
    host.check()
    with contextlib.ExitStack() as closing:
        store = prepare(closing, MACHINES)
        if len(store.lab.machines) < MACHINES:
            raise LabError(f"the running lab has fewer than {MACHINES} machines: set RAFTSAFE_LAB to start another")
        results = [run(store, name) for name in rows]
    violations = [line for each in results for line in each.violations()]
    print(f"\n{table(results)}", *(f"WRONG  {line}" for line in violations), sep="\n")
    print(f"{'FAILED' if violations else 'passed'} after {time.monotonic() - began:.0f} s")
    return int(bool(violations))


if __name__ == "__main__":
    sys.exit(host.main(main))
