import asyncio
import ssl

import pytest

from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.protocol import VERSIONS

PING, SYNC = 8, 20

pytestmark = pytest.mark.asyncio(loop_factories=["asyncio", "uvloop"])


# -- delivering --------------------------------------------------------------------------------------------------------


async def test_delivers_the_set_then_changes_then_removals(site):
    site.put("shop/db", b"one", grants=("shop/web",))
    site.put("shop/other", b"no", grants=("shop/worker",))
    client = await site.join()
    await client.until(lambda: client.full)
    assert client.values() == {"shop/db": b"one"}
    assert (client.welcome.node, client.welcome.index, client.welcome.stale) == ("safe-0", 3, False)
    site.put("shop/db", b"two")
    await client.until(lambda: client.values() == {"shop/db": b"two"})
    site.put("shop/db", grants=())
    await client.until(lambda: client.values() == {})


async def test_a_flood_is_delivered_in_batches_until_it_ends(site):
    site.put("shop/db", b"0", grants=("shop/web",))
    client, hub, runner = await site.join(), site.world.hub, site.server._runner
    await client.until(lambda: client.full)
    runner.tick(0)
    for number in range(2000):
        site.put("shop/db", b"%d" % number)
    site.put("lab/db", b"quiet")
    runner.tick(0)
    assert hub._flooding == {"shop"}
    site.put("shop/db", b"last")
    await client.until(lambda: client.values() == {"shop/db": b"last"})
    runner.tick(0)
    assert not hub._flooding


async def test_large_values_arrive_whole(site):
    values = {f"shop/s{i}": bytes([i]) * (1 << 20) for i in range(12)}
    for name, value in values.items():
        site.put(name, value, grants=("shop/web",))
    client = await site.join()
    await client.until(lambda: client.full)
    assert client.values() == values and client.syncs == 1


async def test_resumed_stream_gets_only_newer_versions(site):
    site.put("shop/a", b"1", grants=("shop/web",))
    site.put("shop/b", b"1", grants=("shop/web",))
    client = await site.join(have={"shop/a": 1, "shop/gone": 4}, index=3)
    await client.until(lambda: client.full)
    named = [message.name for message in client.messages if isinstance(message, m.Secret | m.Gone)]
    assert sorted(named) == ["shop/b", "shop/gone"]


async def test_validity_takes_effect_on_an_open_stream(site):
    now = site.clock.wall_ms()
    site.put("shop/db", b"1", grants=("shop/web",), not_before_ms=now + 60_000, expires_ms=now + 110_000)
    client = await site.join()
    await client.until(lambda: client.full)
    assert client.values() == {}
    site.clock.ahead_ms = 60_000
    await client.until(lambda: client.values() == {"shop/db": b"1"})
    site.clock.ahead_ms = 120_000
    await client.until(lambda: client.values() == {})


@pytest.mark.slow
async def test_two_hundred_sidecars_share_one_encoding(start_site, eventually, monkeypatch):
    for limit in (
        "waiting_room.FIRST_BYTE_TIMEOUT_SECONDS",
        "acceptor.HANDSHAKE_TIMEOUT_SECONDS",
    ):  # 200 clients in the loop of the node are slow
        monkeypatch.setattr(f"raftsafe.node.base.listener.{limit}", 60.0)
    site = await start_site(silent=100)
    began = site.clock.wall_ms()
    site.clock.wall_ms = lambda: began  # a frame is dropped when it has lain idle, or the clock was set back
    site.put("shop/db", b"1", grants=("*/*",))
    clients = await asyncio.gather(
        *(site.join(f"ns{i % 20}/web", pod=f"pod-{i}", want=("shop/db",)) for i in range(200))
    )
    for client in clients:
        await client.until(lambda client=client: client.full)
        client.send(client.protocol.send(m.Receipt(2, client.versions(), "", 1)))
    site.put("shop/db", b"2")
    for client in clients:
        await client.until(lambda client=client: client.values() == {"shop/db": b"2"})
    assert site.world.opener.opened == ["shop/db", "shop/db"]
    await eventually(lambda: all(receipt.placed == {"shop/db": 1} for receipt in site.world.receipts()))
    assert len(await site.server.receipts()) == site.server.connected_count() == 200
    assert site.server.placed_versions("shop/db") == [1] * 200 and not site.server.placed_versions("shop/other")


