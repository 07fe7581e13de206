"""Disconnects a Kubernetes node, and replaces its pod while the old member still runs. The old member returns at any
point and stays, while leaders change and all members restart.

Replaced members are never told to stop here, because the notice may never reach them.
"""

from typing import Any

from .campaign import Campaign, Report


def scenario(seed: int) -> Campaign:
    """Every tenth seed is a replacement."""
    if seed % 40 == 14:
        return LeaderReplacement(seed)
    return Replacement(seed) if seed % 10 == 4 else Campaign(seed)


class Replacement(Campaign):
    """`current`: pod name -> the pod that Kubernetes has under it. `former`: those that it had before."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, duration=8.0)
        self.current = dict(self.world.nodes)
        self.former: list[Any] = []

    def wanted(self) -> list[Any]:
        return list(self.current.values())

    def plan_faults(self) -> None:
        world, rng = self.world, self.world.rng
        victim = rng.choice((None, *self.base))  # None: the leader's
        world.at(1.0, lambda: self.replace(victim or self._leader_or_some().pod_name))
        kinds = (self.kill_leader, self.kill_all, self.kill_one, self.hand_over, self.cut_links, self.slow_disk)

        def strike() -> None:
            if world.now < self.duration:
                world.at(rng.choice(kinds)() + rng.uniform(0.1, 1.5), strike)

        world.at(rng.uniform(1.0, 3.0), strike)

    def replace(self, name: str) -> None:
        """The new pod starts after a moment, or the old one is back even before that."""
        world, rng = self.world, self.world.rng
        old, new = self.current[name], world.add(f"{name}~{len(self.former) + 2}")
        pairs = [pair for other in world.nodes for pair in ((old.name, other), (other, old.name))]
        world.faults.cut.update(pairs)
        for other in world.nodes:
            if world._links.get((old.name, other)):
                world.close_link(old.name, other, tell_b=0.05, tell_a=0.05)
        self.current[name] = new
        self.former.append(old)
        world.at(rng.uniform(0.0, 0.8), new.start)
        world.at(rng.choice((0.02, 0.6, 1.0, 1.5, 4.0)), lambda: world.faults.cut.difference_update(pairs))
        if len(self.former) == 1 and rng.random() < 0.3:
            world.at(rng.uniform(2.0, 4.0), lambda: self.replace_again(name))

    def replace_again(self, name: str) -> None:
        """The machine of the replacement is cut off too, once that has its vote."""
        voters = self.world.witness.config_at(max(self.world.committed)).voters
        if self.current[name].member in voters:
            self.replace(name)

    def heal(self) -> None:
        super().heal()
        for node in self.former:
            node.start()

    def run(self) -> Report:
        report = super().run()
        self.world.run(1.5)  # the last fault may have been a handover
        term = self.world.leader().core.state.term
        self.world.run(2.0)
        self.check_succession()
        assert self.settled() and self.world.leader().core.state.term == term, "a replaced member disturbs the leader"
        return report

    def check_succession(self) -> None:
        """No member that a committed configuration has dropped is in a later one."""
        dropped: set[str] = set()
        before: frozenset[str] = frozenset()
        for index, config in self.world.witness.configs.items():
            assert not dropped & config.members, f"{sorted(dropped & config.members)} was admitted again at {index}"
            dropped |= before - config.members
            before = config.members


class LeaderReplacement(Replacement):
    """The leader's pod is replaced, but the leader reaches the others again before they miss it. No other fault
    follows, since any election would hide a leader that does not hand over."""

    def plan_faults(self) -> None:
        self.world.at(2.0, self.replace_leader)

    def replace_leader(self) -> None:
        old = self.world.leader()
        self.current[old.pod_name] = new = self.world.add(f"{old.pod_name}~2")
        self.former.append(old)
        new.start()
