"""Measures what a pod, a node, a command and a put cost, and prints one table.

    python -m tests.bench.footprint [--quick] [--json FILE] [--only ROW]...

Rows: injected, sidecar, node, control, images, list, version, put. Each starts what it needs, or says why it is left
out: `injected` and `list` want KUBECONFIG, a cluster with an installed store; `control` and the Kubernetes peer of `put`
want KUBE_APISERVER, the path of a kube-apiserver or a command that starts one; `images` wants them built. Wants root and
a machine that does nothing else. `--quick` shows that it all works, its figures say little. Exit code 0 whatever the
figures are, 1 if a row could not be measured.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping

from .plan import FOOTPRINT, FOOTPRINT_QUICK, FootprintPlan
from .rows import commands, control, idle, images, injected, puts
from .runner import run_rows
from .table import Line

Row = Callable[[FootprintPlan, Callable[[str], None]], list[Line]]
ROWS: Mapping[str, Row] = {
    "injected": injected.run,
    "sidecar": idle.sidecars,
    "node": idle.nodes,
    "control": control.run,
    "images": images.run,
    "list": commands.listing,
    "version": commands.version,
    "put": puts.run,
}


def main() -> int:
    return run_rows("Measures what everything costs; see the module.", ROWS, FOOTPRINT, FOOTPRINT_QUICK)


if __name__ == "__main__":
    sys.exit(main())
