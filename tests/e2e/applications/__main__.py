"""Installs docs/examples in the lab and rotates their secrets under continuous requests. Prints a table.

Each example first gets a wrong value as a canary, and then good rotations while store pods are deleted. The databases
also rotate with their applier Pending, and while they are stopped. The only change to an example is a shorter overlap.
The matrix follows: wrong and good values for each way to consume a secret (matrix.py).
Then `reach` counts the pods that start with a wrong value in each kind of workload, beside twins (reach/table.py).
Last, the database guide takes over a login on four servers, and the compromise runbook replaces five (takeover.py).
If a lab is running in RAFTSAFE_LAB, that lab and any store in it are used. Otherwise, a lab is started and removed.

Exit code 1 if a request fails, a wrong value reaches more than one pod or is not undone, an old value still works after
a rotation, pods restart more often than they must, or a change needs a person. Exit code 3: this machine cannot run the
lab.
"""

import argparse
import contextlib
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from ...lab import host, images
from ...lab.host import LabError
from ...lab.lab import Lab
from ..healing.store import NAMESPACE, Store
from . import matrix, takeover
from .databases import PostgreSQL, Redis
from .django import Django
from .example import EXAMPLES, Example
from .load import StoreDisruption, say
from .nginx import Nginx
from .reach import table as reach
from .row import table
from .runtimes import PYTHON
from .workloads import IMAGE

KINDS: Final = {kind.name: kind for kind in (Nginx, PostgreSQL, Redis, Django)}
MATRIX: Final = "matrix"
REACH: Final = "reach"
TAKEOVER: Final = "takeover"
PARTS: Final = (*KINDS, MATRIX, REACH, TAKEOVER)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m tests.e2e.applications", description=__doc__)
    parser.add_argument("examples", nargs="*", help=f"of {', '.join(PARTS)} (default: all)")
    parser.add_argument("--rotations", type=int, default=10, help="good rotations (default: %(default)s)")
    parser.add_argument("--quick", action="store_true", help="one rotation, and by default only the examples")
    parser.add_argument("--cases", default="", metavar="REGEX", help="select cases of matrix, reach or takeover")
    parser.add_argument("--patience", type=float, default=300, help="seconds for each step (default: %(default)s)")
    arguments = parser.parse_args()
    if unknown := set(arguments.examples) - set(PARTS):
        parser.error(f"there is no example {', '.join(sorted(unknown))}")
    arguments.examples = arguments.examples or ([*KINDS] if arguments.quick else [*PARTS])
    return arguments


def prepare(closing: contextlib.ExitStack, machines: int = 3) -> Store:
    """Return a store in a lab that has the examples' image, and start whatever is missing."""
    lab = Lab()
    store = Store(lab)
    with tempfile.TemporaryDirectory(prefix="raftsafe-applications-") as folder:
        if not lab.is_running:
            say("building the images and starting the lab")
            archives = images.patched(Path(folder))
            closing.enter_context(lab.started(machines))
            lab.load(*archives)
        with ThreadPoolExecutor() as pool:
            loading = pool.submit(load_image, lab, Path(folder) / "examples.tar")
            if not lab.kubectl("-n", NAMESPACE, "get", "statefulset", "safe", "--ignore-not-found"):
                say("installing the store")
                store.install()
            loading.result()
    return store


def load_image(lab: Lab, archive: Path) -> None:
    say(f"building and loading {IMAGE}")
    if not lab.has_image(PYTHON.build_on(EXAMPLES, IMAGE)):
        lab.load(images.saved(IMAGE, archive))


def side_by_side(examples: Sequence[Example], step: Callable[[Example], None]) -> None:
    """Run a step for each example that has had no problem yet, in threads that can reach pods and Services."""

    def run_step(example: Example) -> None:
        try:
            example.store.lab.machines[0].inside.enter_network()
            step(example)
        except Exception as error:
            example.row.problems.append(str(error) if isinstance(error, LabError) else traceback.format_exc())
            example.say(f"{example.row.problems[-1]}\n{example.report()}")

    working = [example for example in examples if not example.row.problems]
    threads = [threading.Thread(target=run_step, args=[example], daemon=True) for example in working]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def measure(store: Store, examples: Sequence[Example], rotations: int) -> None:
    with contextlib.ExitStack() as serving:

        def start(example: Example) -> None:
            example.remove()
            serving.enter_context(example.serving())
            example.try_wrong_value()
            example.run_faults()

        def rotate(example: Example) -> None:
            example.run_rotations(rotations)
            example.row.store_pods_deleted = disruption.deleted

        side_by_side(examples, start)
        disruption = StoreDisruption(store)
        with disruption.running():
            side_by_side(examples, rotate)


def run_examples(store: Store, examples: Sequence[Example], rotations: int) -> list[str]:
    """Measure the examples, print their table, and return what went wrong."""
    measure(store, examples, rotations)
    print(f"\n{table([example.row for example in examples])}\n", flush=True)
    for example in examples:
        if not example.row.violations():  # a failed one stays in a running lab, for inspection
            example.remove(wait=False)
    return [line for example in examples for line in example.row.violations()]


def main() -> int:
    arguments, began = parse_arguments(), time.monotonic()
    host.check()
    with contextlib.ExitStack() as closing:
        store = prepare(closing, machines=4 if REACH in arguments.examples else 3)
        kinds = [KINDS[name] for name in dict.fromkeys(arguments.examples) if name in KINDS]
        examples = [kind(store, arguments.patience) for kind in kinds]
        violations = run_examples(store, examples, 1 if arguments.quick else arguments.rotations) if examples else []
        if MATRIX in arguments.examples:
            # A step of the matrix is a whole canary, with its watch and its rollout.
            violations += matrix.run(store, 2 * arguments.patience, arguments.cases)
        if REACH in arguments.examples:
            violations += reach.run(store, arguments.patience, arguments.cases)
        if TAKEOVER in arguments.examples:
            violations += takeover.run(store, arguments.patience, arguments.cases)
        print(*(f"WRONG  {line}" for line in violations), sep="\n", flush=True)
    print(f"{'FAILED' if violations else 'passed'} after {time.monotonic() - began:.0f} s")
    return int(bool(violations))


if __name__ == "__main__":
    sys.exit(host.main(main))
