"""Measures delivery and prints one table.

    python -m tests.bench.delivery [--quick] [--json FILE] [--only ROW]... [--repetitions N]

Rows: swap, thousand, cost. `swap` is compared with Debian's etcd, which is installed if it is missing and this runs as
root. Run it on an idle host. `--quick` is too short for reliable figures. The exit code is 0 whatever the figures are,
and 1 if a row could not be measured.
"""

import resource
import sys
from collections.abc import Callable, Mapping

from .plan import DELIVERY, DELIVERY_QUICK, DeliveryPlan
from .rows import cost, swap, thousand
from .runner import positive, run_rows
from .table import Line

Row = Callable[[DeliveryPlan, Callable[[str], None]], list[Line]]
ROWS: Mapping[str, Row] = {"swap": swap.run, "thousand": thousand.run, "cost": cost.run}


def main() -> int:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))  # inherited: each stream is a descriptor
    fields = {"repetitions": positive}
    return run_rows("Measures delivery; see the module.", ROWS, DELIVERY, DELIVERY_QUICK, fields)


if __name__ == "__main__":
    sys.exit(main())
