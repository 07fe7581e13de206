"""The errors that a caller gets when the cluster cannot accept its request."""

import asyncio
from typing import Any

import pytest

from raftsafe.model.errors import UNKNOWN_OUTCOME, Retry
from raftsafe.node.raft.transport import PeerTransport

from .trio import Trio


async def test_write_fails_with_no_quorum_until_the_majority_returns(trio: Trio) -> None:
    await trio.start_all()
    await trio.leader()
    await trio.nodes["safe-0"].propose(b"kept", 5.0)
    await trio.stop("safe-1")
    await trio.stop("safe-2")
    lone = trio.nodes["safe-0"]
    with pytest.raises(Retry) as caught:
        await lone.propose(b"lost", 8.0)
    assert caught.value.code == "no_quorum"
    with pytest.raises(Retry) as caught:
        await lone.read_barrier(8.0)
    assert caught.value.code == "no_quorum"
    back = await trio.start("safe-1")
    await trio.eventually(lambda: lone.core.has_quorum)
    await back.propose(b"again", 10.0)
    await lone.read_barrier(10.0)
    assert {b"kept", b"again"} <= lone.machine.seen.keys()


async def refusal(request: Any) -> tuple[str, bool]:
    """The code, and whether `safe` takes it to mean that the change may have been made."""
    with pytest.raises(Retry) as caught:
        await request
    unsure = caught.value.subcode == UNKNOWN_OUTCOME
    assert not (unsure and "nothing was changed" in caught.value.hint)
    return caught.value.code, unsure


async def test_no_quorum_error_reports_whether_the_change_may_take_effect(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    await trio.start_all()
    await trio.nodes["safe-0"].propose(b"all are in touch", 10.0)
    leader = await trio.leader()
    others = [name for name, node in trio.nodes.items() if node is not leader]
    with monkeypatch.context() as silence:
        silence.setattr(PeerTransport, "send", lambda *_: True)
        taken = asyncio.gather(refusal(leader.propose(b"in the log", 20.0)), refusal(leader.read_barrier(20.0)))
        await asyncio.sleep(0)
        for name in others:
            await trio.stop(name)
        assert await taken == [("no_quorum", True), ("no_quorum", False)]
    assert await refusal(leader.propose(b"never taken", 20.0)) == ("no_quorum", False)
    await trio.start(others[0])
    await trio.eventually(lambda: b"in the log" in leader.machine.seen)
    assert b"never taken" not in leader.machine.seen


async def test_overload_error_reports_that_an_earlier_attempt_may_take_effect(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    await trio.start_all()
    await trio.nodes["safe-0"].propose(b"all are in touch", 10.0)
    leader = await trio.leader()
    with monkeypatch.context() as silence:
        silence.setattr(PeerTransport, "send", lambda *_: True)
        taken = asyncio.create_task(refusal(leader.propose(b"in the log", 20.0)))
        await asyncio.sleep(0)
        monkeypatch.setattr("raftsafe.node.raft.proposals.MAX_QUEUED_BYTES", 0)
        await trio.eventually(lambda: not leader.core.state.leading)
    assert await taken == ("unavailable", True)


async def test_request_to_an_overloaded_leader_is_not_retried(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    """A large secret sixty times a second, for each who waits: its heartbeats would come too late."""
    await trio.start_all()
    leader = await trio.leader()
    follower = next(node for node in trio.nodes.values() if node is not leader)
    await follower.propose(b"heard of the leader", 10.0)
    sent, send = [], PeerTransport.send

    def counted(transport: PeerTransport, to: str, frame: bytes) -> bool:
        if b"a large secret" in frame:
            sent.append(to)
        return send(transport, to, frame)

    monkeypatch.setattr(PeerTransport, "send", counted)
    monkeypatch.setattr("raftsafe.node.raft.proposals.MAX_QUEUED_BYTES", 0)
    for node in (follower, leader):
        with pytest.raises(Retry) as caught:
            await node.propose(b"a large secret", 3.0)
        assert caught.value.code == "unavailable" and "overloaded" in caught.value.message
    assert sent == [leader.core.member]
