"""The sequence of upgrades and faults, while writers and readers run. The seed chooses the nodes and pods.

To test another case, add a line to Course.run with the build that a node gets and the expected result.
"""

import random
import signal
import time
from collections.abc import Callable
from typing import Final

from raftsafe.dev.errors import DevError

from . import load
from .api import Client
from .authors import AuthoredSecret
from .builds import Build
from .cluster import NEW, Cluster
from .inheritance import Inheritance
from .verdict import Phase

LEVEL_AFTER: Final = "3"
"""Seconds; six hours otherwise."""
OUT: Final = 15.0
"""Seconds for which a node is watched that must not become ready. On an idle machine it would be within two."""


class Course:
    """`phases` and `problems` grow. `rest`: seconds between two steps. `broken`: it ended before its time, since a node
    did not come back."""

    def __init__(
        self,
        cluster: Cluster,
        old: Build,
        inheritance: Inheritance,
        seed: int,
        rest: float,
        said: Callable[[str], None],
    ) -> None:
        self.phases: list[Phase] = []
        self.problems: list[str] = []
        self.broken = False
        self._cluster, self._old, self._inheritance = cluster, old, inheritance
        self._rng = random.Random(f"{seed} course")
        self._rest, self._said = rest, said
        self._turn = 0
        self._old_reads = 1
        self._authored = AuthoredSecret()
        self._files = {pod: cluster.files(pod, load.rotated(pod)) for pod in cluster.workloads}

    def run(self, used: Callable[[], None], *, thorough: bool) -> None:
        """Up, back and up again. `used`: waits until the store has been written and read once more. `thorough`: the way
        back is as rough as the first way up."""
        self._used = used
        try:
            self._phase("before")
            self._old_reads = self._newest_level()
            self._cluster.wait_snapshots()
            self._pause()
            self._roll(NEW, rough=True)
            self._roll(self._old, rough=thorough)
            self._roll(NEW, rough=False)
            self._phase("after")
            self._pause()
            self._rise()
        except DevError as error:
            self.broken = True
            self._problem(error.message)
            self.problems += [line for line in error.details if not line.startswith("{")]  # without audit lines

    def _roll(self, to: Build, *, rough: bool) -> None:
        """Every node in turn. `rough`: disks and leaders are lost while versions are mixed."""
        first, second, last = self._rng.sample(self._cluster.names, 3)
        self._move(first, to)
        if rough:
            self._wipe(first)
        self._move(second, to)
        if rough:
            self._use_tools()
            self._kill_leader()
            self._wipe(last)
        self._move(last, to)

    def _rise(self) -> None:
        """The store goes on to the newest level. A node that is taken back to a version that cannot read it is out, and
        nobody else notices."""
        cluster, level = self._cluster, self._newest_level()
        if level == self._old_reads:
            return
        for name in cluster.names:
            self._phase(f"{name} waits less with the level")
            cluster.replace(name, NEW, SAFE_LEVEL_AFTER=LEVEL_AFTER)
            self._back(name)
        self._phase(f"level {level}")
        cluster.wait_level(level)
        self._authored.write(Client(cluster.access()))
        for name in cluster.names:
            self._check_history(name)
        self._pause()
        name = self._rng.choice(cluster.names)
        self._problems_of_others("")
        self._phase(f"{name} to old, cannot read")
        cluster.replace(name, self._old)
        if not cluster.stays_out(name, OUT):
            self._problem(f"{name} is ready, with a version that cannot read the store")
        self._problems_of_others(name)
        self._phase(f"{name} to new again")
        cluster.replace(name, NEW)
        self._back(name)
        self._pause()

    def _newest_level(self) -> int:
        """Return the newest level that all nodes read."""
        return min(status["newest_level"] for status in self._cluster.status().values())

    def _problems_of_others(self, name: str) -> None:
        for line in self._cluster.died(but=name):
            self._problem(line)

    # -- steps -------------------------------------------------------------------------------------------------------

    def _move(self, name: str, to: Build) -> None:
        self._phase(f"{name} to {to.name}")
        self._authored.write(Client(self._cluster.access(name)))
        self._cluster.replace(name, to)
        self._back(name)
        self._exchange_sidecar()
        self._pause()

    def _wipe(self, name: str) -> None:
        """It comes back with an empty disk, and the leader fills it from a snapshot. The others are of one version, so
        that is the leader's."""
        cluster = self._cluster
        (source,) = {cluster.builds[other].name for other in cluster.names if other != name}
        self._phase(f"{name} wiped, filled by {source}")
        cluster.replace(name, cluster.builds[name], signal.SIGKILL, wipe=True)
        self._back(name)
        if not cluster.filled(name):
            self._problem(f"{name} was filled without a snapshot")

    def _kill_leader(self) -> None:
        leader = self._cluster.leader()
        self._phase(f"{leader} killed, it led")
        self._cluster.replace(leader, self._cluster.builds[leader], signal.SIGKILL)
        self._back(leader)

    def _exchange_sidecar(self) -> None:
        """The next pod gets a sidecar of the other version, on the files that the one before has left."""
        workloads = list(self._cluster.workloads.values())
        name = workloads[self._turn % len(workloads)].process
        self._turn += 1
        other = self._old if self._cluster.builds[name] == NEW else NEW
        self._cluster.replace(name, other, self._rng.choice((signal.SIGTERM, signal.SIGKILL)))

    def _use_tools(self) -> None:
        """`safe` and a new pod of either version, while the nodes are of both."""
        for build in (self._old, NEW):
            name, value = f"tools/{build.name}", str(self._rng.random()).encode()
            for arguments, wanted in ((("put", name), None), (("get", name, "--reveal"), value), (("status",), None)):
                done = self._cluster.tool(build, *arguments, stdin=value)
                if done.code != 0 or (wanted is not None and done.out.encode() != wanted):
                    self._problem(f"`safe {arguments[0]}` of {build.name}: code {done.code}: {done.err[:300]}")
            if not load.whole(self._cluster.try_pod(build, f"new-{len(self.phases)}-{build.name}")):
                self._problem(f"a new pod with a sidecar of {build.name} has not one whole set")

    # -- around each -------------------------------------------------------------------------------------------------

    def _back(self, name: str) -> None:
        """Ready, and it answers as the store always did; and the pods have what they always had."""
        self._cluster.wait_readyz(name)
        if self._cluster.builds[name] == NEW:
            self._check_history(name)
        for line in self._inheritance.changed(Client(self._cluster.access(name))):
            self._problem(f"{name} answers otherwise: {line}")
        for pod, files in self._files.items():
            if (found := self._cluster.files(pod, load.rotated(pod))) != files:
                self._problem(f"{pod} has other files than before: {sorted(found)} and not {sorted(files)}")

    def _check_history(self, name: str) -> None:
        for line in self._authored.problems(Client(self._cluster.access(name))):
            self._problem(f"{name}: {line}")

    def _phase(self, name: str) -> None:
        self._used()
        nodes = " ".join(self._cluster.builds[each].name for each in self._cluster.names)
        self.phases.append(Phase(name, time.time(), nodes=nodes))
        self._said(name)

    def _pause(self) -> None:
        time.sleep(self._rest * self._rng.uniform(0.8, 1.2))

    def _problem(self, what: str) -> None:
        self.problems.append(f"{self.phases[-1].name}: {what}")
