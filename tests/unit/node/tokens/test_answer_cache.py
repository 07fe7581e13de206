"""The short-lived cache of the API server's responses."""

import asyncio

import pytest

from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.tokens.answer_cache import AnswerCache


class Server:
    def __init__(self) -> None:
        self.asked: list[str] = []
        self.answer = True
        self.away = False
        self.hold: asyncio.Event | None = None

    async def __call__(self, key: str) -> bool:
        self.asked.append(key)
        if self.hold is not None:
            await self.hold.wait()
        if self.away:
            raise ApiUnavailable("gone")
        return self.answer


@pytest.fixture
def server() -> Server:
    return Server()


@pytest.fixture
def cache(server, clock):
    return AnswerCache(
        server,
        clock,
        fresh=lambda yes: 10.0 if yes else 2.0,
        grace=lambda yes: 300.0 if yes else 0.0,
        limit=3,
        is_down_or_slow=lambda: True,
    )


async def turn():
    for _ in range(10):
        await asyncio.sleep(0)


async def test_concurrent_lookups_share_one_request(server, cache):
    server.hold = asyncio.Event()
    tasks = [asyncio.create_task(cache.get("a")) for _ in range(100)]
    await turn()
    tasks[0].cancel()  # one that gives up does not end it for the others
    await turn()
    server.hold.set()
    assert await asyncio.gather(*tasks[1:]) == [True] * 99 and server.asked == ["a"]


async def test_fresh_answer_is_returned_without_yielding(server, cache):
    await cache.get("a")
    with pytest.raises(StopIteration) as done:  # it is at its end without having waited for anything
        cache.get("a").send(None)
    assert done.value.value is True and server.asked == ["a"]


async def test_answer_is_refreshed_in_the_background_before_it_expires(server, cache, clock):
    await cache.get("a")
    server.answer = False
    clock.seconds += 6
    assert await cache.get("a") is True
    await turn()
    assert await cache.get("a") is False and server.asked == ["a", "a"]


async def test_refusal_expires_sooner_than_approval(server, cache, clock):
    server.answer = False
    assert await cache.get("a") is False
    server.answer = True
    clock.seconds += 2.1
    assert await cache.get("a") is True


async def test_only_approvals_are_reused_during_an_outage(server, cache, clock):
    await cache.get("yes")
    server.answer = False
    await cache.get("no")
    server.away = True
    clock.seconds += 299
    assert await cache.get("yes") is True
    with pytest.raises(ApiUnavailable):
        await cache.get("no")
    clock.seconds += 2
    with pytest.raises(ApiUnavailable):
        await cache.get("yes")


async def test_slow_server_does_not_block_a_caller_with_a_cached_answer(server, cache, clock, monkeypatch):
    monkeypatch.setattr("raftsafe.node.tokens.answer_cache.REFRESH_WAIT_SECONDS", 0.01)
    await cache.get("a")
    server.hold = asyncio.Event()
    clock.seconds += 20
    assert await cache.get("a") is True
    assert server.asked == ["a", "a"]
    server.hold.set()
    await turn()


async def test_least_recently_used_answers_are_evicted(server, cache):
    for key in ("a", "b", "c", "a", "d"):
        await cache.get(key)
    assert [key for key in "abcd" if key in cache] == ["a", "c", "d"]


async def test_peek_returns_only_answers_that_need_no_refresh(server, cache, clock):
    assert cache.peek("a") is None
    await cache.get("a")
    assert cache.peek("a") is True
    clock.seconds += 5.5  # past half of its time it has to be asked for again, which `get` does
    assert cache.peek("a") is None
    assert await cache.get("a") is True
    await turn()
    assert cache.peek("a") is True and server.asked == ["a", "a"]


async def test_old_answers_are_forgotten_before_the_cache_is_full(cache, clock):
    for key in "abc":
        clock.seconds += 400
        await cache.get(key)
    assert [key in cache for key in "abc"] == [False, True, True]