async def test_a_slow_reader_is_resynchronised_and_holds_up_nobody(start_site, monkeypatch):
    monkeypatch.setattr(
        "raftsafe.node.delivery.hub_runner.FLOOD_CHANGES_PER_SECOND", 1e12
    )  # a flood is delivered by the timer, not by each put
    site = await start_site(queue_limit=256 << 10, silent=10_000, stuck=3600.0)  # the slow reader answers no PING
    site.put("shop/counter", b"0", grants=("shop/web",))
    slow, quick = await site.join(), await site.join()
    await slow.until(lambda: slow.full)
    await quick.until(lambda: quick.full)
    slow.deaf = True
    site.put("shop/wake", b"w", grants=("shop/web",))  # its reader returns once more, and stops
    await quick.until(lambda: "shop/wake" in quick.held)
    (connection,) = [c for c in site.server._roster.subscribed.values() if c.pod == f"pod-{id(slow)}"]
    version = stuck = 0
    while stuck < 100:  # rounds in a row without room; how much the kernel takes before that differs
        version += 1
        assert version < 5000, "it is never without room"
        value = b"%d" % version + b"." * 100_000
        site.put("shop/counter", value)
        await quick.until(lambda value=value: quick.values()["shop/counter"] == value)
        stuck = stuck + 1 if connection.queued_bytes else 0
        assert connection.queued_bytes <= 256 << 10
    newest = {"shop/counter": site.source.get("shop/counter").version}
    site.put("shop/wake", grants=())
    await quick.until(lambda: quick.versions() == newest)
    assert site.server.stats()["blocked"] > 0
    before = site.server.stats()["secrets_sent"]
    slow.listen()
    await slow.until(lambda: slow.versions() == newest)
    assert site.server.stats()["secrets_sent"] - before < 20, "what it missed in between is not sent"


async def test_leader_election_is_not_reported_as_staleness(start_site):
    site = await start_site(settling=0.0, leaderless=3600.0)
    client = await site.join()
    await client.until(lambda: client.full)
    site.is_stale = True
    other = await site.join(index=1)
    await other.until(lambda: other.full)
    assert other.welcome.stale is other.stale is client.stale is False


async def test_timer_reports_staleness(site):
    client = await site.join()
    await client.until(lambda: client.full)
    assert client.stale is False
    site.is_stale = True
    await client.until(lambda: client.stale is True)
    site.is_stale = False
    await client.until(lambda: client.stale is False)


async def test_one_unreadable_value_is_named_in_the_log_and_holds_up_nobody(site, caplog):
    site.world.opener.broken.add("shop/bad")
    site.put("shop/bad", b"hunter2", grants=("shop/web",))
    site.put("shop/good", b"1", grants=("shop/web",))
    client = await site.join()
    await client.until(lambda: client.full)
    assert client.values() == {"shop/good": b"1"}
    assert [message.code for message in client.messages if isinstance(message, m.Denied)] == ["sealed"]
    assert "shop/bad" in caplog.text and "hunter2" not in caplog.text
    assert site.server.stats()["sealed"] == 1


async def test_receipts_name_the_verified_pod(site, eventually):
    client = await site.join("shop/web/web-7", pod="says-something-else")
    await client.until(lambda: client.full)
    client.send(client.protocol.send(m.Receipt(1, {}, "no_space", 5)))
    await eventually(lambda: site.world.receipts()[0].error == "no_space")
    (receipt,) = site.world.receipts()
    assert (receipt.pod, receipt.namespace, receipt.serviceaccount, receipt.agent) == ("web-7", "shop", "web", "test/1")
    client.close()
    await eventually(lambda: not site.world.receipts()[0].connected)


async def test_sidecar_report_appears_in_its_receipt(site, eventually):
    client = await site.join()
    await client.until(lambda: client.full)
    assert (client.welcome.version, client.welcome.cluster) == (VERSIONS[-1], "test")
    told = m.Report("app.env: no field `user`", "", 3, 0, 0)
    client.send(client.protocol.send(m.Receipt(1, {}, "", 5, told)))
    await eventually(lambda: site.world.receipts()[0].report == told)


# -- refusing ----------------------------------------------------------------------------------------------------------


