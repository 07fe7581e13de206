"""Pods sign and verify each other's messages while their key rotates, store nodes are killed and disconnected, sidecars
hang, and pods are replaced.

It runs with overlap and then without. Exit code 1 if a message is rejected with overlap, or if none is rejected without
it. Every fifth sidecar is of the last release, if the Git history has that.
"""

import argparse
import contextlib
import functools
import itertools
import json
import random
import signal
import sys
import time
from collections import Counter
from pathlib import Path

from raftsafe.dev.chaos.links import LinkedCluster
from raftsafe.dev.harness import Options
from raftsafe.model.api import requests, routes

from .... import waiting
from ....fakes.sidecars import start_sidecars
from ...upgrade import builds

HERE = Path(__file__).parent
NAME = "demo/signing"
OVERLAP = 2
"""Seconds, which is also how long a signature is valid."""
PATIENCE = 120.0
FAULTS = ("kill_leader", "kill_majority", "cut_off_leader", "cut_off_follower", "hang_sidecar")
"""Methods of Run."""


until = functools.partial(waiting.until, seconds=PATIENCE, pause=0.2, error=lambda why: SystemExit(f"FAILED: {why}"))


class Cluster(LinkedCluster):
    def __init__(self):
        super().__init__(Options(workloads=0, port=0, private=True, restart=False))
        self._numbers = itertools.count()
        self.released = 0

    def start(self):
        super().start()
        self.shared, self._old = self.folders.path / "shared", self.folders.path / "released"
        self.shared.mkdir()
        with contextlib.suppress(builds.Missing):
            builds.unpacked(builds.LAST_RELEASE, self._old)

    def _program(self, name, argv, env, cwd):
        if pod := env.get("SAFE_POD"):
            env = env | {"SAFE_NOTIFY": f"signal HUP {self.shared}/{pod}.pid debounce=0.1 spread=1 retries=8"}
            if pod.endswith(("0", "5")) and self._old.exists():
                argv = (*builds.command(self._old, "safe-sidecar"), "run")
                self.released += 1
        return super()._program(name, argv, env, cwd)

    def add_workload(self, name, **options):
        """Start a sidecar and its application."""
        workload = super().add_workload(name, **options)
        words = (HERE / "application.py", workload.mount, self.shared, name, OVERLAP)
        self.supervisor.start(self._program(name, (sys.executable, "-S", *map(str, words)), {}, self.shared))
        return workload

    def new_names(self, count):
        return [f"pod-{next(self._numbers):03}" for _ in range(count)]

    def start_pods(self, count):
        names = self.new_names(count)
        start_sidecars(self, names, "demo")
        self.wait_started(names)

    def wait_started(self, names):
        until(lambda: all((self.shared / f"{name}.sock").exists() for name in names), lambda: f"{names} to start")

    def end_pod(self, name):
        self.supervisor.end(name, signal.SIGTERM)
        self.end_workload(name)


