"""The webhook's connections, on loopback and in simulated time."""

import asyncio
import base64
import contextlib
import http.client
import json
import socket
import ssl
import threading
from types import SimpleNamespace

import pytest
import trustme
import uvloop
from aiohttp.test_utils import TestClient, TestServer

from raftsafe.control.injector.serving import policies
from raftsafe.control.injector.serving.server import WebhookServer, application
from raftsafe.kube.errors import ForbiddenError, UnavailableError

from .....fakes.reserved_port import reserved_port
from ..webhook import INJECTOR, pod

IDLE = 90
"""Seconds after which an API server closes a connection that it does not use (IdleConnTimeout)."""


@pytest.mark.extended
def test_the_api_server_is_the_first_to_close_an_idle_connection():
    """It does not repeat a POST that met the end of a connection: a pod would be denied."""

    async def closed_after(seconds: float, patience: float) -> bool:
        authority = trustme.CA()
        served, asked = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
        authority.issue_cert("127.0.0.1").configure_cert(served)
        authority.configure_trust(asked)
        server, loop = WebhookServer(INJECTOR, "raftsafe", lambda: True), asyncio.get_running_loop()
        port = reserved_port()  # of 0 each family would get a port of its own
        await server.start(port, served)
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=asked)
        try:
            writer.write(b"GET /livez HTTP/1.1\r\nHost: webhook\r\n\r\n")
            await reader.readuntil(b"ok\n")
            clock = loop.time
            loop.time = lambda: clock() + seconds  # type: ignore[method-assign]
            try:
                return await asyncio.wait_for(reader.read(), patience) == b""
            except TimeoutError:
                return False
        finally:
            writer.transport.abort()
            await server.stop()

    assert not asyncio.run(closed_after(IDLE + 10, patience=1.0))
    assert asyncio.run(closed_after(1000, patience=60.0))


