"""Checks each of safe-control's deletions against the true state of the cluster."""

from raftsafe.kube.scheduling import OUT_OF_SERVICE

from .world import WAIT, World


class Judged(World):
    """`begun`: members with a deletion, until they vote again. `drained`: when each cordoned machine was."""

    def __init__(self, members: int, spare: int, volumes: str, zones: str = "") -> None:
        self.begun: set[str] = set()
        self.drained: dict[str, float] = {}
        self.fenced: set[str] = set()
        self.commanded = False
        super().__init__(members, members + spare, volumes, zones)
        self.homes = {name: self.machine(name) for name in self.names}

    def deleting(self, name: str, grace: int | None) -> None:
        member = name.removeprefix("data-")
        claim, machine = self.claim(member), self.machine(member)
        if name == member and not machine:
            assert claim is None, "a pending pod is deleted although it has a claim"
            return
        if name == member and not self.has_volume(member):
            return  # it has never started
        reused = name == member and claim is not None and "deletionTimestamp" not in claim["metadata"]
        at, holders = self.written
        assert self.now - at <= 10 and 2 * len(holders - {member}) > len(self.names), "no write without it"
        assert not reused or machine in self.fenced, "a volume is reused without fencing"
        if member not in self.begun:
            usable = [each for each in self.all("nodes") if self.is_ready(each) and each not in self.drained]
            assert not usable or any(self.allows(member, each) for each in usable), "required spread excludes all nodes"
        if not self.commanded and member not in self.begun:
            home = machine or self.homes[member]
            is_next_drained = any(self.is_cordoned(self.machine(other)) for other in self.names if other != member)
            is_retired = home not in self.all("nodes") or (self.is_ready(home) and is_next_drained)
            wait = WAIT / 3 if is_retired else WAIT
            assert self.now - self.dead.get(home, self.now) >= wait or not machine, "it has not waited"
            assert not self.runs(member), "it is not dead"
            assert home in self.fenced or self.now - self.drained.get(home, 0) >= wait, "the drain was short"
            taken = set(map(self.machine, self.names))
            assert any(self.is_ready(each) for each in self.all("nodes").keys() - taken - set(self.drained)), (
                "none is free"
            )
            assert all(self.machine(other) in self.dead or not self.machine(other) for other in self.begun), (
                "two at once"
            )
        self.begun.add(member)

    def is_cordoned(self, machine: str) -> bool:
        return machine in self.all("nodes") and bool(self.all("nodes")[machine]["spec"].get("unschedulable"))

    def kubernetes(self, *, stale_cache: bool = False) -> None:
        super().kubernetes(stale_cache=stale_cache)
        if self.begun:
            self.begun -= set(self.up())
            self.homes |= {name: self.machine(name) for name in self.names if self.machine(name)}

    def happens(self, kind: str, number: int) -> None:
        machines = sorted(self.all("nodes"))
        machine = machines[number % len(machines)]
        self.now += 1
        if kind == "off" and machine not in self.dead:
            self.off(machine)
        elif kind == "on":
            self.on(machine)
            self.fenced.discard(machine)
        elif kind == "kubelet" and machine not in self.dead:
            self.ready(machine, "Unknown")
        elif kind == "drain" and self.is_ready(machine) and machine not in self.drained:
            self.drained[machine] = self.now
            self.drain(machine)
        elif kind == "uncordon":
            self.drained.pop(machine, None)
            self.uncordon(machine)
        elif kind in ("fence", "remove") and machine in self.dead and len(machines) > 1:
            self.fenced.add(machine)
            self.taint(machine, OUT_OF_SERVICE) if kind == "fence" else self.all("nodes").pop(machine)
        elif kind == "command":
            self.commanded = True
            self.command(self.names[number % len(self.names)])
        else:
            self.passes(kind, number)

    def passes(self, kind: str, number: int) -> None:
        self.commits = kind != "stall"
        self.stale_scheduler = kind == "unbound"
        self.kubernetes(stale_cache=kind == "stale")
        self.stale_scheduler = False
        if kind in ("wait", "crash"):
            self.control()
            self.now += WAIT * (0.6, 1.0, 1.0)[number % 3]
        self.control(crash_after=number if kind == "crash" else float("inf"))
        self.commits = True