class Run:
    """One secret through its rotations, with one fault after the other."""

    def __init__(self, cluster, rng, overlap):
        self._cluster, self._rng, self._steps = cluster, rng, 3 if overlap else 1
        self._client = cluster.client(30.0)
        body = requests.Put(generate={"key": "bytes:32"}, overlap=overlap, grants=("demo/*",))
        self._first = self._client.send(routes.PUT_SECRET, NAME, body).version

    def _secret(self):
        return self._client.get(routes.GET_SECRET, NAME, patient=True).data

    @property
    def rotations(self):
        return (self._secret().version - self._first) // self._steps

    def _wait_steps(self, count):
        version = self._secret().version + count
        until(lambda: self._secret().version >= version, self._secret)

    def play(self, rotations, fault_names):
        self._client.send(routes.PATCH_SECRET, NAME, requests.Patch(rotate_every="1s"))
        faults = [getattr(self, name) for name in fault_names]
        for count, fault in enumerate(itertools.cycle(self._rng.sample(faults, len(faults)))):
            if count >= len(faults) and self.rotations >= rotations:
                return self.rotations
            began = time.monotonic()
            time.sleep(self._rng.uniform(0, 2))
            fault()
            self._replace_pods()
            self._wait_steps(1)
            print(f"{self.rotations:9} {time.monotonic() - began:4.0f}  {fault.__name__.replace('_', ' ')}", flush=True)

    def _replace_pods(self):
        old = self._rng.sample(sorted(self._cluster.workloads), 3)
        new = self._cluster.new_names(len(old))
        for name in new:
            self._cluster.add_workload(name)
        for name in old:
            self._cluster.end_pod(name)
        self._cluster.wait_started(new)

    def _follower(self):
        return self._rng.choice(sorted(set(self._cluster.names) - {self._cluster.leader()}))

    def kill_leader(self):
        """The rotation continues without it."""
        self._cluster.kill(leader := self._cluster.leader())
        self._wait_steps(3)
        self._cluster.restart(leader)
        self._replace_pods()  # while it catches up
        self._cluster.wait_ready(self._cluster.names)

    def kill_majority(self):
        victims = self._cluster.leader(), self._follower()
        for name in victims:
            self._cluster.kill(name)
        time.sleep(2)
        self._cluster.restart(*victims)
        self._cluster.wait_ready(self._cluster.names)

    def cut_off_leader(self):
        self._cut_off(self._cluster.leader())

    def cut_off_follower(self):
        self._cut_off(self._follower())

    def _cut_off(self, name):
        """New pods can still reach it when it is a whole rotation behind."""
        everywhere, self._client = self._client, self._cluster.client(30.0, sorted(set(self._cluster.names) - {name}))
        self._cluster.part([name], silent=True, deaf=True)
        self._wait_steps(3)
        self._replace_pods()
        self._replace_pods()
        self._cluster.mend()
        self._cluster.wait_ready(self._cluster.names)
        self._client = everywhere

    def hang_sidecar(self):
        """Its node drops it, and its application goes on. Only Kubernetes knows that the pod exists."""
        pod = self._cluster.workloads[self._rng.choice(sorted(self._cluster.workloads))]
        self._cluster.supervisor[pod.process].signal(signal.SIGSTOP)
        time.sleep(12)
        self._cluster.supervisor[pod.process].signal(signal.SIGCONT)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.process.chaos.rotation", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 31))
    parser.add_argument("--pods", type=int, default=50)
    parser.add_argument("--rotations", type=int, default=20)
    parser.add_argument("--only", action="append", choices=FAULTS, help="inject only this fault")
    options, began, done = parser.parse_args(), time.monotonic(), {}
    print(f"seed {options.seed}, {options.pods} pods", flush=True)
    with Cluster() as cluster:
        for word, overlap in (("with", f"{OVERLAP}s"), ("without", None)):
            run = Run(cluster, random.Random(options.seed), overlap)
            cluster.start_pods(options.pods - len(cluster.workloads))
            print(f"rotations    s  fault, {word} overlap", flush=True)
            done[word] = run.play(options.rotations, options.only or FAULTS)
        wrong = [f"{name} has ended by itself" for name in cluster.supervisor.deaths()]
        for name in list(cluster.workloads):
            cluster.supervisor.end(name, signal.SIGTERM)
        files = list(cluster.shared.glob("*.json"))
        counts = sum((Counter(json.loads(file.read_text())) for file in files), Counter())
    print(f"{len(files)} pods in all, {cluster.released} with the sidecar of the last release")
    for word, rotations in done.items():
        figures = ", ".join(f"{counts[f'{word} {what}']} {what}" for what in ("accepted", "rejected", "expired"))
        print(f"{word} overlap: {rotations} rotations; messages: {figures}")
    wrong += ["messages were rejected with overlap"] * bool(counts["with rejected"])
    wrong += ["no message was rejected without overlap, so the judge sees nothing"] * (not counts["without rejected"])
    wrong += ["too many messages expired to judge"] * (counts["with accepted"] <= 20 * counts["with expired"])
    for line in wrong:
        print(f"FAILED: {line}")
    print(f"{'FAILED' if wrong else 'passed'} in {time.monotonic() - began:.0f} s; --seed {options.seed} runs it again")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
