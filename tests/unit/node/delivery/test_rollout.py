"""Which pods count in a rollout, and why a pod is not done."""

import dataclasses

import pytest

from raftsafe.node.delivery.receipts import INIT_RETENTION_MS, Departed, Receipt
from raftsafe.node.delivery.rollout import RECONNECT_GRACE_MS, concerns, merge_standings, standing_of
from raftsafe.sidecar.wire import messages as m

NOW = 1_000_000
POD = Receipt("web-0", "shop", "web", "safe-0", NOW - 5000, 7, {}, "", "run", "agent/1", report=m.Report())


@pytest.fixture
def record(make_record):
    return make_record("shop/db", version=7, grants=("shop/web",))


def of(**changes):
    return dataclasses.replace(POD, **changes)


def judged(record, stale=False, **changes):
    receipt = of(**changes)
    assert concerns(record, receipt)
    one = standing_of(record, receipt, NOW, stale, applied=6)
    return one.reason, one.counts


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"placed": {"shop/db": 7}}, ""),
        ({"placed": {"shop/db": 9}}, ""),  # of index 7, and the record is as of 6
        ({"placed": {"shop/db": 9}, "index": 6}, "ahead"),
        ({"placed": {"shop/db": 7}, "connected": False, "error": "behind"}, "ahead"),
        ({"placed": {"shop/db": 7}, "error": "behind"}, ""),  # it has found one that is not
        ({"placed": {"shop/db": 6}}, "behind"),
        ({}, "behind"),
        ({"placed": {"shop/db": 6}, "error": "no_space"}, "no_space"),
        ({"placed": {"shop/db": 6}, "error": "write_failed"}, "write_failed"),
        ({"placed": {"shop/db": 7}, "error": "no_space"}, ""),  # another secret does not fit
        ({"placed": {"shop/db": 7}, "report": m.Report(render="app.env: no field `user`")}, "render_failed"),
        ({"placed": {"shop/db": 7}, "report": m.Report(render="x", unrendered=("shop/db",))}, "render_failed"),
        ({"placed": {"shop/db": 7}, "report": m.Report(render="x", unrendered=("shop/ks",))}, ""),
        ({"placed": {"shop/db": 7}, "report": m.Report(notify="HTTP 500")}, ""),
        ({"placed": {"shop/db": 7}, "report": None}, ""),  # version 1 does not say
        ({"placed": {"shop/db": 6}, "connected": False}, "disconnected"),
        ({"placed": {"shop/db": 7}, "connected": False}, ""),
    ],
)
def test_incomplete_pod_has_a_reason(record, changes, reason):
    assert judged(record, **changes) == (reason, True)


def test_a_sidecar_that_was_refused_as_too_old_is_named(make_record):
    record = make_record("shop/db", version=7, grants=("shop/web",))
    refused = {"connected": False, "error": "version"}
    assert judged(record, **refused)[0] == "version" and judged(record) == ("behind", True)
    assert judged(record, **refused, placed={"shop/db": 7})[0] == ""


def test_a_pod_of_a_node_without_quorum_is_stale_not_late(record):
    assert judged(record, stale=True, placed={"shop/db": 6}) == ("stale", True)
    assert judged(record, stale=True, placed={"shop/db": 7}) == ("", True)


def test_failure_is_described_in_the_detail(record):
    for changes, detail in (
        ({"report": m.Report(render="app.env: no field `user`")}, "app.env: no field `user`"),
        ({"report": m.Report(notify="HTTP 500")}, "notify: HTTP 500"),
        ({"placed": {}, "error": "token_expired"}, "token_expired"),
    ):
        assert standing_of(record, of(**({"placed": {"shop/db": 7}} | changes)), NOW, False, 7).detail == detail


def test_disconnected_pod_stops_blocking_the_rollout(record):
    for ago, counts in ((0, True), (RECONNECT_GRACE_MS - 1, True), (RECONNECT_GRACE_MS, False), (-1, False)):
        assert judged(record, connected=False, since_ms=NOW - ago) == ("disconnected", counts)


