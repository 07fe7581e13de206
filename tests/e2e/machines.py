"""Replaces every machine under a store with local volumes, as a cluster upgrade does, and prints a table.

Each row has its own lab. A new machine is added, an old one is drained, and so on, while `safe put` writes about once
per second and a pod has its file read. A drain may take as long as `--replace-after`, as with the defaults on EKS.

Exit code 1 if a drain times out, a write fails or is lost, the pod's file is wrong or 30 s late, a new pod gets no
secret, or `safe doctor` has a finding at the end. Exit code 3: this machine cannot run the lab.
"""

import argparse
import dataclasses
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from ..lab import host, images
from ..lab.host import LabError, until
from ..lab.lab import Lab
from .combined.scene import say
from .healing.load import Load
from .healing.record import Record, markdown
from .healing.store import NODES, Store

FATES: Final = ("cordoned", "deleted")
"""What becomes of a machine after its drain."""
HEAD: Final = ("old machines are", "writes", "failed", "slowest write s", "worst lag s", "longest drain s", "total s")


@dataclasses.dataclass
class Upgrade:
    fate: str
    record: Record = dataclasses.field(default_factory=Record)
    drains: list[float] = dataclasses.field(default_factory=list)
    """The seconds that each drain took."""
    seconds: float | None = None
    """From the first drain until three voters were healthy on the new machines."""

    def violations(self) -> list[str]:
        lines = self.record.delivery_problems() + [f"a write failed: {each.message}" for each in self.record.failures]
        return [f"{self.fate}: {line}" for line in lines]

    def row(self) -> list[str]:
        record = self.record
        writes = len(record.acks) + len(record.failures), len(record.failures)
        times = f"{record.slowest_write():.1f}", f"{record.worst_lag():.1f}", f"{max(self.drains, default=0):.0f}"
        return [self.fate, *map(str, writes), *times, "never" if self.seconds is None else f"{self.seconds:.0f}"]


def replace_machines(store: Store, upgrade: Upgrade, archives: Sequence[Path], wait: str) -> None:
    lab, load = store.lab, Load(store)
    old = [each.name for each in lab.machines]
    store.install("--replace-after", wait)
    lab.add(*archives)  # its pod is the one that is read
    load.install()
    with load.running(upgrade.record, without=old):
        began = time.monotonic()
        for name in old:
            if upgrade.drains:
                lab.add(*archives)
            say(f"draining {name}")
            draining = time.monotonic()
            lab.kubectl("drain", name, "--ignore-daemonsets", "--delete-emptydir-data", f"--timeout={wait}")
            upgrade.drains.append(time.monotonic() - draining)
            if upgrade.fate == "deleted":
                lab.remove(name)

        def has_moved() -> bool:
            return not {"", *old} & set(map(store.machine, NODES)) and bool(store.healthy())

        until(has_moved, "three healthy voters on the new machines", seconds=1800, pause=3)
        upgrade.seconds = time.monotonic() - began
    load.wait_delivered()  # also to the pods that were created meanwhile
    upgrade.record.problems += load.copy_errors()

    def is_content() -> bool:
        if finding := store.diagnosis():
            raise LabError(finding)
        return True

    until(is_content, "doctor finds nothing", pause=3)


def run_row(fate: str, archives: Sequence[Path], wait: str) -> Upgrade:
    upgrade = Upgrade(fate)
    say(f"starting a lab whose old machines are {fate}")
    with Lab().started(len(NODES)) as lab:
        lab.load(*archives)
        store = Store(lab)
        try:
            replace_machines(store, upgrade, archives, wait)
        except LabError as error:
            upgrade.record.wrong(str(error))
        if upgrade.violations():
            print(store.report(), flush=True)
    return upgrade


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.e2e.machines", description=__doc__)
    parser.add_argument("rows", nargs="*", help=f"of {', '.join(FATES)} (default: both)")
    parser.add_argument("--replace-after", default="3m", help="for `safe install` (default: %(default)s)")
    asked = parser.parse_args()
    if unknown := set(asked.rows) - set(FATES):
        parser.error(f"there is no row {', '.join(sorted(unknown))}")
    host.check()
    with tempfile.TemporaryDirectory(prefix="raftsafe-machines-") as folder:
        archives = images.patched(Path(folder))
        upgrades = [run_row(fate, archives, asked.replace_after) for fate in asked.rows or FATES]
    print(f"\n--replace-after {asked.replace_after}\n{markdown(HEAD, (each.row() for each in upgrades))}")
    violations = [line for each in upgrades for line in each.violations()]
    print(*(f"WRONG  {line}" for line in violations), "FAILED" if violations else "passed", sep="\n")
    return int(bool(violations))


if __name__ == "__main__":
    sys.exit(host.main(main))
