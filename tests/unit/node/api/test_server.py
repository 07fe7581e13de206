"""The admin port: TLS 1.3, oversized headers, malformed requests and graceful shutdown."""

import asyncio
import ssl
import time

import pytest

from ....waiting import eventually


async def raw(api, data: bytes) -> bytes:
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", api.port, ssl=api.session.connector._ssl, server_hostname="localhost"
    )
    writer.write(data)
    answer = await asyncio.wait_for(reader.read(65536), 20)
    writer.close()
    return answer


async def test_older_tls_is_refused(api, tls):
    context = ssl.create_default_context()
    tls.ca.configure_trust(context)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises((ssl.SSLError, ConnectionError)):
        await asyncio.open_connection("127.0.0.1", api.port, ssl=context, server_hostname="localhost")


@pytest.mark.parametrize(
    "data",
    [
        b"hunter2 value\r\n\r\n",
        b"GET /hunter2\xff HTTP/9.9\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: x\r\nhunter2 value\r\n\r\n",
        b"PUT /v1/secrets/a/b HTTP/1.1\r\nHost: x\r\nContent-Length: hunter2\r\n\r\n",
        b"PUT /v1/secrets/a/b HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nhunter2\r\n",
        b"GET /" + b"hunter2" * 1000 + b" HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer " + b"hunter2" * 5000 + b"\r\n\r\n",
    ],
)
async def test_garbage_is_refused_and_not_logged(api, logged, data):
    answer = await raw(api, data)
    assert answer.startswith((b"HTTP/1.1 4", b"HTTP/1.0 4"))
    assert "hunter2" not in "\n".join(logged.lines)
    assert (await api.call("GET", "/v1/status")).status == 200


async def test_a_long_token_fits(api):
    token = "x" * (16 << 10)
    assert (await api.call("GET", "/v1/status", token=token)).code == "token_malformed"


async def test_graceful_stop_finishes_requests_in_flight(api):
    api.node.raft.hang = 0.3
    request = asyncio.create_task(api.put("a/b"))
    await eventually(lambda: api.node.raft.hanging, "the put is in flight")
    await api.server.stop()
    assert (await request).status == 200
    with pytest.raises(OSError):
        await asyncio.open_connection("127.0.0.1", api.port)


async def test_graceful_stop_sends_one_last_response_on_an_open_connection(api):
    """A client that keeps its connection must not find it closed under a request it has just sent."""
    assert (await api.call("GET", "/v1/status")).headers.get("Connection") != "close"
    stopping = asyncio.ensure_future(api.server.stop())
    await asyncio.sleep(0)
    last = await api.call("GET", "/v1/status")
    assert last.status == 200 and last.headers["Connection"] == "close"
    await stopping
    with pytest.raises(OSError):
        await api.call("GET", "/v1/status")


