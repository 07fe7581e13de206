"""The watches of pods and service accounts, over HTTPS against the API server of `safe dev`."""

import asyncio
import functools
import logging
import time
from types import SimpleNamespace

import pytest

from raftsafe.dev.issuer import NODE_TOKEN
from raftsafe.dev.reviews import Switches
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.kube.kube_api import KubeApi
from raftsafe.node.tokens import binding_watch, resource_watch
from raftsafe.node.tokens.binding_watch import MAX_OBJECTS_PER_STREAM, MIN_STREAMS, BindingWatch, WatchState
from raftsafe.node.tokens.checks import TokenChecks
from raftsafe.node.tokens.resource_watch import Presence
from raftsafe.node.tokens.verify import PodBinding

from .... import waiting

pytestmark = pytest.mark.slow

WEB = PodBinding("pod", "account", ("issuer", "key"), 0.0)


@pytest.fixture
def api(server):
    server.api.metadata["pods"].add("shop", "web-0", "pod")
    server.api.metadata["serviceaccounts"].add("shop", "web", "account")
    return server.api


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch):
    monkeypatch.setattr(resource_watch, "WATCH_SECONDS", 0.02)
    monkeypatch.setattr(resource_watch, "LATE_SECONDS", 600)
    for name in ("CHECK_SECONDS", "INITIAL_BACKOFF_SECONDS", "MAX_BACKOFF_SECONDS"):
        monkeypatch.setattr(binding_watch, name, 0.01)


@pytest.fixture
async def watch(server, api):
    watch = BindingWatch(KubeApi(server.url, server.ca_file, server.ca_file.with_name(NODE_TOKEN)), SystemClock())
    yield watch
    await watch.stop()


eventually = functools.partial(waiting.eventually, seconds=30, pause=0.002)


@pytest.mark.parametrize(("resource", "uid"), [("pods", "pod"), ("serviceaccounts", "account")])
async def test_deleting_the_pod_or_the_account_makes_a_binding_absent(watch, api, resource, uid):
    watch.start(lambda: MIN_STREAMS)
    await eventually(lambda: watch.presence(WEB) is Presence.LIVE)
    api.metadata[resource].terminate(uid, time.time())
    await eventually(lambda: watch.presence(WEB) is Presence.TERMINATING)
    api.metadata[resource].delete(uid)
    await eventually(lambda: watch.presence(WEB) is Presence.ABSENT)
    assert watch.state is WatchState.WORKING


async def test_410_gone_causes_a_new_list(watch, api, caplog):
    watch.start(lambda: MIN_STREAMS)
    await eventually(lambda: watch.state is WatchState.WORKING)
    api.metadata["pods"].compact()
    api.delete_pod("pod")
    await eventually(lambda: "status 410" in caplog.text and watch.presence(WEB) is Presence.ABSENT)


@pytest.mark.parametrize("switches", [Switches(away=True), Switches(metadata_status=403), Switches(status=429)])
async def test_objects_are_unknown_during_a_failure_and_known_after_it(watch, api, switches):
    watch.start(lambda: MIN_STREAMS)
    await eventually(lambda: watch.state is WatchState.WORKING)
    api.switches = switches
    await eventually(lambda: watch.state is WatchState.FAILING)
    assert watch.presence(WEB) is Presence.UNKNOWN
    api.switches = Switches()
    await eventually(lambda: watch.presence(WEB) is Presence.LIVE)


async def test_missing_permission_is_logged_once_and_lists_no_pods(watch, api, caplog):
    api.switches.metadata_status = 403
    watch.start(lambda: MIN_STREAMS)
    await eventually(lambda: api.requests["/api/v1/serviceaccounts"] > 3)
    (warning,) = [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]
    assert "may not list serviceaccounts; apply the manifests" in warning
    assert watch.state is WatchState.FAILING and not api.requests["/api/v1/pods"]