def test_a_pod_that_is_not_granted_is_named_and_does_not_count(record):
    assert judged(record, serviceaccount="other", want=frozenset({"shop/db"})) == ("not_granted", False)
    assert judged(record, serviceaccount="other", placed={"shop/db": 7}) == ("not_granted", False)


def test_validity_window_is_reported_as_the_reason(make_record):
    assert judged(make_record("shop/db", version=7, grants=("shop/web",), not_before_ms=NOW + 1)) == (
        "not_yet_valid", True,
    )  # fmt: skip
    assert judged(make_record("shop/db", version=7, grants=("shop/web",), expires_ms=NOW)) == ("expired", True)


def test_unrelated_pods_are_not_concerned(record):
    for changes in (
        {"mode": "init"},
        {"left": True, "connected": False, "placed": {"shop/db": 1}},
        {"want": frozenset({"shop/else"})},
        {"serviceaccount": "other"},
    ):
        assert not concerns(record, of(**changes)), changes


def test_pod_with_two_sidecars_counts_as_the_slower(record):
    done, late = (standing_of(record, of(placed={"shop/db": version}), NOW, False, 7) for version in (7, 6))
    assert (
        merge_standings(done, late) is late
        and merge_standings(late, done) is late
        and merge_standings(done, done) is done
    )
    stranger = standing_of(record, of(serviceaccount="other"), NOW, False, 7)
    assert merge_standings(done, stranger) is done


async def standings(site, name):
    return {one.pod: (one.version, one.reason) async for one in site.server.rollout(site.source.get(name))}


async def test_rollout_lists_the_standing_of_each_pod(site, monkeypatch, eventually):
    monkeypatch.setattr("raftsafe.node.delivery.rollout.RECEIPTS_PER_TURN", 2)
    site.put("shop/db", b"1", grants=("shop/web",))
    clients = {name: await site.join(f"shop/web/{name}") for name in ("a", "b", "c", "d", "e")}
    other = await site.join("shop/other/x")
    for client in (*clients.values(), other):
        await client.until(lambda client=client: client.full)
    for client in clients.values():
        client.send(client.protocol.send(m.Receipt(2, client.versions(), "", 1)))
    await eventually(lambda: all(receipt.placed for receipt in site.world.receipts() if receipt.pod != "x"))
    site.put("shop/db", b"2")
    for name in ("a", "b", "d"):
        client = clients[name]
        await client.until(lambda client=client: client.versions() == {"shop/db": 2})
        client.send(client.protocol.send(m.Receipt(3, client.versions(), "", 1)))
    clients["d"].close()
    clients["e"].send(clients["e"].protocol.send(m.Bye()))
    await eventually(lambda: site.server.stats()["subscribers"] == 4)
    assert await standings(site, "shop/db") == {"a": (2, ""), "b": (2, ""), "c": (1, "behind"), "d": (2, "")}
    clients["c"].close()
    await eventually(lambda: site.server.stats()["subscribers"] == 3)
    assert (await standings(site, "shop/db"))["c"] == (1, "disconnected")
    again = await site.join("shop/web/c", have={"shop/db": 1}, instance="j", index=2)
    await again.until(lambda: again.full)
    again.send(again.protocol.send(m.Receipt(3, again.versions(), "", 1)))
    await eventually(lambda: all(receipt.connected for receipt in site.world.receipts() if receipt.pod == "c"))
    assert list(await standings(site, "shop/db")).count("c") == 1


async def test_pods_that_move_during_the_query_are_listed_once(site, monkeypatch, eventually):
    monkeypatch.setattr("raftsafe.node.delivery.rollout.RECEIPTS_PER_TURN", 1)
    site.put("shop/db", b"1", grants=("shop/web",))
    leaving, gone = await site.join("shop/web/leaving", instance="1"), await site.join("shop/web/gone")
    staying = await site.join("shop/web/staying")
    for client in (leaving, gone, staying):
        await client.until(lambda client=client: client.full)
    gone.close()
    await eventually(lambda: site.server.stats()["subscribers"] == 2)
    found = []
    async for one in site.server.rollout(site.source.get("shop/db")):
        found.append(one.pod)
        if len(found) == 1:  # the first is told: it goes, the one that was gone comes back, the second goes untold
            await site.join("shop/web/gone", instance="9")
            leaving.close()
            staying.close()
            await eventually(lambda: site.server.stats()["subscribers"] == 1)
    assert sorted(found) == ["gone", "leaving", "staying"]


