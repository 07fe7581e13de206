"""Interrupts backups, restores, recoveries and key rotations with kill -9.

Three nodes and four sidecars run as real processes, under continuous writes and reads. In each phase, a node or the
command itself is killed while a command runs. Exit code 1 if an acknowledged write is lost, if a pod sees a missing,
torn or older file, or if a phase does not finish. `--only` takes the name of a phase, or a prefix of it.
"""

import argparse
import random
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from raftsafe.dev.errors import DevError

from ..upgrade.trial import conclude, said, under_load
from . import backups, keys
from .scene import Scene, Step, Store

STEPS: Final[tuple[Step, ...]] = (*backups.STEPS, *keys.STEPS)
"""All of them, in their order. A module has its own as STEPS."""


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.process.daytwo", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 31))
    parser.add_argument("--only", default="", metavar="NAME", help=", ".join(step.name for step in STEPS))
    options = parser.parse_args()
    steps = [step for step in STEPS if step.name.startswith(options.only)]
    if not steps:
        parser.error("there is no such phase")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # so that everything is cleaned up
    began = time.monotonic()
    print(f"seed {options.seed}", flush=True)
    with tempfile.TemporaryDirectory(prefix="raftsafe-daytwo-") as folder:
        data = Path(folder, "data")
        data.mkdir()
        try:
            with Store(data, said) as store:
                scene = Scene(store, Path(folder), options.seed, said)
                wrong = under_load(store, options.seed, lambda used: scene.run(steps, used), scene)
        except DevError as error:
            wrong = [*error.details, error.message]
    return conclude(wrong, began, options.seed)


if __name__ == "__main__":
    sys.exit(main())
