"""A busy namespace is paced while a quiet one is making changes, and only then."""

import asyncio
import itertools

import pytest

from raftsafe.node.api import pacing
from raftsafe.node.api.pacing import (
    ARRIVAL_FAVOR_SECONDS,
    BURST_SECONDS,
    FAVOR_SECONDS,
    QUIET_CHANGES_PER_SECOND,
    TICK_SECONDS,
    Pacer,
)
from raftsafe.node.api.window import WINDOW_SLOTS
from raftsafe.node.store.changes import Change

from ....fakes.manual_clock import ManualClock
from ....waiting import eventually

LAB, TEAM = ("lab", True), "system:serviceaccount:payments:api"
INDEXES = itertools.count(1)


def changes(namespace, count=1):
    return [Change(f"{namespace}/db", next(INDEXES)) for _ in range(count)]


def test_a_flood_of_large_values_is_paced_until_it_pauses():
    clock = ManualClock(100.0)
    found = Pacer(clock, 100, lambda name: 0)
    for _ in range(32):
        found.record_large_change("lab", 1 << 20)
        clock.seconds += 1
        assert not found.is_paced("lab")
    found.record_large_change("lab", 1 << 20)
    assert found.is_paced("lab") and not found.is_paced("shop")
    clock.seconds += FAVOR_SECONDS
    found.record_large_change("lab", 1 << 20)
    assert not found.is_paced("lab")


def test_a_namespace_is_paced_only_for_a_while_after_a_quiet_change_elsewhere():
    clock = ManualClock(100.0)
    found = Pacer(clock, 100, lambda name: 0)
    found.record_changes(changes("lab"))
    found.charge(LAB, 1e9)
    assert found.queue_length(LAB) is None
    found.record_changes(changes("shop") + changes("lab", 1000))
    found.charge(LAB, 1)
    assert found.queue_length(LAB) == 0
    assert found.queue_length(("lab", False)) is None and found.queue_length(("shop", True)) is None
    clock.seconds += FAVOR_SECONDS
    found.charge(LAB, 1e9)
    assert found.queue_length(LAB) is None


def test_busy_namespaces_do_not_pace_each_other_and_one_batch_is_not_busy():
    found = Pacer(ManualClock(100.0), 100, lambda name: 0)
    found.record_changes(
        changes("lab", int(QUIET_CHANGES_PER_SECOND * BURST_SECONDS))
        + changes("shop", int(QUIET_CHANGES_PER_SECOND * BURST_SECONDS))
    )
    assert not found.is_paced("lab") and not found.is_paced("shop")
    found.record_changes([Change(f"bank/s{number}", 1) for number in range(256)])
    assert found.is_paced("lab")


def test_deliveries_count_against_the_share():
    found = Pacer(ManualClock(100.0), 100, lambda name: 1000)
    found.record_changes(changes("shop") + changes("lab"))
    assert found.queue_length(LAB) == 0


async def test_queued_requests_advance_in_batches_at_the_rate_of_the_share(monkeypatch):
    clock, moments = ManualClock(100.0), []
    clock.wall_ms = lambda: clock.seconds * 1000

    async def sleep(seconds):
        clock.seconds += seconds
        moments.append(clock.seconds / TICK_SECONDS)

    monkeypatch.setattr(pacing.asyncio, "sleep", sleep)
    found, began = Pacer(clock, 100, lambda name: 0), clock.seconds
    found.record_changes(changes("shop"))
    assert all(await asyncio.gather(*(found.wait_and_charge(LAB, 1) for _ in range(61))))
    assert clock.seconds - began == pytest.approx(6.0 - BURST_SECONDS, abs=TICK_SECONDS + 0.01)
    assert len(moments) <= 7 and moments == pytest.approx([round(each) for each in moments])


@pytest.fixture
async def flooded(api, monkeypatch):
    """The lines of the namespace payments and of refusals do not move."""
    monkeypatch.setattr(pacing, "MAX_WAIT_SECONDS", 0.05)
    monkeypatch.setattr(pacing, "FAVOR_SECONDS", 3600.0)
    api.node.authorizer.rights[TEAM] = {("*", "safesecrets", namespace, "*") for namespace in ("payments", "shop")}
    await api.put("payments/db")
    api.server.record_changes(changes("shop"))
    found = api.server.record_changes.__self__
    for key in (("payments", True), ("payments", False), pacing.REJECTIONS_QUEUE):
        found._queue(key).free_at += 3600
    return api


async def test_only_the_changes_of_the_busy_namespace_are_refused(flooded):
    async def status(method, path, body=None):
        return (await flooded.call(method, path, body, "workload-token")).status

    put = {"fields": {"value": ""}}
    assert await status("PUT", "/v1/secrets/payments/db", put) == 429
    assert await status("POST", "/v1/apply", {"secrets": [{"name": "payments/db", **put}]}) == 429
    assert flooded.node.store.get("payments/db").version == 1
    assert await status("GET", "/v1/secrets/payments/db") == 200
    assert await status("PUT", "/v1/secrets/shop/db", put) == 200
    assert (await flooded.put("payments/db")).status == 200, "an operator is not held up"