async def test_node_watches_only_while_it_has_enough_streams(watch, api):
    streams = MIN_STREAMS - 1
    watch.start(lambda: streams)
    await asyncio.sleep(0.05)
    assert watch.state is WatchState.OFF and not api.requests
    streams = MIN_STREAMS
    await eventually(lambda: watch.state is WatchState.WORKING)
    streams = MIN_STREAMS // 2 - 1
    await eventually(lambda: watch.state is WatchState.OFF)
    assert watch.presence(WEB) is Presence.UNKNOWN


async def test_list_of_a_much_larger_cluster_ends_after_one_page(watch, api):
    for number in range(MIN_STREAMS * MAX_OBJECTS_PER_STREAM):
        api.metadata["pods"].add("other", f"job-{number}", f"uid-{number}")
    streams = MIN_STREAMS
    watch.start(lambda: streams)
    await eventually(lambda: api.requests["/api/v1/pods"] and watch.state is WatchState.OFF)
    await asyncio.sleep(0.05)
    assert api.requests["/api/v1/pods"] == 1
    streams += 1
    await eventually(lambda: watch.presence(WEB) is Presence.LIVE)


@pytest.fixture
def settings(server):
    return SimpleNamespace(
        api_server=server.url,
        api_ca=server.ca_file,
        api_token=server.ca_file.with_name(NODE_TOKEN),
        issuers=(),
        audience="raftsafe",
        admin_audience="raftsafe-admin",
        review_grace=3600,
        require_pod_tokens=False,
    )


@pytest.mark.parametrize("event", ["pod deleted", "pod terminating", "account deleted", "watch failed"])
async def test_stream_with_a_watched_token_is_notified(server, api, settings, event):
    token, notified = server.token("shop", "web", audience="raftsafe", pod="a"), asyncio.Event()
    checks = TokenChecks(settings, SystemClock())
    await checks.start(lambda: MIN_STREAMS)
    try:
        binding = (await checks.workload(token)).binding
        await eventually(
            lambda: not checks.revoked(token, "shop", "web") and checks.revocations.watch(token, notified.set)
        )
        match event:
            case "pod deleted":
                api.metadata["pods"].delete(binding.pod_uid)
            case "pod terminating":
                api.metadata["pods"].terminate(binding.pod_uid, time.time())
            case "account deleted":
                api.metadata["serviceaccounts"].delete(binding.serviceaccount_uid)
            case "watch failed":
                api.switches = Switches(status=500)
        await eventually(notified.is_set)
        assert checks.revoked(token, "shop", "web") == event.endswith("deleted")
        assert not checks.revocations.watch(token, notified.set)
    finally:
        await checks.close()


async def test_deleted_pods_lose_access_while_reviews_fail(server, api, settings):
    connected, stolen, live = (server.token("shop", "web", audience="raftsafe", pod=name) for name in "abc")
    api.switches.review_status = 500
    checks = TokenChecks(settings, SystemClock())
    await checks.start(lambda: MIN_STREAMS)
    try:
        await eventually(lambda: checks.watch.state is WatchState.WORKING)
        await checks.workload(connected)
        for name in "ba":
            api.delete_pod(server.pod_uid("shop", "web", name))
        await eventually(lambda: checks.revoked(connected, "shop", "web"))
        with pytest.raises(Rejected):
            await checks.workload(connected)
        with pytest.raises(Retry, match="seems to be deleted"):
            await checks.workload(stolen)
        assert (await checks.workload(live)).pod == "c"
    finally:
        await checks.close()


async def test_throttled_watch_waits_as_asked_and_resumes_without_a_list(watch, api, monkeypatch, caplog):
    lists, page = [], api.metadata["pods"].page
    monkeypatch.setattr(api.metadata["pods"], "page", lambda *query: lists.append(query) or page(*query))
    watch.start(lambda: MIN_STREAMS)
    await eventually(lambda: watch.state is WatchState.WORKING)
    throttled_at = time.monotonic()
    api.switches = Switches(status=429)  # with Retry-After: 1
    await eventually(lambda: "watch of pods is throttled" in caplog.text)
    api.metadata["pods"].delete("pod")
    api.switches = Switches()
    await eventually(lambda: watch.presence(WEB) is Presence.ABSENT)
    assert len(lists) == 1 and time.monotonic() - throttled_at >= 1
