"""Limits on concurrent requests."""

import asyncio
import json

import pytest

from raftsafe.model.api.requests import MAX_BODY_BYTES
from raftsafe.model.errors import Retry
from raftsafe.node.api import limits
from raftsafe.node.api.limits import MAX_BUCKETS, ConcurrencyQuota, RateLimits
from raftsafe.node.kube.reviews import User

from ....fakes.manual_clock import ManualClock
from ....waiting import eventually


def test_concurrent_requests_are_limited():
    held = limits.RequestLimits()
    for _ in range(limits.MAX_REQUESTS + limits.RESERVE_REQUESTS):
        held.enter()
    with pytest.raises(Retry) as caught:
        held.enter()
    assert caught.value.code == "too_many_requests"
    held.leave()
    held.enter()


@pytest.fixture
def crowd(api, monkeypatch):
    """Anybody is let in by his name, and may do everything."""

    async def authenticate(token: str) -> User:
        api.node.authorizer.rights[token] = {("*", "*", "*", "*")}
        return User(token)

    monkeypatch.setattr(api.node.authorizer, "authenticate", authenticate)


async def send_head(api, size: int | None, token: str = "good-token"):
    """An authorised PUT whose body is announced and not sent."""
    import ssl

    reader, writer = await asyncio.open_connection(
        "127.0.0.1", api.port, ssl=api.session.connector._ssl, server_hostname="localhost"
    )
    assert isinstance(writer.get_extra_info("ssl_object"), ssl.SSLObject)
    length = "Transfer-Encoding: chunked" if size is None else f"Content-Length: {size}"
    head = (
        f"PUT /v1/secrets/a/b HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n"
        f"Content-Type: application/json\r\n{length}\r\n\r\n"
    )
    writer.write(head.encode())
    await writer.drain()
    return reader, writer


async def status_of(reader) -> int:
    return int((await reader.readline()).split()[1])


async def test_oversized_content_length_is_rejected_before_the_body(api):
    reader, writer = await send_head(api, MAX_BODY_BYTES + 1)
    assert await status_of(reader) == 413
    writer.close()


