"""Measures the write path and prints one table.

    python -m tests.bench.write [--quick] [--json FILE] [--only ROW]... [--sizes N,N,...] [--repetitions N]

Rows: raft, put, kill, freeze, cut, term, big, growth, apply, restore. `--sizes` sets the numbers of secrets for
`growth`. `raft` is compared with the released pysyncobj, `put` with Debian's etcd, and `restore` with the last release
from the Git history. Run it on an idle host. As root, it installs wrk, etcd-server and iptables if they are missing.
`--quick` is too short for reliable figures. The exit code is 0 whatever the figures are, and 1 if a row could not be
measured.
"""

import sys
from collections.abc import Callable, Mapping

from .plan import FULL, QUICK, Plan
from .rows import big, bulk, cut, growth, outages, put, raft, restore, term
from .runner import positive, run_rows
from .table import Line

Row = Callable[[Plan, Callable[[str], None]], list[Line]]
ROWS: Mapping[str, Row] = {
    "raft": raft.run,
    "put": put.run,
    "kill": outages.kill,
    "freeze": outages.freeze,
    "cut": cut.run,
    "term": term.run,
    "big": big.run,
    "growth": growth.run,
    "apply": bulk.run,
    "restore": restore.run,
}


def sizes(text: str) -> tuple[int, ...]:
    """ "1000,10000" """
    return tuple(sorted(map(positive, text.split(","))))


def main() -> int:
    return run_rows(
        "Measures the write path; see the module.", ROWS, FULL, QUICK, {"sizes": sizes, "repetitions": positive}
    )


if __name__ == "__main__":
    sys.exit(main())
