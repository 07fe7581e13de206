"""Plan which pods to kill and when. A seed determines the plan, so that a run can be repeated.

A round is a random choice of `percentage` percent of the store's pods. They are killed at once if the sequence is
`parallel`, and one in each interval if it is `serial`. No seed decides which pod leads, so `LeaderAim` adapts the plan
during the run.

The terms duration, interval, force, percentage and sequence are those of the pod-delete experiment of LitmusChaos:
https://litmuschaos.github.io/litmus/experiments/categories/pods/pod-delete/
"""

import dataclasses
import itertools
from collections.abc import Iterator, Sequence
from random import Random
from typing import Final, Literal

from raftsafe.install.installation import pod_names

Order = Literal["parallel", "serial"]
MAX_KILLS: Final = 2000
"""More than one kill a minute for a day. A larger plan is probably a typing mistake."""


class PlanError(ValueError):
    """The options do not allow a plan."""


@dataclasses.dataclass(frozen=True)
class Kill:
    """Pods that are killed together."""

    at: float
    """Seconds from the start of the run."""
    pods: tuple[str, ...]


@dataclasses.dataclass(frozen=True)
class RunSettings:
    """The options of a run. Times are in seconds."""

    duration: float
    interval: float
    force: bool
    """Kill the nodes instead of letting them shut down gracefully."""
    percentage: int
    sequence: Order
    seed: int
    nodes: int = 3
    workloads: int = 4
    """The number of pods that read secrets."""
    wipe: bool = False
    """A killed node also loses its data."""
    part: bool = False
    """Partition nodes instead of killing them."""

    @property
    def minority(self) -> bool:
        """Whether every round leaves a quorum running."""
        at_once = size(self.nodes, self.percentage) if self.sequence == "parallel" else 1
        return 2 * at_once < self.nodes

    def kills(self) -> tuple[Kill, ...]:
        """Return the plan for these options. Raise PlanError."""
        return plan(pod_names(self.nodes), self.duration, self.interval, self.percentage, self.sequence, self.seed)


class LeaderAim:
    """Makes a run lose a leader, which random kills often miss.

    If the first kill at which the leader is known spares it, the leader and one of the kill's pods trade places in the
    rest of the plan. So the times and sizes of the kills stay, and a serial round still takes each of its pods once.
    """

    def __init__(self) -> None:
        self._has_aimed = False
        self._traded: dict[str, str] = {}

    def adapt(self, kill: Kill, leader: str | None) -> Kill:
        """Return the kill to carry out instead of the next planned one. `leader` is None if it is unknown."""
        if leader is not None and not self._has_aimed:
            self._has_aimed = True
            if leader not in kill.pods:
                self._traded = {kill.pods[0]: leader, leader: kill.pods[0]}
        return Kill(kill.at, tuple(sorted(self._traded.get(pod, pod) for pod in kill.pods)))


def cuts(seed: int) -> Iterator[tuple[str, bool, bool]]:
    """Cycle through the kinds of partition in a seeded order. Each is a description, whether sending is blocked, and
    whether receiving is blocked.
    """
    ways = [("cut off", True, True), ("not heard", True, False), ("hears nobody", False, True)]
    Random(seed).shuffle(ways)  # noqa: S311  # not for security
    return itertools.cycle(ways)


def size(pods: int, percentage: int) -> int:
    """Return the number of pods in a round: the percentage, rounded down, but at least one."""
    return max(1, pods * percentage // 100)


def plan(
    pods: Sequence[str], duration: float, interval: float, percentage: int, sequence: Order, seed: int
) -> tuple[Kill, ...]:
    """Return the kills of a run, one every `interval` seconds. Raise PlanError.

    With `parallel`, each kill takes all pods of a round. With `serial`, it takes one. The first and last interval have
    no kill, to provide a baseline and to let the store recover.
    """
    if not pods or not 0 <= percentage <= 100 or interval <= 0:
        raise PlanError("a plan needs pods, a percentage from 0 to 100 and an interval")
    # The 1e-9 keeps a floating-point error, as in 0.3 / 0.1, from losing an interval.
    count = int(duration / interval + 1e-9) - 1
    if count < 1:
        raise PlanError(
            f"{duration:g} s is too short for a kill every {interval:g} s: at least two intervals are needed"
        )
    if count > MAX_KILLS:
        raise PlanError(f"{count} rounds exceed the limit of {MAX_KILLS}: choose a longer interval")
    rng = Random(seed)  # noqa: S311  # not for security
    names = sorted(pods)
    kills: list[Kill] = []
    while len(kills) < count:
        chosen = rng.sample(names, size(len(names), percentage))
        groups = [tuple(sorted(chosen))] if sequence == "parallel" else [(name,) for name in chosen]
        # Kill number n, counted from 1, happens after n intervals.
        kills += [Kill((len(kills) + 1 + turn) * interval, group) for turn, group in enumerate(groups)]
    return tuple(kills[:count])