async def test_a_wanted_secret_that_is_not_granted_is_audited_by_name(site, audit_lines):
    site.put("shop/db", b"hunter2", grants=("shop/worker",))
    client = await site.join("shop/web/web-1", want=("shop/db",))
    await client.until(lambda: client.full)
    (line,) = (line for line in audit_lines() if "code" in line)
    assert (line["event"], line["secret"], line["code"]) == ("delivery.withheld", "shop/db", "not_granted")
    assert (line["namespace"], line["serviceaccount"], line["pod"]) == ("shop", "web", "web-1")


async def test_full_node_refuses_new_sidecars(start_site, eventually):
    site = await start_site(connections=3)
    guests = [await site.join(pod=f"p{i}") for i in range(3)]
    for guest in guests:
        await guest.until(lambda guest=guest: guest.full)
    late = await site.client().dial()
    await late.until(lambda: late.ended)
    assert late.refused.code == "unavailable" and late.refused.retry_ms > 0
    guests[0].close()
    await eventually(lambda: site.server.stats()["connections"] == 2)
    again = await site.join(pod="p9")
    await again.until(lambda: again.full)


async def test_a_namespace_that_fills_the_node_leaves_room_for_another(start_site, eventually):
    site = await start_site(connections=4)
    for number in range(4):
        guest = await site.join(pod=f"p{number}")
        await guest.until(lambda guest=guest: guest.full)
    late = await site.join(pod="p4")
    await late.until(lambda: late.ended)
    assert late.refused.code == "unavailable"
    await eventually(lambda: site.server.stats()["connections"] == 4)
    other = await site.join("bank/vault")
    await other.until(lambda: other.full)


async def test_large_greetings_leave_room_for_a_usual_one(start_site, eventually):
    site = await start_site(greeting_bytes=200_000, greeting=60.0)
    stranger = await site.client().dial()
    stranger.send((1_000_000).to_bytes(4, "big") + b"x" * 199_996)
    await eventually(lambda: site.server._roster.greeting_bytes == 200_000)
    guest = await site.join()
    await guest.until(lambda: guest.full)


async def test_unauthenticated_clients_cannot_fill_the_memory(start_site, eventually):
    site = await start_site(greeting_bytes=200_000, greeting=60.0)
    clients = [await site.client().dial() for _ in range(3)]
    for client in clients:
        client.send((1_000_000).to_bytes(4, "big") + b"x" * 150_000)
    await eventually(lambda: any(client.refused for client in clients))
    assert {client.refused.code for client in clients if client.refused} == {"unavailable"}
    await eventually(lambda: site.server._roster.greeting_bytes <= 200_000)
    for client in clients:
        client.close()
    await eventually(lambda: site.server._roster.greeting_bytes == 0 and not site.server._roster.greeting)


async def test_protocol_violation_aborts_the_connection(site):
    for garbage in (b"GET / HTTP/1.1\r\n\r\n", m.pack(m.Bye()), b"\x00\x00\x00\x00", m.pack(m.Ping(1))):
        client = await site.client().dial()
        client.send(garbage)
        await client.until(lambda client=client: client.ended)
        assert client.refused is None
    assert site.server.stats()["broken"] == 4


async def test_client_over_the_rate_limit_is_refused(site):
    client = await site.join()
    await client.until(lambda: client.full)
    client.send(b"".join(client.protocol.send(m.Ping(n)) for n in range(20_000)))
    await client.until(lambda: client.ended)
    assert client.refused is None or client.refused.code == "too_many_requests"
    assert site.server.stats()["subscribers"] == 0


async def test_only_tls_is_answered_and_the_handshake_does_not_block_others(site, eventually):
    plain = [await asyncio.open_connection("127.0.0.1", site.server.port) for _ in range(100)]
    client = await site.join()
    await client.until(lambda: client.full)
    plain[0][1].write(b"hello?\r\n" * 100)
    assert await plain[0][0].read() == b""
    await eventually(lambda: site.server.stats()["handshakes_failed"] >= 1)
    for _, writer in plain:
        writer.close()


async def test_tls_before_1_3_is_refused(site, contexts):
    old = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    old.check_hostname, old.verify_mode = False, ssl.CERT_NONE
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises((ssl.SSLError, OSError)):
        await asyncio.open_connection("127.0.0.1", site.server.port, ssl=old)


