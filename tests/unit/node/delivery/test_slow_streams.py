"""Heartbeats in a large store. The tests drive the timer themselves, with a simulated clock."""

import itertools

import pytest

from raftsafe.node.delivery.connection import Limits
from raftsafe.node.delivery.members import SLOW_FAILOVER_SECONDS
from raftsafe.node.delivery.roster import BUCKETS
from raftsafe.sidecar.link.health import DISCONNECT_AFTER_INTERVALS
from raftsafe.sidecar.wire import messages as m

LIMITS = Limits()


@pytest.fixture
async def large(start_site):
    site = await start_site(silent=LIMITS.silent)
    site.server.is_large_store = True
    await site.server._heartbeat.stop()
    site.seconds = site.clock.now()
    site.clock.now = lambda: site.seconds
    return site


def run_heartbeat(site):
    for _ in range(BUCKETS):
        site.seconds += LIMITS.heartbeat / BUCKETS
        site.server._heartbeat.tick(1)


async def joined(site):
    client = await site.join("shop/web/a")
    await client.until(lambda: client.full)
    return client


def test_a_sidecar_leaves_a_silent_node_well_within_30_s_and_before_a_canary_ignores_that_node():
    notices_after = DISCONNECT_AFTER_INTERVALS * LIMITS.heartbeat * LIMITS.slow_heartbeats
    assert notices_after <= min(20, SLOW_FAILOVER_SECONDS)


async def test_a_node_with_too_many_pods_of_its_own_opens_slow_streams(start_site):
    site = await start_site(large_store_pods=1)
    intervals = []
    for pod in "aabc":
        client = await site.join(f"shop/web/{pod}", instance=str(len(intervals)))
        await client.until(lambda client=client: client.full)
        intervals.append(client.welcome.heartbeat_ms)
    assert intervals == [1500, 1500, 1500, 15_000]


async def test_a_slow_stream_is_pinged_at_the_interval_in_its_welcome(large):
    client = await joined(large)
    for number in range(40):
        run_heartbeat(large)
        client.send(client.protocol.send(m.Ping(number)))
        await client.until(lambda number=number: m.Pong(number) in client.messages)
    beats = [0] + [message.n for message in client.messages if isinstance(message, m.Ping)]
    first, *gaps = ((later - earlier) * LIMITS.heartbeat / BUCKETS for earlier, later in itertools.pairwise(beats))
    assert first <= 15 and gaps == [client.welcome.heartbeat_ms / 1000] * 3 == [15] * 3


async def test_a_silent_slow_stream_is_dropped_after_30_s(large):
    await joined(large)
    for _ in range(20):  # the client's answers are not read, because this does not yield
        run_heartbeat(large)
    assert large.server.stats()["silent"] == 0
    run_heartbeat(large)
    assert large.server.stats()["silent"] == 1


async def test_a_revoked_token_ends_a_slow_stream_within_one_short_heartbeat(large):
    client = await joined(large)
    large.dead = {"shop/web/a shop/web"}
    run_heartbeat(large)
    await client.until(lambda: client.ended)
    assert client.refused.code == "token_revoked"