async def test_rejected_caller_waits_without_using_the_namespace_share(flooded, monkeypatch):
    lines, take = [], Pacer.wait_and_charge
    monkeypatch.setattr(Pacer, "wait_and_charge", lambda self, key, cost: lines.append(key) or take(self, key, cost))
    assert (await flooded.call("DELETE", "/v1/secrets/bank/db", token="workload-token")).status == 403
    assert lines == [pacing.REJECTIONS_QUEUE] and ("bank", True) not in flooded.server.record_changes.__self__._queues


def test_a_change_that_arrives_after_a_pause_paces_a_loaded_node_briefly():
    clock = ManualClock(100.0)
    found = Pacer(clock, 100, lambda name: 0)
    assert not found.is_exposed("shop"), "nothing is in its way"
    found.record_changes(changes("lab", 1000))
    assert found.is_exposed("shop") and not found.is_exposed("lab")
    assert found.record_arrival("shop", "ci") and found.is_paced("lab") and not found.is_paced("shop")
    clock.seconds += ARRIVAL_FAVOR_SECONDS
    assert not found.record_arrival("bank", "ci") and not found.is_paced("lab"), "refused requests cannot keep that up"
    clock.seconds += FAVOR_SECONDS
    assert found.record_arrival("shop", "ci")


def test_announced_arrival_counts_once_and_never_shortens_pacing():
    clock, said = (
        ManualClock(100.0),
        {"safe-0": {"keys": 1}, "safe-1": {"arrived": ["shop", 5]}, "safe-2": {"arrived": 7}},
    )
    found = Pacer(clock, 100, lambda name: 0)
    found.receive_announcements(said)
    assert found.is_paced("lab")
    clock.seconds += ARRIVAL_FAVOR_SECONDS
    found.receive_announcements(said)
    assert not found.is_paced("lab")
    found.record_changes(changes("shop"))
    found.receive_announcements(
        {f"safe-{number}": {"arrived": [name, 6]} for number, name in enumerate(("shop", "a", "b"))}
    )
    clock.seconds += ARRIVAL_FAVOR_SECONDS
    assert found.is_paced("lab")


async def test_pacing_starts_before_the_token_is_reviewed(api, monkeypatch):
    found, seen, authenticate = api.server.record_changes.__self__, [], api.node.authorizer.authenticate
    monkeypatch.setattr(pacing, "ARRIVAL_FAVOR_SECONDS", 3600.0)
    monkeypatch.setattr(
        api.node.authorizer, "authenticate", lambda token: seen.append(found.is_paced("lab")) or authenticate(token)
    )
    api.server.record_changes(changes("lab", 1000))
    for method, token in (("DELETE", "made-up"), ("GET", "workload-token"), ("DELETE", "workload-token")):
        await api.call(method, "/v1/secrets/shop/db", token=token)
    assert seen == [False, False, True]
    assert [each["arrived"][0] for each in api.node.raft.announced] == ["shop"]


@pytest.mark.extended
@pytest.mark.parametrize(("size", "sent", "most"), [(1, 90, 2 * WINDOW_SLOTS), (1 << 19, 6, 2)])
async def test_full_window_of_one_namespace_does_not_block_another(api, monkeypatch, size, sent, most):
    flying, go, propose, limits = [], asyncio.Event(), api.node.raft.propose, api.server._limits

    async def held(command, timeout):
        if b"lab/" in command:
            flying.append(command)
            await go.wait()
        return await propose(command, timeout)

    def waiting():
        return sum(len(each.waiting) for each in limits._windows._windows.values())

    monkeypatch.setattr(api.node.raft, "propose", held)
    flood = asyncio.gather(*(api.put(f"lab/k{number}", bytes(size)) for number in range(sent)))
    await eventually(lambda: len(flying) + waiting() >= sent, "every put has arrived", error=TimeoutError)
    assert len(flying) <= most and (await api.put("shop/db")).status == 200
    go.set()
    assert {each.status for each in await flood} == {200} and not limits._windows._windows


def test_idle_namespaces_are_forgotten_when_a_new_one_appears():
    clock = ManualClock(100.0)
    found = Pacer(clock, 100, lambda name: 0)
    for namespace, seconds_later in (("old", 0), ("recent", 60), ("new", 1)):
        clock.seconds += seconds_later
        found.record_changes([Change(f"{namespace}/db", 1)])
        found.charge((namespace, True), 1000)
    assert [namespace for namespace, _ in found._queues] == list(found._calm_at) == ["recent", "new"]