async def test_two_sidecars_of_one_pod_do_not_hide_each_other(site, eventually):
    for name in ("shop/one", "shop/two"):
        site.put(name, b"1", grants=("shop/web",))
    first = await site.join("shop/web/twins", instance="1", want=("shop/one",))
    second = await site.join("shop/web/twins", instance="2", want=("shop/two",))
    for client in (first, second):
        await client.until(lambda client=client: client.full)
    for name in ("shop/one", "shop/two"):
        assert await standings(site, name) == {"twins": (None, "behind")}
    third = await site.join("shop/web/twins", instance="3", want=("shop/two",))
    await third.until(lambda: third.full)
    second.send(second.protocol.send(m.Receipt(5, second.versions(), "", 1)))
    await eventually(lambda: any(receipt.placed for receipt in site.world.receipts()))
    assert await standings(site, "shop/two") == {"twins": (None, "behind")}, "one of them has it"
    third.send(third.protocol.send(m.Receipt(5, third.versions(), "", 1)))
    await eventually(lambda: sum(1 for receipt in site.world.receipts() if receipt.placed) == 2)
    assert await standings(site, "shop/two") == {"twins": (1, "")}


@pytest.mark.parametrize(
    ("pinned", "started", "expected"),
    [
        ({"shop/db"}, {"shop/db": 5}, (True, 5)),
        ({"*"}, {}, (True, 7)),
        ({"*"}, None, (True, None)),
        ({"shop/other"}, {}, (False, None)),
    ],
)
def test_pinned_secret_shows_the_version_in_use(record, pinned, started, expected):
    plain = standing_of(record, of(placed={"shop/db": 7}), NOW, False, 7)
    receipt = of(placed={"shop/db": 7}, pinned=frozenset(pinned), report=m.Report(started=started))
    one = merge_standings(plain, standing_of(record, receipt, NOW, False, 7))
    assert (one.pinned, one.in_use, one.reason) == (*expected, "")


def test_a_process_that_still_uses_a_revoked_secret_is_shown(record):
    report = m.Report(started={"shop/db": 5})
    assert judged(record, serviceaccount="other", pinned=frozenset("*"), report=report) == ("not_granted", False)


def test_pods_in_mode_init_are_remembered_for_a_day_and_once_for_each_version():
    departed = Departed()
    for number, version in enumerate((1, 2, 2)):
        departed.put(
            of(pod=f"job-{number}", mode="init", placed={"shop/db": version}, pinned=frozenset("*")), NOW, True
        )
    departed.put(of(pod="classic", mode="init", placed={"shop/db": 3}), NOW, True)
    departed.expire(NOW + INIT_RETENTION_MS)
    assert ([one.pod for one in departed.init_receipts()], departed.all()) == (["job-0", "job-2"], [])
    departed.expire(NOW + INIT_RETENTION_MS + 1)
    assert departed.init_receipts() == []


async def test_a_pod_in_mode_init_is_shown_and_not_waited_for(site, eventually):
    site.put("shop/db", b"1", grants=("shop/web",))
    job = await site.join("shop/web/job", mode="init", pinned=("*",), have={"shop/db": 1})
    job.close()
    await eventually(site.server.departed)
    [one] = [one async for one in site.server.rollout(site.source.get("shop/db"))]
    assert (one.pod, one.init, one.version, one.counts) == ("job", True, 1, False)


async def test_an_init_container_is_listed_while_it_waits_for_a_grant(site):
    site.put("shop/db", b"1", grants=("shop/web",))
    for identity in ("shop/web/granted", "shop/other/waits"):
        client = await site.join(identity, mode="init", want=("shop/db",))
        await client.until(lambda client=client: client.full)
    assert await standings(site, "shop/db") == {"waits": (None, "not_granted")}
