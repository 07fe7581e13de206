"""Checks in the lab that workloads written for Kubernetes Secrets run unchanged with raftsafe.io/replace-secrets.

`random` runs seeded pods twice, with real Secrets and with the store. Their containers, probes and hooks must see the
same arguments, variables, files and capabilities, also after changes and restarts (life.py).
The other parts are fixed scenarios (scenarios.py), the README's first example, and the steps of docs/canary.md
and docs/moving.md.
If a lab is running in RAFTSAFE_LAB, that lab and any store in it are used. Otherwise, a lab is started and removed.

Exit code 1 if anything differs or a scenario fails. Exit code 3: this machine cannot run the lab.
"""

import argparse
import contextlib
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from ...lab import host, images
from ...lab.host import LabError
from ...lab.lab import Lab
from ..applications.load import say
from ..healing.store import NAMESPACE, Store
from . import canary_pages, oracle, report, scenarios
from .guide import guide
from .namespace import Namespace, remove_all
from .neighbours import neighbours
from .probe_times import probe_times

RANDOM: Final = "random"
QUICK: Final = (
    canary_pages.readme,
    scenarios.probes,
    scenarios.directory,
    scenarios.disks,
    scenarios.isolation,
    scenarios.job,
    scenarios.denials,
)
SLOW: Final = (
    scenarios.canary,
    canary_pages.canary_guide,
    guide,
    scenarios.missing,
    scenarios.sub_path,
    neighbours,
    scenarios.new_field,
    probe_times,
)
SCENARIOS: Final = {scenario.__name__.replace("_", "-"): scenario for scenario in (*SLOW, *QUICK)}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m tests.e2e.charts", description=__doc__)
    parser.add_argument("parts", nargs="*", help=f"of {RANDOM}, {', '.join(SCENARIOS)} (default: all)")
    parser.add_argument("--seeds", type=int, help="random pods (default: 30)")
    parser.add_argument("--first", type=int, default=1, help="the first seed (default: %(default)s)")
    parser.add_argument("--quick", action="store_true", help="three seeds, and only the short scenarios")
    parser.add_argument("--patience", type=float, default=300, help="seconds for each step (default: %(default)s)")
    arguments = parser.parse_args()
    if unknown := set(arguments.parts) - {RANDOM, *SCENARIOS}:
        parser.error(f"there is no part {', '.join(sorted(unknown))}")
    usual = [name for name, scenario in SCENARIOS.items() if scenario in QUICK or not arguments.quick]
    arguments.parts = list(dict.fromkeys(arguments.parts)) or [RANDOM, *usual]
    arguments.seeds = arguments.seeds or (3 if arguments.quick else 30)
    return arguments


def prepare(closing: contextlib.ExitStack) -> Store:
    """Return a store in a lab that has the reporting images, and start whatever is missing."""
    lab = Lab()
    store = Store(lab)
    if not lab.is_running:
        say("building the images and starting the lab")
        with tempfile.TemporaryDirectory(prefix="raftsafe-charts-") as folder:
            archives = images.patched(Path(folder))
            closing.enter_context(lab.started())
            lab.load(*archives)
    if not lab.kubectl("-n", NAMESPACE, "get", "statefulset", "safe", "--ignore-not-found"):
        say("installing the store")
        store.install()
    report.load_images(lab)
    return store


def run_scenario(store: Store, name: str, patience_seconds: float) -> list[str]:
    """Return what went wrong. Moves the calling thread into a network that can reach pods and Services."""
    began, namespace = time.monotonic(), Namespace(store, name, patience_seconds)
    store.lab.machines[0].inside.enter_network()
    try:
        SCENARIOS[name](namespace)
    except Exception as error:
        problem = str(error) if isinstance(error, LabError) else traceback.format_exc()
        say(f"{name}: {problem}\n{namespace.describe()}")
        return [f"{name}: {problem}"]
    say(f"{name}: passed after {time.monotonic() - began:.0f} s")
    namespace.kubectl("delete", "deployments,pods", "--all", "--wait=false")
    return []


def run_part(store: Store, name: str, arguments: argparse.Namespace) -> list[str]:
    if name == RANDOM:
        return oracle.run(store, arguments.patience, range(arguments.first, arguments.first + arguments.seeds))
    return run_scenario(store, name, arguments.patience)


def main() -> int:
    arguments, began = parse_arguments(), time.monotonic()
    host.check()
    with contextlib.ExitStack() as closing:
        store = prepare(closing)
        remove_all(store)
        with ThreadPoolExecutor(len(arguments.parts)) as pool:
            results = pool.map(lambda name: run_part(store, name, arguments), arguments.parts)
            problems = [line for lines in results for line in lines]
        print(*(f"WRONG  {line}" for line in problems), sep="\n", flush=True)
        if not problems:  # a failed scenario stays in a running lab, for inspection
            remove_all(store)
    print(f"{'FAILED' if problems else 'passed'} after {time.monotonic() - began:.0f} s")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(host.main(main))
