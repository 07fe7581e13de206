"""The rows of vault.py other than `put`. Each measures new clusters of both stores with the same code."""

import dataclasses
import os
import time
from collections.abc import Callable, Sequence

import uvloop

from ...fakes.sidecars import start_sidecars
from ..idle_nodes import sizes
from ..load import files, outage, pods
from ..load.api import Api
from ..load.files import Place
from ..load.wire import Wire
from ..peers import vault, vault_agent
from ..plan import VaultPlan
from ..runner import LeftOut
from ..table import Line, Sample
from . import cluster, outages, sidecars

VAULT, AGENT = "Vault", "Vault Agent"
KEY = "changed"
INTERVAL = 1
"""Seconds between an Agent's reads in the row `change`."""


def memory(plan: VaultPlan, said: Callable[[str], None]) -> list[Line]:
    """Nodes come first: an Agent maps the same binary as a Vault node, and would lower its Pss."""
    with vault.cluster() as peer:
        if os.geteuid() != 0:
            raise LeftOut("only root can read the memory use of our nodes and sidecars")
        with cluster.three() as made:
            said(f"memory: nodes, idle for {plan.settle:g} s")
            time.sleep(plan.settle)
            nodes = [[sizes(pid) for pid in api.pids] for api in (cluster.api(made), peer.api())]
        said(f"memory: {plan.sidecars} sidecars and {plan.sidecars} Agents")
        keys = [f"s{number}" for number in range(sidecars.SECRETS)]
        uvloop.run(_create(peer, keys))
        with vault_agent.running(peer, plan.sidecars, keys) as agents:
            ours = sidecars.measure(plan.sidecars)  # the Agents are idle meanwhile
            theirs = [sidecars.of_process(agent.pid) for agent in agents.values()]

    def node(size: str, *notes: str) -> Line:
        own, other = (Sample.of(each[size] / 1024 for each in side) for side in nodes)
        return Line("memory", f"an idle node, {size}", "MiB", own, other, VAULT, notes)

    own, other = (Sample.of(each.own / 1024 for each in side) for side in (ours, theirs))
    note = (
        f"{plan.sidecars} sidecars and {plan.sidecars} Agents with {len(keys)} secrets each, idle for at least "
        f"{sidecars.SETTLE:g} s; private memory excludes the program and libraries that they share"
    )
    return [
        node("Pss", f"new nodes, idle for {plan.settle:g} s; Pss divides shared pages among processes, Rss does not"),
        node("Rss"),
        Line("memory", "an idle sidecar, private", "MiB", own, other, AGENT, (note,)),
    ]


async def _create(peer: vault.Cluster, keys: Sequence[str]) -> None:
    api = peer.api()
    wire = await Wire.dial(api.ports[peer.leader()], api.context)
    for key in keys:
        await files.put(wire, api, key, 1)
    wire.close()


def kill(plan: VaultPlan, said: Callable[[str], None]) -> list[Line]:
    theirs = []
    with vault.cluster() as peer:
        for number in range(plan.kills):
            said(f"kill: Vault, {number + 1} of {plan.kills}")
            leader = peer.leader()
            others = [name for name in peer.nodes if name != leader]
            theirs.append(uvloop.run(outage.measure(peer.api(), others, outages.KILL_PERIOD, peer.nodes[leader].kill)))
            peer.restart(leader)
    own, other = (Sample.of(1000 * each.first for each in side) for side in (outages.kills(plan.kills, said), theirs))
    note = (
        f"a PUT every {1000 * outages.KILL_PERIOD:g} ms to the other two nodes. A killed process's connections close, "
        "which starts our election without a timeout; bench-write measures a frozen and a partitioned leader"
    )
    return [Line("kill", f"{outages.KILLED}, n={plan.kills}", "ms", own, other, VAULT, (note,))]


def change(plan: VaultPlan, said: Callable[[str], None]) -> list[Line]:
    said(f"change: {plan.changes} changes each")
    with vault.cluster() as peer:
        uvloop.run(_create(peer, [KEY]))
        with vault_agent.running(peer, 1, [KEY], f"{INTERVAL}s") as (folder,):
            theirs = _changes(peer.api(), peer.leader(), Place(str(folder / KEY)), plan.changes)
    with cluster.three() as made:
        (pod,) = start_sidecars(made, ["web"], pods.NAMESPACE)
        api = dataclasses.replace(cluster.api(made), grant=pods.GRANT)
        ours = _changes(api, made.leader(), pods.place(pod.mount, KEY), plan.changes)
    note = (
        f"our nodes push a change. The Agent polls, here with static_secret_render_interval {INTERVAL}s; "
        "with its default of 5m (not measured) a change waits for up to five minutes"
    )
    return [Line("change", f"from sending a PUT to the file, n={plan.changes}", "ms", ours, theirs, AGENT, (note,))]


def _changes(api: Api, leader: str, place: Place, count: int) -> Sample:
    """Milliseconds, after one change as a warm-up. The pauses spread the changes evenly over the Agent's interval."""
    pauses = [INTERVAL * (number + 0.5) / count for number in range(count)]
    found = [
        uvloop.run(files.rotate(api, api.ports[leader], KEY, [place], range(number, number + 1), pause))[0]
        for number, pause in enumerate([*pauses, files.LOOK], start=place.number() + 1)
    ]
    return Sample.of(1000 * each.whole[0] for each in found[1:])
