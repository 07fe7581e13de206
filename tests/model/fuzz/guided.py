"""Fuzzes one target with atheris. Coverage selects the inputs to keep, and mutate.py makes most of the mutations.

    python -m tests.model.fuzz.guided TARGET CORPUS_FOLDER FOUND_FOLDER SECONDS SEED

libFuzzer exits with 0 when the time is up, and with 77 for a finding, whose input it saves in FOUND_FOLDER. __main__.py
starts this program and reads its output.
"""

from __future__ import annotations

import random
import sys

import atheris

with atheris.instrument_imports(include=["sidecar", "node"], enable_loader_override=False):
    from .targets import TARGETS

from .mutate import MAX_INPUT, mutate


def changed(data: bytes, size: int, seed: int) -> bytes:
    rng = random.Random(seed)
    return mutate(data, rng)[:size] if rng.random() < 0.6 else atheris.Mutate(data, size)


def main() -> None:
    name, corpus, found, seconds, seed = sys.argv[1:]
    target, _ = TARGETS[name]
    options = [
        corpus,
        f"-max_total_time={seconds}",
        f"-seed={seed}",
        f"-max_len={MAX_INPUT}",
        f"-artifact_prefix={found}/",
        "-print_final_stats=1",
        "-timeout=10",
        "-rss_limit_mb=1024",
    ]
    atheris.Setup([sys.argv[0], *options], target, custom_mutator=changed)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
