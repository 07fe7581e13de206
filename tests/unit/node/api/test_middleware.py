"""Request IDs, deadlines, admission, errors and auditing. Unexpected exceptions are never quoted."""

import asyncio
from collections import Counter

import pytest

from raftsafe.model.errors import Fatal, Retry
from raftsafe.node.api.middleware import Deadlines
from raftsafe.node.audit.quota import MAX_LINES_PER_WINDOW

from ....fakes.virtual_time import use_virtual_time

SECRET_TEXT = "hunter2-in-a-message"


async def test_every_response_has_an_id_and_is_not_cached(api):
    seen = set()
    for path in ("/v1/status", "/v1/nothing", "/livez", "/v1/secrets/a/b"):
        answer = await api.call("GET", path)
        assert answer.headers["Cache-Control"] == "no-store"
        seen.add(answer.headers["X-Request-Id"])
    assert len(seen) == 4


async def test_problem_has_the_request_id_of_its_response(api):
    answer = await api.call("GET", "/v1/secrets/a/b")
    assert answer.json["request_id"] == answer.headers["X-Request-Id"]


async def test_unknown_route_is_404_and_unknown_method_is_405(api):
    assert (await api.call("GET", "/v2/x")).code == "not_found"
    answer = await api.call("POST", "/v1/secrets/a/b")
    assert (answer.status, answer.code) == (405, "method_not_allowed") and "PUT" in answer.json["hint"]
    assert set(answer.headers["Allow"].split(",")) == {"DELETE", "GET", "PATCH", "PUT"}
    assert (await api.call("GET", "/v1/secrets/a/b/reveal")).code == "not_found"


@pytest.mark.parametrize("error", [RuntimeError(SECRET_TEXT), KeyError(SECRET_TEXT), Fatal("the disk is broken")])
async def test_unexpected_error_is_500_with_an_id_and_no_message(api, logged, error):
    api.node.raft.broken = error
    answer = await api.put("a/b")
    assert (answer.status, answer.code) == (500, "internal")
    text = "\n".join(logged.lines)
    assert answer.json["request_id"] in text
    assert SECRET_TEXT not in text + answer.body.decode()
    assert ("the disk is broken" if isinstance(error, Fatal) else type(error).__name__) in text


async def test_request_past_its_deadline_returns_503(make_api):
    async with make_api(deadline=0.5) as api:
        api.node.raft.hang = 3600.0
        answer = await api.put("a/b")
        assert (answer.status, answer.code) == (503, "unavailable")
        assert "Idempotency-Key" in answer.json["hint"] and "Retry-After" in answer.headers


@pytest.mark.extended
async def test_unfinished_body_times_out(make_api):
    async with make_api(deadline=0.5) as api:

        async def slowly():
            yield b'{"fields":'
            await asyncio.sleep(3600)

        headers = {"Authorization": "Bearer good-token", "Content-Type": "application/json"}
        async with api.session.put("/v1/secrets/a/b", data=slowly(), headers=headers) as response:
            assert response.status == 503


async def test_retry_keeps_its_code(api):
    api.node.raft.broken = Retry("moving", code="too_many_requests", after=3)
    answer = await api.put("a/b")
    assert (answer.status, answer.code, answer.headers["Retry-After"]) == (429, "too_many_requests", "3")


async def test_each_request_writes_one_audit_line(api, audited):
    await api.put("a/b", grants=["a/x"])
    await api.call("GET", "/v1/secrets/a/c")
    await api.call("GET", "/v1/secrets", token=None)
    put, get, unknown = audited
    assert put["event"] == "admin.secret.put" and put["secret"] == "a/b" and put["version"] == 1
    assert put["subject"] == "system:serviceaccount:ops:admin" and put["result"] == "ok" and put["status"] == 200
    assert put["index"] == api.node.raft.index and put["node"] == "safe-0"
    assert (get["event"], get["secret"], get["result"], get["version"]) == (
        "admin.secret.get",
        "a/c",
        "not_found",
        None,
    )
    assert (unknown["subject"], unknown["result"]) == (None, "unauthenticated")


@pytest.mark.extended
async def test_audit_log_omits_only_rejections_that_proposed_nothing(api, audited):
    await api.put("a/b")
    times = MAX_LINES_PER_WINDOW + 5
    for _ in range(times):
        assert (await api.put("a/b", if_version=7)).code == "conflict"
        assert (await api.call("PUT", "/v1/members", {"size": 20})).code == "invalid"
        assert (await api.call("DELETE", "/v1/secrets/a/b", token="workload-token")).code == "forbidden"
        assert (await api.call("GET", "/v1/secrets/a/b/value")).status == 200
    events = Counter((line["event"], line["result"]) for line in audited)
    assert events == {
        ("admin.secret.put", "ok"): 1,
        ("admin.secret.put", "conflict"): times,
        ("admin.cluster.resize", "invalid"): times,
        ("admin.secret.delete", "forbidden"): MAX_LINES_PER_WINDOW,
        ("admin.secret.value", "ok"): times,
    }


async def test_probes_write_no_audit_line(api, audited):
    await api.call("GET", "/livez")
    await api.call("GET", "/readyz")
    assert audited == []


async def test_invalid_name_is_not_in_the_audit_line(api, audited):
    await api.call("GET", "/v1/secrets/a/HUNTER2%20value")
    await api.call("DELETE", "/v1/secrets/a/HUNTER2%20value")
    await api.call("GET", "/v1/secrets?prefix=HUNTER2")
    assert len(audited) == 2 and "HUNTER2" not in str(audited)


async def test_read_is_audited_only_when_rejected(api, audited):
    await api.call("GET", "/v1/status")
    await api.call("GET", "/v1/secrets")
    assert audited == []
    await api.call("GET", "/v1/status", token="wrong")
    assert [line["status"] for line in audited] == [401]


async def within(deadlines: Deadlines, work) -> None:
    async with asyncio.timeout(None) as scope:
        deadlines.watch(scope)
        try:
            await work
        finally:
            deadlines.leave(scope)


async def test_slow_work_times_out_at_its_deadline():
    use_virtual_time()
    loop = asyncio.get_running_loop()
    begin = loop.time()
    with pytest.raises(TimeoutError):
        await within(Deadlines(0.2), asyncio.sleep(30))
    assert loop.time() - begin >= 0.19


async def test_later_scope_keeps_its_own_deadline():
    use_virtual_time()
    deadlines = Deadlines(0.2)
    first = asyncio.ensure_future(within(deadlines, asyncio.sleep(0.02)))
    await asyncio.sleep(0.1)
    begin = asyncio.get_running_loop().time()
    second = asyncio.ensure_future(within(deadlines, asyncio.sleep(30)))
    third = asyncio.ensure_future(within(deadlines, asyncio.sleep(0.15)))
    await first
    await third
    with pytest.raises(TimeoutError):
        await second
    assert asyncio.get_running_loop().time() - begin >= 0.19


async def test_cancelled_request_raises_cancellation_instead_of_timeout():
    task = asyncio.ensure_future(within(Deadlines(30), asyncio.sleep(30)))
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
