"""Measures the CPU time and elapsed time of commands, running them alternately."""

import dataclasses
import os
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence

from ..children import BenchError


@dataclasses.dataclass(frozen=True)
class Spent:
    """Milliseconds. `processor`: with that of processes it has waited for."""

    processor: float
    elapsed: float


def run(command: Sequence[str], env: Mapping[str, str] | None = None) -> Spent:
    """Raises BenchError if it fails."""
    with tempfile.TemporaryFile() as errors:
        begin = time.perf_counter()
        process = subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=errors)
        _, status, usage = os.wait4(process.pid, 0)
        elapsed = time.perf_counter() - begin
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            errors.seek(0)
            told = errors.read().decode("utf-8", "replace").strip()[-500:]
            raise BenchError(f"{' '.join(command)} ended with code {process.returncode}: {told}")
    return Spent(1000 * (usage.ru_utime + usage.ru_stime), 1000 * elapsed)


def output(command: Sequence[str]) -> str:
    """What it prints. Raises BenchError if it fails."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(f"{' '.join(command)} ended with code {done.returncode}: {done.stderr.strip()[-500:]}")
    return done.stdout.strip()


def in_turn(commands: Sequence[Sequence[str]], times: int, env: Mapping[str, str] | None = None) -> list[list[Spent]]:
    """Of each command, once more than `times`: the first run finds nothing in the page cache and does not count."""
    found: list[list[Spent]] = [[] for _ in commands]
    for _ in range(times + 1):
        for command, spent in zip(commands, found, strict=True):
            spent.append(run(command, env))
    return [spent[1:] for spent in found]
