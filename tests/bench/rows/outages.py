"""Rows `kill` and `freeze`: the time from a leader's failure to the next acknowledged PUT on another node.

`kill` sends SIGKILL, so the kernel closes the connections. `freeze` sends SIGSTOP, so the peers notice only the
silence. The cluster recovers before each repetition. rows/cut.py measures a partition.
"""

import functools
import signal
import time
from collections.abc import Callable, Sequence

import uvloop

from raftsafe.dev.harness import DevCluster

from ..load import outage
from ..load.outage import Outage
from ..plan import Plan
from ..table import Line, Sample
from . import cluster

KILLED = "kill -9 of the leader to the next PUT"
KILL_PERIOD = 0.005
FREEZE_PERIOD = 0.01
"""Seconds between two PUTs: the connections must last for the whole outage."""
Event = Callable[[DevCluster, str], float]


def kill(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    return lines("kill", KILLED, kills(plan.kills, said))


def kills(count: int, said: Callable[[str], None]) -> list[Outage]:
    with cluster.three() as made:

        def reap(name: str) -> None:
            made.node(name).wait(10)

        return repeat(made, count, KILL_PERIOD, _signal(signal.SIGKILL), reap, said, "kill")


def freeze(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    with cluster.three() as made:

        def thaw(name: str) -> None:
            made.node(name).signal(signal.SIGCONT)

        found = repeat(made, plan.freezes, FREEZE_PERIOD, _signal(signal.SIGSTOP), thaw, said, "freeze")
    return lines("freeze", "SIGSTOP of the leader to the next PUT", found)


def _signal(number: int) -> Event:
    def event(made: DevCluster, leader: str) -> float:
        at = time.monotonic()
        made.node(leader).signal(number)
        return at

    return event


def repeat(
    made: DevCluster,
    count: int,
    period: float,
    event: Event,
    undo: Callable[[str], None],
    said: Callable[[str], None],
    row: str,
) -> list[Outage]:
    """`event` to whoever leads, `count` times; `undo` and healing after each."""
    out = []
    for number in range(count):
        said(f"{row}: {number + 1} of {count}")
        leader = made.leader()
        others = [name for name in made.names if name != leader]
        try:
            found = uvloop.run(
                outage.measure(cluster.api(made), others, period, functools.partial(event, made, leader))
            )
        finally:
            undo(leader)
        out.append(found)
        cluster.heal(made)
    return out


def lines(row: str, what: str, found: Sequence[Outage]) -> list[Line]:
    """The time to the first acknowledged PUT, and the longest wait of a PUT, in each outage."""
    first = Sample.of(each.first * 1000 for each in found)
    slowest = Sample.of(each.slowest * 1000 for each in found)
    refused, broken = sum(each.refused for each in found), sum(each.broken for each in found)
    note = f"of the PUTs sent during the {len(found)} outages {refused} were refused and {broken} got no answer"
    return [
        Line(row, f"{what}, n={len(found)}", "ms", first, notes=(note,)),
        Line(row, "the slowest PUT sent in an outage", "ms", slowest),
    ]
