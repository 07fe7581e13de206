"""Runs lists of commands side by side, which tox cannot do within one environment.

The first lane prints as it runs, and the others print after it. Every command runs, also after one has failed.
"""

import argparse
import shlex
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple


class _Result(NamedTuple):
    command: str
    code: int
    seconds: float
    output: bytes


def _run(command: str, capture: bool) -> _Result:
    began, output = time.monotonic(), subprocess.PIPE if capture else None
    done = subprocess.run(shlex.split(command), stdout=output, stderr=subprocess.STDOUT, check=False)
    return _Result(command, done.returncode, time.monotonic() - began, done.stdout or b"")


def _run_lane(commands: list[str], capture: bool) -> list[_Result]:
    return [_run(command, capture) for command in commands]


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.lanes", description=__doc__)
    parser.add_argument("--lane", action="append", nargs="+", required=True, metavar="COMMAND")
    first, *others = parser.parse_args().lane
    with ThreadPoolExecutor() as pool:
        running = [pool.submit(_run_lane, commands, capture=True) for commands in others]
        results = _run_lane(first, capture=False) + [result for lane in running for result in lane.result()]
    for each in results:
        if each.output:
            sys.stdout.buffer.write(f"\n> {each.command}\n".encode() + each.output)
    print()
    for each in results:
        print(f"{'FAILED' if each.code else 'passed'} {each.seconds:4.0f} s  {each.command}")
    return int(any(each.code for each in results))


if __name__ == "__main__":
    sys.exit(main())
