import asyncio
import itertools

import pytest

from raftsafe.node.delivery import heartbeat
from raftsafe.sidecar.link.health import PING_AFTER_INTERVALS
from raftsafe.sidecar.wire import messages as m

pytestmark = pytest.mark.asyncio(loop_factories=["asyncio", "uvloop"])


async def test_heartbeats_keep_an_idle_stream(start_site):
    site = await start_site(heartbeat=0.2, silent=100)
    client = await site.join()
    await client.until(lambda: sum(isinstance(message, m.Ping) for message in client.messages) >= 5)
    assert not client.ended
    client.send(client.protocol.send(m.Ping(42)))
    await client.until(lambda: m.Pong(42) in client.messages)


@pytest.mark.asyncio(loop_factories=["asyncio"])
@pytest.mark.parametrize("few", [0, heartbeat.MAX_STREAMS_FOR_COARSE_TIMER], ids=["many streams", "few streams"])
@pytest.mark.parametrize("turn", [0.005, 0.02, 0.045])
async def test_pings_stay_on_schedule_when_the_loop_is_slow(start_site, monkeypatch, few, turn):
    """The loop's time is simulated. A sidecar whose PING is late asks for one, and then leaves."""
    monkeypatch.setattr(heartbeat, "MAX_STREAMS_FOR_COARSE_TIMER", few)
    site = await start_site(heartbeat=1.5)
    client = await site.join()
    await client.until(lambda: client.full)
    loop, pinged = asyncio.get_running_loop(), {}
    now = loop.time()
    with monkeypatch.context() as patch:
        patch.setattr(loop, "time", lambda: now)
        for _ in range(round(9.5 / turn)):
            now += turn
            await asyncio.sleep(0)
            if isinstance(last := client.messages[-1], m.Ping):
                pinged.setdefault(last.n, now)
    # The first PING may have been sent before the loop became slow.
    _, *gaps = (later - earlier for earlier, later in itertools.pairwise(pinged.values()))
    assert len(gaps) >= 4 and max(gaps) < PING_AFTER_INTERVALS * 1.5 and min(gaps) > 1.5 / PING_AFTER_INTERVALS


async def test_a_silent_sidecar_is_dropped(start_site, eventually):
    site = await start_site(heartbeat=0.2, silent=3)
    client = await site.join()
    await client.until(lambda: client.full)
    client.deaf = True
    await eventually(lambda: site.server.stats()["silent"] == 1)
    await eventually(lambda: site.server.stats()["connections"] == 0)


async def test_suspended_node_does_not_drop_sidecars_as_silent(start_site):
    site = await start_site(heartbeat=0.4, silent=10)
    client = await site.join()
    await client.until(lambda: client.full)
    real = site.clock.now
    site.clock.now = lambda: real() + 100.0
    before = len(client.messages)
    await client.until(lambda: len(client.messages) >= before + 6)
    assert site.server.stats()["silent"] == 0 and not client.ended


async def test_token_expiry_ends_the_stream_unless_renewed(start_site, audit_lines, eventually):
    site = await start_site(heartbeat=0.4, silent=100)
    site.expires_in = 60.0
    renewing, lazy = await site.join("shop/web/a"), await site.join("shop/web/b")
    await renewing.until(lambda: renewing.full)
    await lazy.until(lambda: lazy.full)
    site.expires_in = 3600.0
    renewing.send(renewing.protocol.send(m.Token("shop/web/a")))
    await eventually(lambda: site.server.stats()["renewed"] == 1)
    site.clock.ahead_ms = 120_000
    await lazy.until(lambda: lazy.ended)
    assert lazy.refused.code == "token_expired" and not renewing.ended
    assert [(line["code"], line["pod"]) for line in audit_lines() if "code" in line] == [("token_expired", "b")]
    site.clock.ahead_ms = 7_200_000
    await renewing.until(lambda: renewing.ended)


async def test_a_revoked_token_ends_its_stream_and_no_other(site, start_site, audit_lines):
    site = await start_site(heartbeat=0.2)
    first, second = await site.join("shop/web/a"), await site.join("shop/web/b")
    site.dead = {"shop/web/a shop/web"}
    await first.until(lambda: first.ended)
    assert first.refused.code == "token_revoked" and first.refused.hint
    assert [(line["code"], line["pod"]) for line in audit_lines() if "code" in line] == [("token_revoked", "a")]
    await second.until(lambda: second.full)
    second.send(second.protocol.send(m.Token("shop/web/b/renewed")))
    await second.until(lambda: site.server.stats()["renewed"] == 1)
    site.dead = {"shop/web/b shop/web"}  # the one it began with; its pod has got another
    await asyncio.sleep(0.5)
    assert not second.ended


async def test_connection_without_hello_times_out(start_site):
    site = await start_site(greeting=0.3)
    client = await site.client().dial()
    await client.until(lambda: client.ended)
    assert client.refused.code == "unauthenticated"


async def test_timer_failure_is_logged_without_the_exception_message(start_site, monkeypatch, caplog, eventually):
    value = "hunter2"

    def fail(self, beats):
        raise ValueError(value)

    monkeypatch.setattr(heartbeat.Heartbeat, "tick", fail)
    await start_site(heartbeat=0.2)
    await eventually(lambda: caplog.text.count("the delivery timer failed") >= 2)
    assert "ValueError" in caplog.text and value not in caplog.text
