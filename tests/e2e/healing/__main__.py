"""Fails a Kubernetes node or a disk under a store in the lab, during writes and reads. Prints a table.

`safe put` rotates a secret about once per second, and a pod on each machine has its file read every 20 ms. Then one of
the faults in faults.py hits the leader or a follower. `--replace-after` is 60 s.

Exit code 1 if a write is lost, a pod's file is wrong or 30 s late, `safe doctor` does not name the cause, the store does
not heal by itself, or the old member displaces its replacement. Exit code 3: this machine cannot run the lab.
"""

import argparse
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from ...lab import host, images
from ...lab.host import LabError, until
from ...lab.lab import Lab
from .faults import FAULTS
from .load import Load
from .record import Record, table
from .store import Store

ROWS: Final = [f"{fault}-{role}" for fault in FAULTS for role in ("leader", "follower")]
MACHINES: Final = 4
CALM: Final = 5.0
"""Seconds of writes before a fault, and after the store has healed."""


def said(text: str) -> None:
    print(f"[{time.strftime('%H:%M:%S')}] {text}", flush=True)


def row(store: Store, load: Load, record: Record, patience: float) -> None:
    fault = FAULTS[record.fault](store, store.member(record.role))
    with load.running(record, without=[] if fault.spares_pods else [fault.machine.name]):
        time.sleep(CALM)
        said(f"{record.fault}: {fault.name} on {fault.machine.name}, a {record.role}")
        began = time.monotonic()
        fault.begin()

        def seconds(what: str, condition: Callable[[], Any]) -> float | None:
            try:
                found = until(condition, what, seconds=patience, pause=1)
            except LabError as error:
                return said(str(error))
            said(f"{what} after {time.monotonic() - began:.0f} s{f': {found}' if isinstance(found, str) else ''}")
            return time.monotonic() - began

        def named() -> str:
            if not fault.is_named(finding := store.diagnosis()):
                raise LabError(finding or "no finding")
            return finding

        def healed() -> bool:
            return bool(nodes := store.healthy()) and fault.is_healed(nodes[fault.name])

        def diagnose() -> None:
            record.named = seconds("doctor names the cause", named)

        naming = threading.Thread(target=diagnose, daemon=True)  # an interruption does not wait for it
        naming.start()
        record.healed = seconds("three healthy voters", healed)
        naming.join()
        if record.healed is not None:
            time.sleep(CALM)
            record.problems += fault.end()
    if record.healed is not None:
        load.wait_delivered()
        record.problems += load.copy_errors()


def rows(lab: Lab, waiting: list[str], asked: argparse.Namespace, records: list[Record]) -> None:
    """Takes rows from `waiting` until one goes wrong."""
    store = Store(lab)
    store.install("--replace-after", asked.replace_after, SAFE_SCRUB_EVERY=asked.scrub_every)
    load = Load(store)
    load.install()
    while waiting:
        records.append(record := Record(*waiting.pop(0).split("-")))
        try:
            until(lambda: not store.diagnosis(), "doctor finds nothing", pause=3)
            row(store, load, record, asked.patience)
        except LabError as error:
            record.wrong(str(error))
        for each in record.failures:
            said(f"a write failed: {each.message}")
        print(table([record]), flush=True)
        if record.verdict():
            print(store.report(), flush=True)
            return


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.e2e.healing", description=__doc__)
    parser.add_argument("rows", nargs="*", help=f"of {', '.join(ROWS)}; or one half of such a name (default: all)")
    parser.add_argument("--replace-after", default="60s", help="for `safe install` (default: %(default)s)")
    parser.add_argument("--scrub-every", default="60", help="SAFE_SCRUB_EVERY of the nodes (default: %(default)s)")
    parser.add_argument("--patience", type=float, default=600, help="seconds to heal (default: %(default)s)")
    asked = parser.parse_args()
    names = {each: {each, *each.split("-")} for each in ROWS}
    if unknown := set(asked.rows).difference(*names.values()):
        parser.error(f"there is no row {', '.join(sorted(unknown))}")
    waiting = [each for each in ROWS if not asked.rows or names[each] & set(asked.rows)]
    host.check()
    records: list[Record] = []
    with tempfile.TemporaryDirectory(prefix="raftsafe-healing-") as folder:
        archives = images.patched(Path(folder))
        while waiting:  # a row that went wrong does not spoil the next
            said(f"starting a lab of {MACHINES} machines")
            with Lab().started(MACHINES) as lab:
                lab.load(*archives)
                rows(lab, waiting, asked, records)
    print(f"\n--replace-after {asked.replace_after}, SAFE_SCRUB_EVERY={asked.scrub_every}\n{table(records)}")
    wrong = [line for each in records for line in each.verdict()]
    print(*(f"WRONG  {line}" for line in wrong), "FAILED" if wrong else "passed", sep="\n")
    return int(bool(wrong))


if __name__ == "__main__":
    sys.exit(host.main(main))