async def test_body_without_a_length_is_limited_while_it_is_read(api):
    reader, writer = await send_head(api, None)
    chunk = b"10000\r\n" + b" " * 0x10000 + b"\r\n"
    for _ in range(MAX_BODY_BYTES // 0x10000 + 1):
        writer.write(chunk)
    assert await status_of(reader) == 413
    writer.close()


async def wait_for_status(api, status: int, token: str) -> None:
    """Wait until a small PUT by this caller gets `status`."""

    async def has_status() -> bool:
        return (await api.call("PUT", "/v1/secrets/a/c", {"fields": {"value": ""}}, token)).status == status

    await eventually(has_status)


async def first(count: int, tasks: list[asyncio.Task]) -> list:
    """The results of as many of them, which are done while the others are not."""
    await eventually(lambda: sum(task.done() for task in tasks) >= count)
    return [task.result() for task in tasks if task.done()]


async def test_total_size_of_concurrent_bodies_is_limited(api, crowd):
    """Enough announced bodies fill the budget. The next of that namespace is told to wait, until they are gone."""
    whole = limits.MAX_TOTAL_BODY_BYTES // MAX_BODY_BYTES
    waiting = [
        await send_head(api, MAX_BODY_BYTES, f"user-{number % limits.SUBJECT_LIMIT_DIVISOR}") for number in range(whole)
    ]
    await wait_for_status(api, 429, "somebody")
    assert (await api.call("PUT", "/v1/secrets/other/c", {"fields": {"value": ""}}, "somebody")).status == 200
    assert (await api.call("GET", "/v1/secrets", token="somebody")).status == 200
    for _, writer in waiting:
        writer.close()
    await wait_for_status(api, 200, "somebody")


@pytest.mark.extended
async def test_stalled_bodies_of_one_caller_do_not_block_others(api, crowd):
    share = limits.MAX_TOTAL_BODY_BYTES // MAX_BODY_BYTES // limits.SUBJECT_LIMIT_DIVISOR
    waiting = [await send_head(api, MAX_BODY_BYTES, "mallory") for _ in range(3 * share)]
    await wait_for_status(api, 429, "mallory")
    assert (await api.call("PUT", "/v1/secrets/a/c", {"fields": {"value": ""}}, "alice")).status == 200
    assert (
        await first(2 * share, [asyncio.create_task(status_of(reader)) for reader, _ in waiting]) == [429] * 2 * share
    )
    for _, writer in waiting:
        writer.close()
    await wait_for_status(api, 200, "mallory")


async def test_concurrency_limit_of_one_caller_does_not_affect_others(api, crowd, monkeypatch):
    api.server._limits._requests_by_subject = ConcurrencyQuota(3, "requests")
    answer, barrier = asyncio.Event(), api.node.raft.read_barrier

    async def slow(timeout: float) -> int:
        await answer.wait()
        return await barrier(timeout)

    monkeypatch.setattr(api.node.raft, "read_barrier", slow)
    asked = [asyncio.create_task(api.call("GET", "/v1/secrets", token="mallory")) for _ in range(5)]
    refused = await first(2, asked)
    assert {answer.code for answer in refused} == {"too_many_requests"}
    assert (await api.call("GET", "/v1/secrets?consistency=local", token="alice")).status == 200
    answer.set()
    assert sorted([answer.status for answer in await asyncio.gather(*asked)]) == [200, 200, 200, 429, 429]
    assert (await api.call("GET", "/v1/secrets", token="mallory")).status == 200


@pytest.mark.parametrize("caller", ["user-{}", "system:serviceaccount:lab:job-{}"])
async def test_many_identities_of_one_team_leave_room_for_another(api, crowd, monkeypatch, caller):
    for name, value in (("MAX_REQUESTS", 4), ("RESERVE_REQUESTS_PER_TEAM", 2)):
        monkeypatch.setattr(limits, name, value)
    answer, barrier = asyncio.Event(), api.node.raft.read_barrier

    async def slow(timeout: float) -> int:
        await answer.wait()
        return await barrier(timeout)

    monkeypatch.setattr(api.node.raft, "read_barrier", slow)
    asked = [
        asyncio.create_task(api.call("GET", "/v1/secrets?namespace=lab", token=caller.format(n))) for n in range(7)
    ]
    assert [each.status for each in await first(3, asked)] == [429] * 3
    monkeypatch.setattr(api.node.raft, "read_barrier", barrier)  # only the requests above stay in progress
    assert (await api.call("PUT", "/v1/secrets/shop/db", {"fields": {"value": "eA=="}}, "alice")).status == 200
    answer.set()
    assert sum(each.status == 200 for each in await asyncio.gather(*asked)) == 4
    assert not api.server._limits._requests_by_team and not api.server._limits._bytes_by_team


@pytest.mark.extended
async def test_rejected_body_releases_its_reservation(api):
    for _ in range(3 * limits.MAX_TOTAL_BODY_BYTES // MAX_BODY_BYTES):
        answer = await api.call("PUT", "/v1/secrets/a/b", b"x" * MAX_BODY_BYTES)
        assert answer.code == "invalid"
    assert (await api.call("PUT", "/v1/secrets/a/b", json.dumps({"fields": {"value": ""}}).encode())).status == 200


@pytest.mark.slow
async def test_body_is_charged_for_its_parsing_cost(api, monkeypatch):
    """2 MiB of empty lists take a thousand times as long as one value of that size."""
    charged = []
    monkeypatch.setattr(RateLimits, "charge", lambda self, identity, tokens, paid: charged.append(tokens))
    assert (await api.put("a/large", b"v" * (1 << 20))).status == 200
    assert sum(charged) == 1
    charged.clear()
    await api.call("POST", "/v1/apply", b'{"secrets": [%s[]]}' % (b"[]," * 650_000), token="workload-token")
    assert sum(charged) > 2000


def test_token_bucket_empties_and_refills():
    clock = ManualClock(100.0)
    rates = RateLimits(clock, 10)
    for _ in range(20):
        rates.charge("one", 1)
    with pytest.raises(Retry) as caught:
        rates.charge("one", 1)
    assert caught.value.code == "too_many_requests" and caught.value.after == pytest.approx(0.1) and caught.value.hint
    rates.charge("two", 1)
    clock.seconds += 0.5
    for _ in range(5):
        rates.charge("one", 1)
    with pytest.raises(Retry):
        rates.charge("one", 1)
    clock.seconds += 1000
    rates.charge("one", 20)
    with pytest.raises(Retry):
        rates.charge("one", 1)


def test_cost_above_the_capacity_empties_a_full_bucket():
    clock = ManualClock(100.0)
    rates = RateLimits(clock, 10)
    rates.charge("one", 1000)
    clock.seconds += 1.9
    with pytest.raises(Retry) as caught:
        rates.charge("one", 1000)
    clock.seconds += caught.value.after
    rates.charge("one", 1000)


def test_oldest_bucket_is_dropped_at_the_limit():
    rates = RateLimits(ManualClock(100.0), 1)
    for number in range(MAX_BUCKETS + 5):
        rates.charge(str(number), 2)
    assert len(rates._buckets) == MAX_BUCKETS
    rates.charge("0", 2)
    with pytest.raises(Retry):
        rates.charge(str(MAX_BUCKETS), 2)


async def test_caller_over_its_rate_gets_retry_after(api):
    api.server._limits.rates = RateLimits(ManualClock(100.0), 5)
    for _ in range(10):
        assert (await api.put("a/b")).status == 200
    answer = await api.put("a/b")
    assert (answer.status, answer.code) == (429, "too_many_requests") and int(answer.headers["Retry-After"]) >= 1
    assert (await api.call("GET", "/livez", token=None)).status == 200
    assert (await api.call("GET", "/v1/status", token="wrong")).status == 401
    assert api.node.store.get("a/b").version == 10


async def test_a_long_page_costs_more_than_a_short_one(api):
    api.server._limits.rates = RateLimits(ManualClock(100.0), 100)
    assert (await api.call("GET", "/v1/secrets?limit=1000")).status == 200
    assert (await api.call("GET", "/v1/secrets?limit=1000")).status == 429
    assert (await api.call("GET", "/v1/secrets?limit=10")).status == 200


async def test_caller_without_permissions_is_rate_limited(api):
    """Refusals were free: a service account without any right could ask, and fill the audit log, as fast as it liked."""
    api.server._limits.rates = RateLimits(ManualClock(100.0), 5)
    codes = [(await api.call("GET", "/v1/secrets/a/b", token="workload-token")).code for _ in range(12)]
    assert codes == ["forbidden"] * 10 + ["too_many_requests"] * 2
    assert len(api.node.authorizer.asked) <= 20
    assert (await api.call("GET", "/v1/secrets/a/b")).code == "not_found"


@pytest.mark.parametrize(
    ("method", "path", "body", "tokens"),
    [
        ("GET", "/v1/secrets/a/b/rollout", None, 100),
        ("GET", "/v1/sidecars", None, 100),
        ("GET", "/v1/status", None, 10),
        ("GET", "/v1/secrets?limit=50", None, 1 + 5),
        ("GET", "/v1/explain/a/x?limit=80", None, 1 + 8),
        ("GET", "/v1/explain/a/x?secret=a/b", None, 1),
        ("POST", "/v1/apply", {"secrets": [{"name": f"a/n{n}", "fields": {"v": ""}} for n in range(7)]}, 7),
        ("GET", "/v1/secrets/a/b", None, 1),
    ],
)
async def test_request_is_charged_its_expected_cost(api, method, path, body, tokens):
    await api.put("a/b")
    rates = api.server._limits.rates = RateLimits(ManualClock(100.0), 500)
    assert (await api.call(method, path, body)).status == 200
    assert [1000 - left for left, _ in rates._buckets.values()] == [tokens]


async def test_a_small_body_without_a_length_holds_only_its_own_bytes(api):
    """It is reserved at the largest size while it arrives."""

    async def chunks():
        yield b'{"add": ["a/x"]}'

    async def send():
        headers = {"Authorization": "Bearer good-token", "Content-Type": "application/json"}
        async with api.session.post("/v1/secrets/a/b/grants", data=chunks(), headers=headers) as response:
            return response.status

    await api.put("a/b")
    raft, release = api.node.raft, asyncio.Event()
    waiting, propose = asyncio.Queue(), raft.propose

    async def held(command, timeout):
        waiting.put_nowait(None)
        await release.wait()
        return await propose(command, timeout)

    raft.propose, sent = held, []
    for _ in range(limits.MAX_TOTAL_BODY_BYTES // limits.SUBJECT_LIMIT_DIVISOR // MAX_BODY_BYTES + 1):
        sent.append(asyncio.ensure_future(send()))
        arrived = asyncio.ensure_future(waiting.get())
        await asyncio.wait((arrived, sent[-1]), return_when=asyncio.FIRST_COMPLETED)
        arrived.cancel()
    release.set()
    assert set(await asyncio.gather(*sent)) == {200}