async def test_graceful_stop_serves_a_connection_in_its_handshake(api):
    """With TLS 1.3 a client sends its request along with the end of its handshake, and cannot know what became of it."""
    received, sent = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = api.session.connector._ssl.wrap_bio(received, sent, server_hostname="localhost")
    reader, writer = await asyncio.open_connection("127.0.0.1", api.port)

    async def done(step) -> object:
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                writer.write(sent.read())
                received.write(await reader.read(65536))

    await done(client.do_handshake)
    stopping = asyncio.ensure_future(api.server.stop())
    await asyncio.sleep(0)
    client.write(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
    answer = await done(lambda: client.read(65536))
    assert answer.startswith(b"HTTP/1.1 200") and b"Connection: close" in answer
    writer.close()
    await stopping


@pytest.mark.extended
async def test_change_that_waited_through_a_stall_is_rejected(api, monkeypatch):
    """Its client may have given up on it and written something newer meanwhile."""
    assert (await api.put("demo/db", b"new")).status == 200
    monkeypatch.undo()  # of never_stalled
    time.sleep(1.2)  # the whole process: nothing is read, no timer runs
    late = await api.put("demo/db", b"old")
    assert (late.status, late.code) == (503, "unavailable") and late.headers["Retry-After"]
    assert (await api.call("GET", "/v1/secrets/demo/db")).json["version"] == 1

    async def is_accepted():
        return (await api.put("demo/db", b"newer")).status == 200

    await eventually(is_accepted, "a new put is accepted", seconds=30, pause=0.05, error=TimeoutError)


async def test_connection_over_the_limit_closes_the_oldest_after_its_request(api, monkeypatch):
    """Whoever keeps connections open must not keep out the probes."""
    monkeypatch.setattr("raftsafe.node.api.server.MAX_CONNECTIONS", 2)
    monkeypatch.setattr("raftsafe.node.api.server.SHUTDOWN_SECONDS", 0.5)
    api.node.raft.hang = 0.1
    busy = asyncio.create_task(api.put("a/b"))
    await eventually(lambda: api.node.raft.hanging, "the put is in flight")
    readers = []
    for _ in range(3):
        reader, _ = await asyncio.open_connection(
            "127.0.0.1", api.port, ssl=api.session.connector._ssl, server_hostname="localhost"
        )
        readers.append(reader)
    assert (await busy).status == 200
    assert await asyncio.wait_for(readers[0].read(), 20) == b"", "the next oldest goes after it"
    assert not readers[2].at_eof()
    assert b"ok" in (await raw(api, b"GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"))


@pytest.mark.extended
async def test_concurrent_handshakes_do_not_exceed_the_connection_limit(api, monkeypatch):
    """None of them is counted yet while the others come."""
    monkeypatch.setattr("raftsafe.node.api.server.MAX_CONNECTIONS", 5)
    monkeypatch.setattr("raftsafe.node.api.server.SHUTDOWN_SECONDS", 0.1)

    async def come():
        return await asyncio.open_connection(
            "127.0.0.1", api.port, ssl=api.session.connector._ssl, server_hostname="localhost"
        )

    crowd = [one for _ in range(3) for one in await asyncio.gather(*(come() for _ in range(20)))]
    crowd.append(await come())
    await eventually(
        lambda: sum(not reader.at_eof() for reader, _ in crowd) <= 5, "at most 5 are open", error=TimeoutError
    )
    assert not crowd[-1][0].at_eof()
    for _, writer in crowd:
        writer.close()


async def test_unauthenticated_request_closes_its_connection(api):
    """So that a crowd of strangers is only as fast as handshakes are made."""
    assert (await api.call("GET", "/v1/status")).headers.get("Connection") != "close"
    for path, token in (
        ("/livez", None),
        ("/v1/openapi.json", None),
        ("/v1/status", None),
        ("/v1/status", "expired-token"),
    ):
        assert (await api.call("GET", path, token=token)).headers["Connection"] == "close"


async def test_a_client_that_expects_100_continue_is_asked_for_its_body(api):
    """curl sends this header with a large body."""

    async def body():
        yield b'{"fields": {"value": "eA=="}}'

    headers = {"Authorization": "Bearer good-token", "Content-Type": "application/json"}
    url = f"https://localhost:{api.port}/v1/secrets/a/b"
    async with asyncio.timeout(20), api.session.put(url, data=body(), headers=headers, expect100=True) as answer:
        assert (answer.status, (await answer.json())["version"]) == (200, 1)


@pytest.mark.parametrize("path", [b"/livez", b"/v1/status", b"/nowhere"])
async def test_unknown_expect_header_closes_the_connection(api, path):
    """aiohttp answers it by itself; on one connection a stranger could ask as fast as he likes."""
    answer = await raw(api, b"GET " + path + b" HTTP/1.1\r\nHost: x\r\nExpect: more\r\n\r\n")
    assert answer.startswith(b"HTTP/1.1 417") and b"\r\nConnection: close\r\n" in answer
