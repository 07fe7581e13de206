"""When a store may be recovered from one node, and the warnings that come first."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftsafe.model.errors import Retry
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode

VOTERS = ("safe-0", "safe-1", "safe-2")


def asked(api: Any, **more: object) -> dict[str, object]:
    return {"member": "safe-0.abc", "index": api.node.raft.index, **more}


@pytest.fixture
async def alone(api):
    """A survivor of three, which has one secret."""
    await api.put("a/kept")
    api.node.raft.quorum, api.node.raft.voters = False, VOTERS
    return api


async def test_survivor_reports_its_log_and_unconfirmed_changes(alone):
    origin = {"rid": b"r" * 16, "t": 1 << 50, "actor": "somebody"}
    alone.node.raft.held = [encode(commands.Delete(**origin, name="a/kept"))]
    alone.node.raft.emptied = VOTERS[1:]
    found = (await alone.call("GET", "/v1/recovery")).json
    assert found["lost"] and found["secrets"] == 1 and found["unsure_names"] == ["a/kept"]
    assert found["changed_ms"] == 1 << 50 and found["emptied"] == ["safe-1", "safe-2"]


@pytest.mark.parametrize(
    ("emptied", "gone", "status"),
    [((), [], 409), (("safe-1",), [], 409), (("safe-1", "safe-2"), [], 200), (("safe-1",), ["safe-2"], 200)],
)
async def test_recovery_requires_a_lost_majority(alone, emptied, gone, status):
    alone.node.raft.emptied = emptied
    answer = await alone.call("POST", "/v1/recovery", asked(alone, gone=gone))
    assert answer.status == status, answer.body


async def test_recovery_requires_the_inspected_member_and_index(alone):
    alone.node.raft.emptied = VOTERS[1:]
    assert (await alone.call("POST", "/v1/recovery", asked(alone, index=0))).status == 409
    assert (await alone.call("POST", "/v1/recovery", asked(alone, member="safe-1.abc"))).status == 503
    alone.node.raft.quorum = True
    assert (await alone.call("POST", "/v1/recovery", asked(alone))).status == 409


@pytest.mark.parametrize(("noticed", "status"), [(True, 200), (False, 409)])
async def test_quorum_is_assumed_until_the_node_notices_its_loss(alone, monkeypatch, noticed, status):
    raft = alone.node.raft

    async def unanswered(timeout):
        raft.quorum = not noticed
        raise Retry("the cluster did not answer in time")

    raft.quorum = True
    monkeypatch.setattr(raft, "read_barrier", unanswered)
    assert (await alone.call("POST", "/v1/recovery", asked(alone, gone=VOTERS[1:]))).status == status


async def test_the_audit_lines_of_a_resize_and_a_recovery_say_what_changes(alone, audited):
    raft = alone.node.raft
    raft.quorum, before = True, raft.status().size
    await alone.call("PUT", "/v1/members", {"size": 5})
    raft.quorum, raft.emptied = False, ("safe-1",)
    await alone.call("POST", "/v1/recovery", asked(alone, gone=["safe-2", "hunter2"]))
    resized, recovered = audited[-2:]
    assert (resized["result"], resized["size_before"], resized["size"]) == ("ok", before, 5)
    assert (recovered["survivor"], recovered["gone"]) == (raft.status().member, ["safe-1", "safe-2"])
    assert (recovered["result"], recovered["voters_before"]) == ("ok", list(VOTERS))


async def test_pod_is_ahead_of_a_log_that_ends_in_uncommitted_entries(alone, monkeypatch):
    status = alone.node.raft.status()
    seen_by_pod = status.applied + 2
    monkeypatch.setattr(alone.node.raft, "status", lambda: replace(status, last_index=status.applied + 5))
    monkeypatch.setattr(alone.node.sidecars, "pods_ahead", lambda index: int(seen_by_pod > index))
    assert (await alone.call("GET", "/v1/recovery")).json["pods_ahead"] == 1
