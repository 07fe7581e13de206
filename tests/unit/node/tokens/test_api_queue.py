"""Requests to the API server are limited in concurrency and rate, and pause while it is down."""

import asyncio

import pytest

from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.tokens.api_queue import INITIAL_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS, MAX_QUEUED_PER_TEAM, ApiQueue


def queue(clock, **more):
    return ApiQueue("tests", clock, **{"rate": 1e6, "max_concurrent": 2, "max_waiting": 4, **more})


async def yes():
    return True


async def nobody():
    raise ApiUnavailable("gone")


async def test_concurrency_and_queue_length_are_limited(clock):
    its, gate, running = queue(clock), asyncio.Event(), 0
    most = 0

    async def slow():
        nonlocal running, most
        running += 1
        most = max(most, running)
        await gate.wait()
        running -= 1

    tasks = [asyncio.create_task(its.ask(slow)) for _ in range(4)]
    for _ in range(20):
        await asyncio.sleep(0)
    assert (running, its.waiting, its.has_room) == (2, 4, False)
    with pytest.raises(ApiUnavailable):
        await its.ask(yes)
    gate.set()
    await asyncio.gather(*tasks)
    assert (most, its.waiting, its.has_room) == (2, 0, True)
    assert its.counters == {"asked": 4, "failed": 0, "turned_away": 1}


async def test_requests_are_spread_evenly(clock, monkeypatch):
    pauses = []

    async def sleep(seconds):
        pauses.append(seconds)

    its = queue(clock, rate=10.0)
    monkeypatch.setattr("raftsafe.node.tokens.api_queue.asyncio.sleep", sleep)
    for _ in range(4):
        await its.ask(yes)
    assert pauses == pytest.approx([0.1, 0.2, 0.3])


async def test_backlog_is_sent_in_batches_and_never_early(clock, monkeypatch):
    pauses = []

    async def sleep(seconds):
        pauses.append(seconds)

    its = queue(clock, rate=8.0, batch_seconds=0.5)
    monkeypatch.setattr("raftsafe.node.tokens.api_queue.asyncio.sleep", sleep)
    for _ in range(11):
        await its.ask(yes)
    assert pauses == [0.125, 0.25, 0.375, 0.5, 1.0, 1.0, 1.0, 1.0, 1.5, 1.5]


async def test_backoff_grows_with_each_failure(clock):
    its, pauses = queue(clock), []
    for _ in range(12):
        with pytest.raises(ApiUnavailable):
            await its.ask(nobody)
        assert not its.has_room and not its.is_responding
        with pytest.raises(ApiUnavailable):
            await its.ask(yes)
        began = clock.seconds
        while not its.has_room:
            clock.seconds += 0.05
        pauses.append(clock.seconds - began)
    assert pauses[0] <= INITIAL_BACKOFF_SECONDS + 0.1 and pauses == sorted(pauses)
    assert MAX_BACKOFF_SECONDS / 2 <= pauses[-1] <= MAX_BACKOFF_SECONDS + 0.1
    assert its.counters["failed"] == 12 and its.counters["turned_away"] == 12
    assert its.seconds_since_response > 10
    assert await its.ask(yes)
    assert its.is_responding and its.seconds_since_response == 0


async def test_retry_after_is_respected(clock):
    its = queue(clock)

    async def busy():
        raise ApiUnavailable("it answered 429", after=30.0)

    with pytest.raises(ApiUnavailable):
        await its.ask(busy)
    clock.seconds += 29.9
    assert not its.has_room
    clock.seconds += 0.2
    assert its.has_room


async def test_requests_queued_behind_a_failure_are_not_sent(clock):
    its, gate = queue(clock, max_concurrent=1), asyncio.Event()

    async def fails():
        await gate.wait()
        raise ApiUnavailable("gone")

    first, second = asyncio.create_task(its.ask(fails)), asyncio.create_task(its.ask(yes))
    await asyncio.sleep(0)
    gate.set()
    for task in (first, second):
        with pytest.raises(ApiUnavailable):
            await task
    assert its.counters["asked"] == 1


async def test_refusal_counts_as_a_response(clock):
    its = queue(clock)

    async def no():
        return None

    clock.seconds += 100
    assert await its.ask(no) is None and its.seconds_since_response == 0


async def test_busy_team_delays_another_by_only_a_few_requests(clock):
    line, hold, order = queue(clock, max_concurrent=1, max_waiting=20), asyncio.Event(), []

    async def question(team):
        await hold.wait()
        order.append(team)

    asked = [line.ask_for(team, lambda team=team: question(team)) for team in ["lab"] * 21 + ["shop"]]
    answers = asyncio.gather(*asked, return_exceptions=True)
    await asyncio.sleep(0)
    hold.set()
    assert [number for number, each in enumerate(await answers) if each is not None] == [20]
    assert order.index("shop") == MAX_QUEUED_PER_TEAM and not line._team_slots


async def test_a_request_during_the_backoff_gets_the_cause_of_the_failure(clock):
    its = queue(clock)
    for request in (nobody, yes):
        with pytest.raises(ApiUnavailable, match="gone"):
            await its.ask(request)