# -- staying -----------------------------------------------------------------------------------------------------------


async def test_bye_ends_the_stream(site, eventually):
    client = await site.join()
    await client.until(lambda: client.full)
    client.send(client.protocol.send(m.Bye()))
    await client.until(lambda: client.ended)
    await eventually(lambda: site.server.stats()["connections"] == 0)


async def test_reconnection_replaces_the_old_stream(site, eventually):
    first = await site.join("shop/web/a", instance="x")
    await first.until(lambda: first.full)
    second = await site.join("shop/web/a", instance="x")
    await second.until(lambda: second.full)
    await first.until(lambda: first.ended)
    await eventually(lambda: site.server.stats()["connections"] == 1)
    site.put("shop/a", b"1", grants=("shop/web",))
    await second.until(lambda: second.held)
    assert [receipt.connected for receipt in site.world.receipts()] == [True]


# -- stopping ----------------------------------------------------------------------------------------------------------


async def test_drain_sends_goaway_and_refuses_new_connections(site):
    clients = [await site.join(pod=f"p{i}") for i in range(20)]
    for client in clients:
        await client.until(lambda client=client: client.full)
    port = site.server.port
    assert await site.server.drain("a planned stop", timeout=20.0, others=("10.0.0.7",)) == 0
    for client in clients:
        await client.until(lambda client=client: client.ended)
        assert client.goaway.reason == "a planned stop" and client.goaway.avoid_ms > 0
        assert client.goaway.others == ("10.0.0.7",)
    assert site.server.stats()["connections"] == 0
    with pytest.raises(OSError):
        await asyncio.open_connection("127.0.0.1", port)


async def test_drain_serves_those_it_has_not_sent_away_yet(site, monkeypatch, eventually):
    monkeypatch.setattr("raftsafe.node.delivery.server.MIN_DRAIN_GROUP_SIZE", 2)
    monkeypatch.setattr("raftsafe.node.delivery.server.GOAWAY_PAUSE_SECONDS", 0.5)
    clients = [await site.join(pod=f"p{i}") for i in range(6)]
    for client in clients:
        await client.until(lambda client=client: client.full)
    draining = asyncio.create_task(site.server.drain("stop", timeout=20.0))
    await eventually(lambda: sum(client.goaway is not None for client in clients) == 2)
    site.put("shop/db", b"late", grants=("shop/web",))
    waiting = [client for client in clients if client.goaway is None]
    await asyncio.gather(*(client.until(lambda client=client: client.held) for client in waiting[2:]))
    assert await draining == 0 and all(client.goaway for client in clients)


async def test_drain_sends_sidecars_away_in_groups(site, eventually):
    clients = [await site.join(pod=f"p{i}") for i in range(20)]
    await eventually(lambda: all(client.full for client in clients))
    draining = asyncio.create_task(site.server.drain("stop", timeout=20.0))
    await asyncio.sleep(0)
    assert sum(bool(each.closing_since) for each in site.server._roster.connections()) == 5
    assert await draining == 0 and all(client.goaway for client in clients)


async def test_drain_aborts_connections_after_its_timeout(start_site, eventually):
    site = await start_site(heartbeat=30.0)
    client = await site.join()
    await client.until(lambda: client.full)
    client.deaf = True
    for i in range(24):
        site.put(f"shop/s{i}", b"x" * (1 << 20), grants=("shop/web",))
    await eventually(lambda: any(c.queued_bytes for c in site.server._roster.subscribed.values()))
    assert await site.server.drain("stop", timeout=0.3) == 1
    await eventually(lambda: site.server.stats()["connections"] == 0)


async def test_drain_refuses_connections_that_are_not_welcomed_yet(site, eventually):
    async def hangs(token):
        await asyncio.sleep(3600)

    site.verifying = hangs
    client = await site.join()
    await eventually(lambda: site.server.stats()["connections"] == 1)
    await site.server.drain("stop", timeout=20.0)
    await client.until(lambda: client.ended)
    assert client.refused.code == "unavailable"


async def test_close_without_drain_ends_the_streams(site):
    client = await site.join()
    await client.until(lambda: client.full)
    await site.server.close()
    await client.until(lambda: client.ended)
    assert site.server.stats()["connections"] == 0
    await site.server.close()