async def test_the_connection_of_a_second_attempt_is_not_kept():
    request = {"uid": "u", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": "shop", "object": pod()}
    async with TestClient(TestServer(application(INJECTOR, "raftsafe", lambda: True))) as client:
        review = {"apiVersion": "admission.k8s.io/v1", "request": request}
        first, second = [await client.post(path, json=review) for path in ("/mutate/first", "/mutate")]
        assert await first.json() == await second.json() and "patch" in (await second.json())["response"]
        assert (first.headers.get("Connection"), second.headers.get("Connection")) == (None, "close")


@pytest.mark.parametrize("failure", [ForbiddenError("no"), UnavailableError("away"), None], ids=str)
async def test_a_pod_is_injected_although_its_limit_ranges_cannot_be_read(failure, monkeypatch, caplog):
    monkeypatch.setattr(policies, "TIMEOUT_SECONDS", 0.05)
    released = threading.Event()

    def items(*_, **__):
        if failure:
            raise failure
        released.wait()
        return ()

    request = {"uid": "u", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": "shop", "object": pod()}
    read = policies.PolicyReader(SimpleNamespace(items=items))
    try:
        async with TestClient(TestServer(application(INJECTOR, "raftsafe", lambda: True, read))) as client:
            answer = await client.post("/mutate", json={"apiVersion": "admission.k8s.io/v1", "request": request})
            assert "patch" in (await answer.json())["response"] and "cannot list LimitRanges" in caplog.text
    finally:
        released.set()


async def test_a_port_that_is_in_use_names_the_option():
    server = WebhookServer(INJECTOR, "raftsafe", lambda: True)
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(OSError, match="--webhook-port"):
        await server.start(taken.getsockname()[1], ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    await server.stop()


@pytest.mark.parametrize("path", ["/mutate/first", "/mutate", "/validate"])
@pytest.mark.parametrize("clean_close", [True, False])
def test_no_work_is_done_for_a_review_that_the_api_server_gave_up(path, clean_close):
    """The event loop is busy while the review arrives and its connection is closed."""
    authority, reads = trustme.CA(), []
    served, asked = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
    authority.issue_cert("127.0.0.1").configure_cert(served)
    authority.configure_trust(asked)

    async def read(namespace, with_services):
        reads.append(namespace)

    def post(connection, namespace):
        request = {"uid": "u", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": namespace, "object": pod()}
        connection.request("POST", path, json.dumps({"apiVersion": "admission.k8s.io/v1", "request": request}).encode())

    def connect(port):
        connection = http.client.HTTPSConnection("127.0.0.1", port, context=asked)
        connection.request("GET", "/livez")
        connection.getresponse().read()
        return connection

    async def scenario():
        server = WebhookServer(INJECTOR, "raftsafe", lambda: True, read)
        port = reserved_port()
        await server.start(port, served)
        impatient, patient = [await asyncio.to_thread(connect, port) for _ in range(2)]
        post(impatient, "given-up")
        if clean_close:
            impatient.sock.setblocking(False)
            with contextlib.suppress(ssl.SSLWantReadError):
                impatient.sock.unwrap()
        impatient.close()
        post(patient, "awaited")
        (await asyncio.to_thread(patient.getresponse)).close()
        patient.close()
        await server.stop()

    uvloop.run(scenario())
    assert reads == ["awaited"]


async def test_waiting_reviews_share_one_read_that_starts_after_they_arrive(monkeypatch):
    monkeypatch.setattr(policies, "THREADS", 1)
    monkeypatch.setattr(policies, "TIMEOUT_SECONDS", 600)
    started, released, existing, listed = threading.Event(), threading.Event(), [], []

    def items(path, **_):
        if not path.endswith("limitranges"):
            return ()
        listed.append(path)
        found = [policy for policy in existing if f"/{policy['spec']['namespace']}/" in path]
        started.set()
        released.wait()
        return found

    read = policies.PolicyReader(SimpleNamespace(items=items))
    early = asyncio.create_task(read("shop"))
    await asyncio.to_thread(started.wait)
    existing.append(limit_range := {"spec": {"namespace": "shop"}})
    given_up, *late = [asyncio.create_task(read(namespace)) for namespace in (*["shop"] * 20, "other")]
    await asyncio.sleep(0)
    given_up.cancel()
    await asyncio.wait([given_up])
    released.set()
    assert await asyncio.gather(early, *late) == [(), *[(limit_range,)] * 19, ()]
    assert len(listed) == 3


@pytest.mark.parametrize(
    ("selector", "port", "is_held"),
    [
        ({"app": "web"}, {"port": 80, "targetPort": 8080}, True),
        ({"app": "web"}, {"port": 8080}, True),
        ({"app": "web"}, {"port": 8080, "targetPort": 9090}, False),
        ({"app": "other"}, {"port": 8080}, False),
        (None, {"port": 8080}, False),
    ],
)
async def test_a_pod_without_ports_is_held_if_a_service_sends_it_requests_on_the_checks_port(selector, port, is_held):
    def items(path, **_):
        return [{"spec": {"selector": selector, "ports": [port]}}] if path.endswith("/services") else []

    annotations = {"raftsafe.io/verify": ":8080/checkout", "raftsafe.io/replace-secrets": "db"}
    web = {"name": "web", "image": "web:1", "command": ["web"], "envFrom": [{"secretRef": {"name": "db"}}]}
    asked = pod(annotations, containers=[web])
    asked["metadata"]["labels"] = {"app": "web"}
    request = {"uid": "u", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": "shop", "object": asked}
    read = policies.PolicyReader(SimpleNamespace(items=items))
    async with TestClient(TestServer(application(INJECTOR, "raftsafe", lambda: True, read))) as client:
        answer = await client.post("/mutate", json={"apiVersion": "admission.k8s.io/v1", "request": request})
        patch = base64.b64decode((await answer.json())["response"]["patch"])
    assert (b"SAFE_HOLD" in patch) == is_held
