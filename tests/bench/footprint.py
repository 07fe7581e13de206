"""Measures what a pod, a node, a command and a put cost, and prints one table.

    python -m tests.bench.footprint [--quick] [--json FILE] [--only ROW]... [--commands N] [--safe PATH]

Rows: injected, sidecar, node, control, images, list, get, version, put, write, write-direct. A row is skipped, with the
reason, if it lacks something. `injected`, `list`, `get` and `write` need KUBECONFIG, for a cluster with an installed
store. `control`, and the comparison of `put` with Kubernetes, need KUBE_APISERVER: the path of a kube-apiserver, or a
command that starts one.
`images` needs the built images. `--safe` names the command for `list`, `get` and `version`, such as that of a wheel in
a virtual environment of its own. Run it as root on an idle host. `--quick` is too short for reliable figures. The exit
code is 0 whatever the figures are, and 1 if a row could not be measured.
"""

import sys
from collections.abc import Callable, Mapping

from .plan import FOOTPRINT, FOOTPRINT_QUICK, FootprintPlan
from .rows import commands, control, idle, images, injected, puts, write_command
from .runner import positive, run_rows
from .table import Line

Row = Callable[[FootprintPlan, Callable[[str], None]], list[Line]]
ROWS: Mapping[str, Row] = {
    "injected": injected.run,
    "sidecar": idle.sidecars,
    "node": idle.nodes,
    "control": control.run,
    "images": images.run,
    "list": commands.listing,
    "get": commands.getting,
    "version": commands.version,
    "put": puts.run,
    "write": write_command.by_kubeconfig,
    "write-direct": write_command.direct,
}


def main() -> int:
    fields = {"commands": positive, "safe": str}
    return run_rows("Measures what everything costs; see the module.", ROWS, FOOTPRINT, FOOTPRINT_QUICK, fields)


if __name__ == "__main__":
    sys.exit(main())
