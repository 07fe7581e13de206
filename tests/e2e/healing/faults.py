"""The faults to inject into a member, how `safe doctor` must name each, and what counts as recovered."""

import abc
import secrets
from typing import Any, Final

from ...lab.host import until
from ...waiting import poll
from .store import NAMESPACE, Store

WATCHED: Final = 45.0
"""Seconds for which the replacement is watched after the old machine is Ready again."""
IN_USE: Final = 150
"""An offset in a log segment that is inside its first record. The end of a segment may be unused."""
PUTS, SIZE = 96, 256 << 10
"""Written while a volume is full: more than a node's reserve, so that it has to make room. Two snapshots of the
secret's eleven versions fit into the reserve with a wide margin for the log."""


class Fault(abc.ABC):
    """`name`: of the member. `before`: its status. `spares_pods`: the pods on its machine still get their secrets."""

    spares_pods = True

    def __init__(self, store: Store, name: str) -> None:
        self.store, self.name = store, name
        self.machine = store.lab[store.machine(name)]
        self.before = until(store.healthy, "three healthy voters", pause=2)[name]

    @abc.abstractmethod
    def begin(self) -> None: ...

    @abc.abstractmethod
    def is_named(self, finding: str) -> bool: ...

    @abc.abstractmethod
    def is_healed(self, status: Any) -> bool:
        """`status`: of the member, in a store with three healthy voters."""

    @abc.abstractmethod
    def end(self) -> list[str]:
        """After the store has healed: removes the cause, and returns what is wrong."""


class Off(Fault):
    spares_pods = False

    def begin(self) -> None:
        self.machine.off()

    def come_back(self) -> None:
        self.machine.on()

    def is_named(self, finding: str) -> bool:
        return self.machine.name in finding

    def is_healed(self, status: Any) -> bool:
        return status["member"] != self.before["member"] and self.store.machine(self.name) != self.machine.name

    def end(self) -> list[str]:
        def replacement() -> tuple[str, str, int]:
            member = until(self.store.healthy, "three healthy voters", pause=2)[self.name]["member"]
            pod = self.store.pod(self.name)
            return member, pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]

        first = replacement()
        self.come_back()
        self.store.lab.wait_ready(self.machine.name)
        now = poll(replacement, accept=lambda found: found != first, seconds=WATCHED, pause=2)
        return [] if now == first else [f"the replacement did not stay: member, pod and restarts {first} became {now}"]


class Cut(Off):
    def begin(self) -> None:
        self.machine.cut()

    def come_back(self) -> None:
        self.machine.join()


class Flip(Fault):
    """A bit of the log, while the node runs."""

    def begin(self) -> None:
        volume = self.store.volume(self.name)
        volume.flip(max(volume.path.glob("node/wal-*.seg")), IN_USE)

    def is_named(self, finding: str) -> bool:
        return "damage" in finding and self.name in finding

    def is_healed(self, status: Any) -> bool:
        disk = status["disk"]
        return disk.get("repairs", 0) > self.before["disk"].get("repairs", 0) and not disk.get("repairing")

    def end(self) -> list[str]:
        self.store.lab.kubectl("-n", NAMESPACE, "delete", "pod", self.name, "--grace-period=1")
        member = until(self.store.healthy, "three healthy voters", pause=2)[self.name]["member"]
        return [] if member == self.before["member"] else ["the node could not start from its repaired files"]


class Full(Fault):
    """Somebody else's file takes every free byte. The store has to be healthy while it is still there."""

    def __init__(self, store: Store, name: str) -> None:
        super().__init__(store, name)
        # A node keeps the values that an earlier row purged for up to a minute. If its volume fills up meanwhile, it
        # erases them at once, and the volume does not stay full.
        until(self._has_erased, f"{name} has erased all purged values", pause=2)

    def _has_erased(self) -> bool:
        nodes = self.store.healthy()
        return bool(nodes) and not nodes[self.name]["disk"].get("erasing")

    def begin(self) -> None:
        self.store.volume(self.name).fill()

    def is_named(self, finding: str) -> bool:
        return "full" in finding and self.name in finding

    def is_healed(self, status: Any) -> bool:
        return bool(status["disk"].get("full"))  # it has noticed, and still votes and writes

    def end(self) -> list[str]:
        wrong = []
        puts = ["put demo/spare --for demo/other"] * PUTS
        for command in (*puts, "revoke demo/spare demo/other", "delete demo/spare", "purge demo/spare --yes"):
            done = self.store.safe(*command.split(), "--timeout", "120", stdin=secrets.token_hex(SIZE // 2))
            if done.returncode != 0:
                wrong.append(f"safe {command}: {done.stderr.strip()}")
        until(self.store.healthy, "three healthy voters on the full volume", pause=2)
        self.store.volume(self.name).unfill()
        until(lambda: (now := self.store.healthy()) and not self.is_healed(now[self.name]), "the node has room again")
        return wrong


FAULTS: Final = {"off": Off, "cut": Cut, "flip": Flip, "full": Full}
