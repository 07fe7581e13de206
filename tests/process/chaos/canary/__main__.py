"""Runs canaries in 100 pods while nodes are killed.

Each round has three rotations, one of them with a bad value. Exit code 1 if more than one pod gets a bad value or is
notified of it, if a good value does not reach all pods, or if a file is missing, torn, mixed, or older without an undo.

Meanwhile, a Deployment that reads another secret only at startup gets a canary with each bad value, and with the last
good one unless there is only one round. safe-control loses its memory at each fault. Exit code 1 also if more than one
of those pods starts with a bad value, if a good one takes more than one rollout, or if any other pod is unavailable.

That Deployment is simulated, around real sidecars and the restart logic of safe-control.
"""

import argparse
import functools
import itertools
import random
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from msgspec import structs

from raftsafe.dev.chaos import writer

from .... import waiting
from ....fakes.sidecars import start_sidecars
from .applications import DB, NAMESPACE, Cluster, Reader
from .deployment import KEY, REPLICAS, Deployment

PATH: Final = f"/v1/secrets/{DB.name}"
KEY_PATH: Final = f"/v1/secrets/{KEY.name}"
FAULTS: Final = ("the leader", "a follower", "the majority", "all nodes")
PATIENCE: Final = 300.0
SHOWN: Final = 12


poll = functools.partial(waiting.poll, seconds=PATIENCE, pause=0.2)


class Rotations:
    """One after the other, each with a fault at some moment of it."""

    def __init__(self, cluster: Cluster, reader: Reader, deployment: Deployment, rng: random.Random) -> None:
        self._cluster, self._reader, self._deployment, self._rng = cluster, reader, deployment, rng
        self._pods = [pod.name for pod in reader.pods]
        self._client = cluster.client(writer.WRITE_TIMEOUT_SECONDS)
        self._good = self._good_key = 1
        self._has_had_bad_key = False

    def rotate(self, number: int, fault: str, with_key: bool) -> Iterator[str]:
        """Yields what was wrong. `with_key`: the Deployment's secret gets this write too."""
        applications, began = self._cluster.applications, time.monotonic()
        bad = number in applications.bad
        loads = {pod: len(applications.loaded[pod]) for pod in self._pods}
        if with_key:
            self._client.change("PUT", KEY_PATH, body=structs.replace(writer.body(KEY, number), canary=True))
        self._client.change("PUT", PATH, body=structs.replace(writer.body(DB, number), canary=True))
        wave = 1 if bad else self._rng.randint(1, 2)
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
        if with_key:
            yield from self._check_key(number, bad)
        started = len(self._deployment.had(number)) if with_key else "-"
        row = f"{number:5}  {'bad' if bad else 'good':5} {fault:13} {wave:7} {len(had):7} {len(told):9} {started:>8}"
        print(f"{row} {time.monotonic() - began:5.0f}  {end.get('state', 'passed')}", flush=True)

    def _check_key(self, number: int, bad: bool) -> Iterator[str]:
        deployment = self._deployment
        poll(lambda: self._over(KEY_PATH))
        end, untried = self._canary(KEY_PATH), self._client.read(KEY_PATH, patient=True).data["untried"]
        if untried or end.get("state") != ("undone" if bad else None):
            yield f"write {number} of {KEY.name} ended as {end or ('untried' if untried else 'good')}"
        self._has_had_bad_key |= bad
        self._good_key = self._good_key if end else number
        if not poll(lambda: deployment.all_have(self._good_key)):
            yield f"write {number}: not all of the Deployment's pods are Ready with write {self._good_key}"
        count = len(deployment.had(number))
        if count != 1 if bad else count != REPLICAS:
            yield f"{'bad' if bad else 'good'} write {number}: {count} pods started with it"
        if deployment.fewest_ready < REPLICAS - self._has_had_bad_key:
            yield f"write {number}: only {deployment.fewest_ready} of the Deployment's pods were Ready"

    def _canary(self, path: str = PATH) -> Any:
        return self._client.read(path, patient=True).data["canary"] or {}

    def _over(self, path: str = PATH) -> bool:
        return self._canary(path).get("state") != "running"

    def _settled(self) -> bool:
        loaded = self._cluster.applications.loaded
        using = {(loaded[pod] or [1])[-1] for pod in self._pods}
        return self._reader.all_have(self._good) and using == {self._good}

    def _kill(self, fault: str) -> None:
        cluster, leader = self._cluster, self._cluster.leader()
        follower = self._rng.choice([name for name in cluster.names if name != leader])
        victims = ([leader], [follower], [leader, follower], cluster.names)[FAULTS.index(fault)]
        for name in victims:
            cluster.kill(name)
        self._deployment.kill_control()
        time.sleep(self._rng.uniform(1.0, 20.0))
        cluster.restart(*victims)
        cluster.wait_ready(cluster.names)


def campaign(cluster: Cluster, rng: random.Random, count: int, rounds: int) -> list[str]:
    for path, secret in ((PATH, DB), (KEY_PATH, KEY)):
        cluster.client(writer.WRITE_TIMEOUT_SECONDS).change("PUT", path, body=writer.body(secret, 1))
    start_sidecars(cluster, [f"pod-{number:03}" for number in range(count)], NAMESPACE)
    reader = Reader(cluster)
    reader.start()
    numbers, bad = range(2, 2 + 3 * rounds), cluster.applications.bad
    # A good value is observed for 90 s, which is too long for a short run.
    with_key = bad | ({max(set(numbers) - bad)} if rounds > 1 else set())
    with tempfile.TemporaryDirectory() as folder, (deployment := Deployment(cluster, Path(folder))).running():
        has_started = poll(lambda: reader.all_have(1) and deployment.all_have(1))
        wrong = [] if has_started else ["not all pods have the first write"]
        deployment.fewest_ready = REPLICAS
        rotations = Rotations(cluster, reader, deployment, rng)
        faults = itertools.cycle(rng.sample(FAULTS, len(FAULTS)))
        print("write  value kill -9 of    in wave  had it  reloaded  started     s  end")
        for number in numbers:
            wrong += rotations.rotate(number, next(faults), number in with_key)
        # The Deployment's sidecars end with the thread that started them.
        wrong += [f"{name} has ended by itself" for name in cluster.supervisor.deaths()]
    wrong += deployment.errors
    reader.stop()
    violations = [each for pod in reader.pods for each in pod.violations]
    print(f"{sum(mount.reads for mount in reader.mounts)} files read, {len(violations)} violations")
    reached = {each: max(len(reader.had(each)), len(deployment.had(each))) for each in bad}
    wrong += [f"bad write {each} reached several pods" for each, count in reached.items() if count > 1]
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
