"""Takes the leader's steps in the canary of payments/db, at the store's level."""

from typing import Any

import msgpack

from raftsafe.node.store import commands, proposing
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.plan import Participant
from raftsafe.node.store.verdict import Passed, Undone, Untried

from ....fakes import plans

NAME = "payments/db"
PATH = f"/v1/secrets/{NAME}"


def _origin(api: Any) -> commands.Origin:
    return {"rid": api.node.raft.index.to_bytes(16, "big"), "t": 7, "actor": "node safe-0"}


async def _commit(api: Any, command: commands.Command) -> dict[str, Any]:
    return msgpack.unpackb(await api.node.raft.propose(encode(command, api.node.store.level), 1.0))


async def advance(api: Any, *participants: Participant | str, **more: Any) -> dict[str, Any]:
    """Store a plan. A string stands for the workload with that first pod (namespace/name)."""
    store = api.node.store
    plan = plans.plan_of(*participants, **more)
    return await _commit(api, proposing.advancement(store.get(NAME), plan, _origin(api), store.level))


async def release(api: Any) -> dict[str, Any]:
    """Give the version on trial to all pods, after its first pods have passed."""
    plan = plans.released(api.node.store.get(NAME).trying.plan)
    return await advance(api, *plan.participants, released_ms=plan.released_ms)


async def settle(api: Any, verdict: Passed | Untried | None = None) -> dict[str, Any]:
    """End the canary with its version, by default as passed."""
    store = api.node.store
    return await _commit(
        api, proposing.settlement(store.get(NAME), verdict or plans.passed(), _origin(api), store.level)
    )


async def fail(api: Any, verdict: Undone, why: str) -> dict[str, Any]:
    """Undo the canary as the leader does."""
    stored = verdict if api.node.store.level >= commands.Settle.since else None
    return await _commit(api, commands.Undo(**_origin(api), name=NAME, why=why, verdict=stored))


async def note_verified(api: Any, *, verified: bool = True) -> dict[str, Any]:
    """Store that a workload verifies the secret, or that none does."""
    return await _commit(api, commands.NoteVerified(**_origin(api), names=(NAME,), verified=verified))


async def admit(api: Any, wave: int, **more: Any) -> dict[str, Any]:
    """Take a step as the leader of 0.11.0 did."""
    index = api.node.store.get(NAME).index
    return await _commit(api, commands.Admit(**_origin(api), name=NAME, index=index, wave=wave, **more))


async def canary(api: Any) -> Any:
    return (await api.call("GET", PATH)).json["canary"]
