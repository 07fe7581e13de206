"""Watches replace the repeated reviews of a token, but never delay its revocation."""

import asyncio
import dataclasses

import pytest

from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.tokens.api_queue import ApiQueue
from raftsafe.node.tokens.resource_watch import Presence
from raftsafe.node.tokens.revocations import (
    BURST_DELAY_SECONDS,
    BURST_STREAMS_PER_SECOND,
    REVIEW_INTERVAL_SECONDS,
    SIGNER_REVIEW_SECONDS,
    Revocations,
)
from raftsafe.node.tokens.verify import PodBinding, Workload

from .reviews import GRACE, WEB, Server, turn

TOKENS = [f"t{number}" for number in range(30)]


def workload(token: str, key: str = "key") -> Workload:
    """Return a workload whose pod has the token as its UID."""
    return dataclasses.replace(WEB, binding=PodBinding(token, "account", ("issuer", key), 0.0))


class Node:
    """A node's streams. Its watches show each pod as `presence` has it, and otherwise as live."""

    def __init__(self, clock) -> None:
        self.server = Server()
        self.presence: dict[str, Presence] = {}
        self._clock = clock
        queue = ApiQueue("tests", clock, rate=1e9, max_concurrent=8, max_waiting=64)
        self.revocations = Revocations(
            self.server,
            queue,
            "raftsafe",
            clock,
            GRACE,
            lambda binding: self.presence.get(binding.pod_uid, Presence.LIVE),
        )

    async def admit(self, token: str) -> None:
        await self.revocations.admit(token, workload(token))

    async def run(self, seconds: int, tokens: list[str] = TOKENS) -> set[str]:
        """Check each token every two seconds, as heartbeats do, and return those that were revoked."""
        revoked = set()
        for _ in range(seconds // 2):
            self._clock.seconds += 2
            revoked |= {token for token in tokens if self.revocations.revoked(token, "shop", "web")}
            await turn()
        return revoked


@pytest.fixture
async def node(clock) -> Node:
    """A node whose streams have been open for longer than the interval between reviews."""
    node = Node(clock)
    for token in TOKENS:
        await node.admit(token)
    assert node.server.asked == TOKENS
    await node.run(60)
    node.server.asked.clear()
    return node


async def test_reviews_at_rest_do_not_grow_with_the_number_of_tokens(node):
    assert not await node.run(200)
    assert 0 < len(node.server.asked) <= 200 / SIGNER_REVIEW_SECONDS


async def test_token_admitted_without_a_review_still_gets_one(node):
    node.server.away = True
    await node.admit("new")
    node.server.away, node.server.dead = False, {"new"}
    assert await node.run(6, ["new"]) == {"new"}


async def test_watched_token_reconnects_without_a_review(node):
    await node.run(2)
    await node.admit("t7")
    assert "t7" not in node.server.asked


@pytest.mark.parametrize("presence", [Presence.ABSENT, Presence.DELETED])
async def test_deletion_ends_the_stream_within_seconds_without_a_review(node, presence):
    node.server.away, node.presence["t7"] = True, presence
    assert await node.run(4) == {"t7"}
    node.presence["t7"] = Presence.UNKNOWN
    with pytest.raises(Rejected):
        await node.admit("t7")


@pytest.mark.parametrize("presence", [Presence.UNKNOWN, Presence.TERMINATING])
async def test_reviews_resume_unless_the_pod_is_known_to_be_live(node, presence):
    node.presence, node.server.dead = dict.fromkeys(TOKENS, presence), {"t7"}
    assert await node.run(14) == {"t7"}
    assert len(set(node.server.asked)) > len(TOKENS) / 2  # some were recently reviewed for their signer


async def test_token_without_a_binding_keeps_its_periodic_reviews(node):
    await node.revocations.admit("unbound", WEB)
    node.server.dead.add("unbound")
    assert await node.run(56, [*TOKENS, "unbound"]) == {"unbound"}


async def test_pod_deleted_before_the_watches_work_loses_its_stream_within_a_minute(node):
    node.presence["new"] = Presence.UNKNOWN
    await node.admit("new")
    node.presence["new"], node.server.dead = Presence.ABSENT, {"new"}
    assert await node.run(56, [*TOKENS, "new"]) == {"new"}


async def test_withdrawn_key_ends_its_streams_within_a_minute(node):
    old = [f"old{number}" for number in range(20)]
    for token in old:
        await node.revocations.admit(token, workload(token, "old-key"))
    node.server.dead = set(old)
    assert await node.run(56, TOKENS + old) == set(old)


@pytest.mark.parametrize("trouble", ["failing", "slow"])
async def test_absent_pod_is_not_admitted_without_a_review(node, monkeypatch, trouble):
    monkeypatch.setattr("raftsafe.node.tokens.revocations.FIRST_REVIEW_WAIT_SECONDS", 0.01)
    node.server.away, node.server.hold = trouble == "failing", asyncio.Event() if trouble == "slow" else None
    node.presence["stolen"] = Presence.ABSENT
    with pytest.raises(Retry, match="seems to be deleted"):
        await node.admit("stolen")
    await node.admit("live")


async def test_pod_that_a_lagging_watch_lacks_is_admitted_by_its_review(node):
    node.presence["new"] = Presence.ABSENT
    await node.admit("new")
    assert not await node.run(int(2 * REVIEW_INTERVAL_SECONDS), ["new"])


async def test_pod_that_returns_with_a_restore_of_etcd_is_admitted_again(node):
    node.presence["t7"] = Presence.ABSENT
    assert await node.run(4) == {"t7"}
    node.presence.clear()
    await node.run(12)
    await node.admit("t7")


async def test_grace_period_starts_with_the_outage_not_with_the_last_new_token(node):
    await node.run(int(GRACE) + 10, TOKENS[:2])
    node.server.away = True
    await node.admit("new")


async def start_burst(node: Node) -> None:
    for _ in range(BURST_STREAMS_PER_SECOND):
        await node.admit("t7")
    await turn()


async def test_burst_postpones_the_review_of_a_watched_token_only_once(node):
    for _ in range(int(BURST_DELAY_SECONDS) // 2):
        await start_burst(node)
        await node.admit("moved")
        assert "moved" not in node.server.asked
        await node.run(2)
    await start_burst(node)
    await node.admit("moved")
    assert "moved" in node.server.asked


@pytest.mark.parametrize("kind", ["just issued", "unknown key", "unbound", "not watched", "deleted"])
async def test_burst_postpones_no_other_review(node, clock, kind):
    await start_burst(node)
    binding = PodBinding(
        "t",
        "account",
        ("issuer", "other" if kind == "unknown key" else "key"),
        clock.wall / 1000 if kind == "just issued" else 0.0,
    )
    node.presence["t"] = {"not watched": Presence.UNKNOWN, "deleted": Presence.ABSENT}.get(kind, Presence.LIVE)
    node.server.dead.add("t")
    with pytest.raises(Rejected):
        await node.revocations.admit("t", dataclasses.replace(WEB, binding=None if kind == "unbound" else binding))


async def test_deleted_pod_cannot_reconnect_between_the_checks_of_its_stream(node):
    await node.admit("t7")
    node.presence["t7"] = Presence.ABSENT
    with pytest.raises(Rejected):
        await node.admit("t7")
