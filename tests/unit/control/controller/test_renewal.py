"""safe-control over years: its certificate, the webhook's CA, the cluster's CA and its Lease."""

import asyncio
import base64
import os
import ssl
import sys
import threading
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trustme

from raftsafe.control.controller import lease, loop, run
from raftsafe.control.injector.serving import certificate as issuing
from raftsafe.control.injector.serving.certificate import RENEW_AFTER_SECONDS, SECRET, Certificate
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.errors import UnavailableError
from raftsafe.node.crypto.certs import client_context, new_authority

from ...node.crypto.handshakes import handshake
from .control_process import until

pytestmark = pytest.mark.slow

DAY = 86400
LEASE = ("coordination.k8s.io", "leases", "raftsafe", "safe-control")


@pytest.fixture
def replica(api, monkeypatch):
    """Returns a function that creates the certificate of a replica."""
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    return lambda: Certificate(Api(in_cluster(*api.found)), "raftsafe", ["localhost"])


def store_ca(api: Any, days_left: int) -> bytes:
    """Store a CA for the webhook that ends in this many days, and return its certificate."""
    key, certificate = new_authority("webhook", int(time.time() - (3650 - days_left) * DAY) * 1000)
    data = {"ca.key": base64.b64encode(key).decode(), "ca.crt": base64.b64encode(certificate).decode()}
    api.cluster.put("", "secrets", {"metadata": {"name": SECRET, "namespace": "raftsafe"}, "data": data})
    return certificate


@pytest.mark.parametrize("days_left", [100, -100])
def test_ending_ca_is_extended_and_verifies_every_replica(api, replica, days_left):
    stored, one, two = store_ca(api, days_left), replica(), replica()
    assert one.refresh(time.time()) and two.refresh(time.time())
    extended = one.authority
    (shown,) = client_context(extended.encode()).get_ca_certs()
    assert ssl.cert_time_to_seconds(str(shown["notAfter"])) > time.time() + 3649 * DAY
    for bundle in (extended.encode(), *([stored] if days_left > 0 else [])):
        assert all(handshake(each.context, client_context(bundle), "localhost") for each in (one, two))
    assert one.refresh(time.time() + RENEW_AFTER_SECONDS) and one.authority == extended
    assert api.cluster.denied == []


def test_certificate_is_renewed_while_the_api_server_is_down(api, replica):
    store_ca(api, 3650)
    certificate, now = replica(), time.time()
    assert certificate.refresh(now) and not certificate.refresh(now + 1)
    api.away = True
    for moment in (now + RENEW_AFTER_SECONDS, now - DAY):
        assert certificate.is_due(moment)
        with pytest.raises(UnavailableError):
            certificate.refresh(moment)
        assert not certificate.is_due(moment)


@pytest.fixture
def wall(monkeypatch):
    """The wall clock of `run` is `ahead` by this many seconds. Its monotonic clock is real."""
    clock = SimpleNamespace(ahead=0, monotonic=time.monotonic, time=lambda: time.time() + clock.ahead)
    monkeypatch.setattr(run, "time", clock)
    return clock


async def test_certificate_is_renewed_when_the_machine_wakes_up(api, replica, wall, monkeypatch):
    monkeypatch.setattr(run, "CHECK_INTERVAL_SECONDS", 3600.0)
    store_ca(api, 3650)
    renewals: asyncio.Queue[object] = asyncio.Queue()
    renewing = asyncio.create_task(run.renew(replica(), SimpleNamespace(add=renewals.put_nowait)))
    try:
        assert await asyncio.wait_for(renewals.get(), 60)
        wall.ahead = 9 * 3600
        assert await asyncio.wait_for(renewals.get(), 60)
    finally:
        renewing.cancel()


async def test_replica_that_cannot_replace_an_expired_certificate_is_unready_and_ends(api, replica, wall, monkeypatch):
    store_ca(api, 3650)
    certificate = replica()
    certificate.refresh(time.time())
    monkeypatch.setattr(issuing, "ISSUE_COMMAND", ("false",))
    monkeypatch.setattr(run, "CERTIFICATE_RETRY_SECONDS", 0.02)
    monkeypatch.setattr(run, "_EXPIRED_PATIENCE_SECONDS", 0.1)
    wall.ahead = 23 * 3600
    renewing = asyncio.create_task(run.renew(certificate, SimpleNamespace()))
    await asyncio.wait([renewing], timeout=0.5)
    assert run._is_valid(certificate) and not renewing.done()
    wall.ahead = 25 * 3600
    assert not run._is_valid(certificate)
    with pytest.raises(OSError, match="has expired and cannot be renewed"):
        await asyncio.wait_for(renewing, 60)


def test_the_ca_of_the_cluster_is_read_again(api):
    file, path = api.found[0] / "ca.crt", "/apis/apps/v1/namespaces/raftsafe/statefulsets/safe"
    right, wrong = file.read_bytes(), trustme.CA().cert_pem.bytes()
    file.write_bytes(wrong)
    client = Api(in_cluster(*api.found))
    with pytest.raises(UnavailableError, match="certificate was rejected"):
        client.get(path)
    file.write_bytes(wrong + right)
    assert client.get(path)
    file.unlink()
    assert client.get(path)
    file.write_bytes(wrong)
    with pytest.raises(UnavailableError, match="certificate was rejected"):
        client.get(path)


def test_lease_is_renewed_during_a_slow_task_but_not_during_a_stuck_one(api, monkeypatch):
    monkeypatch.setattr(loop, "PAUSE_SECONDS", 0.02)
    monkeypatch.setattr(lease, "RENEW_INTERVAL_SECONDS", 0.0)
    began, stop = threading.Event(), threading.Event()
    tasks: Any = SimpleNamespace(watches=list, due=lambda: "slow", do=lambda _: (began.set(), stop.wait()))
    worker = loop.Loop(Api(in_cluster(*api.found)), "me", "raftsafe", tasks, stop)
    thread = threading.Thread(target=worker.run)

    def renewed_at() -> str:
        with worker._lease_lock:
            return api.cluster.read(*LEASE)["spec"]["renewTime"]

    thread.start()
    try:
        assert began.wait(60)
        first = renewed_at()
        until(lambda: renewed_at() != first, "the Lease is renewed")
        monkeypatch.setattr(loop, "_STUCK_AFTER_SECONDS", 0.0)
        last = renewed_at()
        thread.join(0.5)
        assert renewed_at() == last
    finally:
        stop.set()
        thread.join(30)
    assert not api.cluster.read(*LEASE)["spec"].get("holderIdentity")
