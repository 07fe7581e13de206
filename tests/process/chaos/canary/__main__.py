"""Runs canaries in 100 pods while nodes are killed.

Each round has three rotations, one of them with a bad value. Exit code 1 if more than one pod gets a bad value or is
notified of it, if a good value does not reach all pods, or if a file is missing, torn, mixed, or older without an undo.
"""

from __future__ import annotations

import argparse
import functools
import itertools
import random
import sys
import time
from collections.abc import Iterator
from typing import Any, Final

from msgspec import structs

from statefulset.chaos import writer

from .... import waiting
from ....fakes.sidecars import start_sidecars
from .applications import DB, NAMESPACE, Cluster, Reader

PATH: Final = f"/v1/secrets/{DB.name}"
FAULTS: Final = ("the leader", "a follower", "the majority", "all nodes")
PATIENCE: Final = 180.0
SHOWN: Final = 12


poll = functools.partial(waiting.poll, seconds=PATIENCE, pause=0.2)


class Rotations:
    """One after the other, each with a fault at some moment of it."""

    def __init__(self, cluster: Cluster, reader: Reader, rng: random.Random) -> None:
        self._cluster, self._reader, self._rng = cluster, reader, rng
        self._client = cluster.client(writer.WRITE_TIMEOUT_SECONDS)
        self._good = 1

    def rotate(self, number: int, fault: str) -> Iterator[str]:
        """Yields what was wrong."""
        applications, began = self._cluster.applications, time.monotonic()
        bad = number in applications.bad
        loads = {pod: len(applications.loaded[pod]) for pod in self._cluster.workloads}
        self._client.change("PUT", PATH, body=structs.replace(writer.body(DB, number), canary=True))
        wave = 1 if bad else self._rng.randint(1, 3)
        poll(lambda: self._over() or (self._reader.had(number) and self._canary().get("wave", 0) >= wave))
        time.sleep(self._rng.uniform(0.0, 4.0))
        self._kill(fault)
        poll(self._over)
        end = self._canary()
        if end.get("state") != ("undone" if bad else None) or (bad and "503" not in end["why"]):
            yield f"write {number} ended as {end or 'good'}"
        if self._client.read(PATH, patient=True).data["untried"]:
            yield f"write {number} lost its evidence, and ended as untried"
        self._good = self._good if end else number
        if not poll(self._settled):
            yield f"write {number}: not all pods have and use write {self._good}"
        had = self._reader.had(number)
        told = {pod for pod, count in loads.items() if len(applications.loaded[pod]) > count}
        if bad and len(had | told) != 1:
            yield f"bad write {number}: {len(had)} pods had it, {len(told)} were told to reload"
        row = f"{number:5}  {'bad' if bad else 'good':5} {fault:13} {wave:7} {len(had):7} {len(told):9}"
        print(f"{row} {time.monotonic() - began:5.0f}  {end.get('state', 'passed')}", flush=True)

    def _canary(self) -> Any:
        return self._client.read(PATH, patient=True).data["canary"] or {}

    def _over(self) -> bool:
        return self._canary().get("state") != "running"

    def _settled(self) -> bool:
        loaded = self._cluster.applications.loaded
        using = {(loaded[pod] or [1])[-1] for pod in self._cluster.workloads}
        return self._reader.all_have(self._good) and using == {self._good}

    def _kill(self, fault: str) -> None:
        cluster, leader = self._cluster, self._cluster.leader()
        follower = self._rng.choice([name for name in cluster.names if name != leader])
        victims = ([leader], [follower], [leader, follower], cluster.names)[FAULTS.index(fault)]
        for name in victims:
            cluster.kill(name)
        time.sleep(self._rng.uniform(1.0, 20.0))
        cluster.restart(*victims)
        cluster.wait_ready(cluster.names)


def campaign(cluster: Cluster, rng: random.Random, count: int, rounds: int) -> list[str]:
    cluster.client(writer.WRITE_TIMEOUT_SECONDS).change("PUT", PATH, body=writer.body(DB, 1))
    start_sidecars(cluster, [f"pod-{number:03}" for number in range(count)], NAMESPACE)
    reader = Reader(cluster)
    reader.start()
    wrong = [] if poll(lambda: reader.all_have(1)) else ["not all pods have the first write"]
    rotations, faults = Rotations(cluster, reader, rng), itertools.cycle(rng.sample(FAULTS, len(FAULTS)))
    print("write  value kill -9 of    in wave  had it  reloaded     s  end")
    for number in range(2, 2 + 3 * rounds):
        wrong += rotations.rotate(number, next(faults))
    reader.stop()
    violations = [each for pod in reader.pods for each in pod.violations]
    print(f"{sum(mount.reads for mount in reader.mounts)} files read, {len(violations)} violations")
    wrong += [
        f"bad write {each} reached several pods" for each in cluster.applications.bad if len(reader.had(each)) > 1
    ]
    wrong += [f"{name} has ended by itself" for name in cluster.supervisor.deaths()]
    return wrong + [f"{each.kind}: {each.pod}: {each.what}" for each in violations]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.process.chaos.canary", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 31))
    parser.add_argument("--pods", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    print(f"seed {options.seed}, {options.pods} sidecars", flush=True)
    rng, began = random.Random(options.seed), time.monotonic()
    with Cluster(frozenset(2 + 3 * turn + rng.randrange(3) for turn in range(options.rounds))) as cluster:
        wrong = campaign(cluster, rng, options.pods, options.rounds)
    for line in wrong[:SHOWN]:
        print(f"FAILED: {line}")
    print(f"{'FAILED' if wrong else 'passed'} in {time.monotonic() - began:.0f} s; --seed {options.seed} runs it again")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
