"""Row `put` of vault.py: the PUTs of many clients in several situations, and those of one client.

Both clusters run throughout and take turns under load, so that a change in the host's speed affects both.
"""

import asyncio
import dataclasses
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import uvloop

from ..load import files, wrk
from ..load.api import Safe, Vault
from ..load.wire import Wire
from ..peers import vault
from ..plan import CALLERS, Plan, VaultPlan
from ..table import Line, Sample
from ..tools import need
from . import cluster, put
from .beside_vault import VAULT

RATE_LIMIT: Final = "100000"
NOTES: Final = (
    f"the same base64 values, which Vault stores as text; SAFE_ADMIN_RATE={RATE_LIMIT}, because Vault has no rate limit",
    "Vault's standby nodes forward to the active one, so both placements of the clients are measured",
    f"new secrets: after {wrk.KEYS} at one node in one turn, its clients change these",
    "a root token makes Vault's requests cheaper; ours are authorized in the same way in every line",
)


class Situation(NamedTuple):
    label: str
    size: int = 64
    at_leader: bool = True
    changes: bool = False
    as_root: bool = False


SITUATIONS: Final = (
    Situation("new secrets over all nodes", at_leader=False),
    Situation("new secrets at the leader", size=1024),
    Situation("new secrets at the leader"),
    Situation("changes at the leader", changes=True),
    Situation("changes at the leader, Vault's root token", changes=True, as_root=True),
)


@dataclasses.dataclass(frozen=True)
class Side:
    """One store. `existing` is the number of secrets that clients change."""

    api: Safe | Vault
    root_api: Safe | Vault
    leader: Callable[[], str]
    existing: int

    def api_for(self, situation: Situation) -> Safe | Vault:
        api, leader = self.root_api if situation.as_root else self.api, self.leader()
        ports = {leader: api.ports[leader]} if situation.at_leader else api.ports
        return dataclasses.replace(api, ports=ports, present=self.existing if situation.changes else 0)

    def port(self, *, of_leader: bool) -> int:
        leader = self.leader()
        return next(port for name, port in self.api.ports.items() if (name == leader) == of_leader)

    async def fill(self) -> None:
        """Create the existing secrets through all nodes, which also warms them up."""
        ports = list(self.api.ports.values())

        async def client(first: int) -> None:
            wire = await Wire.dial(ports[first % len(ports)], self.api.context)
            for number in range(first, self.existing, CALLERS):
                await files.put(wire, self.api, f"{wrk.PRESENT}-{number}", 1)
            wire.close()

        await asyncio.gather(*map(client, range(CALLERS)))


def run(plan: VaultPlan, said: Callable[[str], None]) -> list[Line]:
    with vault.cluster() as peer, cluster.three(SAFE_ADMIN_RATE=RATE_LIMIT) as made:
        generator = need("wrk", "wrk", said)
        sides = (
            Side(cluster.api(made), cluster.api(made), made.leader, plan.existing),
            Side(peer.api(), dataclasses.replace(peer.api(), token=peer.root_token), peer.leader, plan.existing),
        )
        for side in sides:
            uvloop.run(side.fill())
        first, *others = _many_clients(generator, sides, plan.put, said) + _one_client(sides, plan.put)
    return [dataclasses.replace(first, notes=(f"wrk for {plan.put.seconds:g} s at a time", *NOTES)), *others]


def _many_clients(generator: str, sides: Sequence[Side], plan: Plan, said: Callable[[str], None]) -> list[Line]:
    turns: dict[Situation, list[list[wrk.Load]]] = {situation: [] for situation in SITUATIONS}
    for repetition in range(plan.repetitions):
        said(f"put: repetition {repetition + 1} of {plan.repetitions}")
        for situation, loads in turns.items():
            loads.append(
                [wrk.run(generator, side.api_for(situation), CALLERS, situation.size, plan.seconds) for side in sides]
            )
    rates, costs = [], []
    for situation, loads in turns.items():
        what = f"{CALLERS} clients, {situation.label}, {situation.size} B"
        rates.append(_line(what, "/s", [[load.rate for load in turn] for turn in loads]))
        costs.append(_line(f"{what}, CPU per PUT", "us", [[sum(load.cpu) for load in turn] for turn in loads]))
    return rates + costs


def _one_client(sides: Sequence[Side], plan: Plan) -> list[Line]:
    lines = []
    for place, of_leader in (("the leader", True), ("a follower", False)):
        turns = [
            [uvloop.run(put.single(side.api, side.port(of_leader=of_leader), plan.singles)) for side in sides]
            for _ in range(plan.repetitions)
        ]
        lines.append(_line(f"1 client at {place}, {put.SINGLE} B, median", "ms", turns))
    return lines


def _line(what: str, unit: str, turns: Sequence[Sequence[float]]) -> Line:
    """Each turn has our figure, and then Vault's."""
    ours, theirs = map(Sample.of, zip(*turns, strict=True))
    return Line("put", what, unit, ours, theirs, VAULT)
