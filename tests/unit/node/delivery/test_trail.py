"""No value is sent without an audit line, whatever the client does. The tests use real TLS."""

import logging

import pytest

from raftsafe.node.audit import repeats
from raftsafe.sidecar.wire import messages as m

from .... import waiting

WEB = ("shop/web",)


def of(lines, event, *members):
    return [tuple(line.get(member) for member in members) for line in lines() if line["event"] == f"delivery.{event}"]


async def synced(site, token="shop/web/web-1", **hello):
    client = await site.join(token, **hello)
    await client.until(lambda: client.full)
    return client


async def gone(site, client, goodbye=False):
    client.send(client.protocol.send(m.Bye())) if goodbye else client.close()
    await waiting.eventually(lambda: not len(site.world.hub), pause=0.002)


async def test_a_line_names_the_pod_of_the_token_and_the_version(site, audit_lines):
    site.put("shop/db", b"hunter2", grants=WEB)
    client = await synced(site, pod="another-pod")
    site.put("shop/db", b"hunter3", grants=WEB)
    await client.until(lambda: client.versions() == {"shop/db": 2})
    first, second = (line for line in audit_lines() if line["event"] == "delivery.sent")
    assert second | {"at_ms": 0} == {
        **{"event": "delivery.sent", "at_ms": 0, "node": "safe-0", "peer": "127.0.0.1", "namespace": "shop"},
        **{"serviceaccount": "web", "pod": "web-1", "pod_uid": "uid-web-1", "pod_bound": True, "machine": "worker-1"},
        **{"claimed_mode": "run", "secret": "shop/db", "version": 2},
        "written_ms": site.source.get("shop/db").written_ms,
    }
    assert first["version"] == 1 and "hunter" not in str(audit_lines()) and "another-pod" not in str(audit_lines())


@pytest.mark.parametrize(("name", "shown"), [("web-1", "web-1"), ('x\n{"event": "delivery.sent"}', None)])
async def test_without_a_pod_in_the_token_the_name_is_only_a_claim(site, audit_lines, caplog, name, shown):
    caplog.set_level(logging.INFO)
    site.put("shop/db", b"v", grants=WEB)
    await synced(site, "shop/web", pod=name, mode="init")
    members = "pod", "pod_bound", "machine", "claimed_pod", "claimed_mode", "claimed_pinned"
    assert of(audit_lines, "sent", *members) == [(None, False, None, shown, "init", True)]
    await synced(site, "shop/web", pod=name, mode="init")
    assert "stream of pod" in caplog.text and "\n{" not in caplog.text, "the node's own log cannot forge a line either"


async def test_a_reconnect_adds_no_line_per_secret_and_a_lie_hides_nothing(site, audit_lines):
    for name in ("shop/a", "shop/b", "shop/c", "shop/c"):
        site.put(name, b"v", grants=WEB)
    site.put("bank/key", b"v", grants=("bank/app",))
    await gone(site, await synced(site, have={"shop/a": 1, "shop/b": 1, "shop/c": 2}), goodbye=True)
    assert [line["event"] for line in audit_lines()] == ["delivery.connected", "delivery.disconnected"]
    liar = await synced(site, have={"shop/a": 99, "shop/c": 1, "bank/key": 1, "made/up": 1})
    assert sorted(of(audit_lines, "sent", "secret", "version")) == sorted(liar.versions().items()) != []
    assert of(audit_lines, "connected", "claimed_versions", "claimed_count")[-1] == ({"shop/c": 1}, 4)
    await gone(site, liar)
    assert of(audit_lines, "disconnected", "claimed_goodbye") == [(True,), (False,)]


async def test_a_token_that_is_renewed_without_its_pod_shows_in_later_lines(site, audit_lines):
    site.put("shop/db", b"v", grants=WEB)
    client = await synced(site)
    client.send(client.protocol.send(m.Token("shop/web")))
    await waiting.eventually(
        lambda: site.server.stats()["renewed"], "the token is renewed", pause=0.002, error=TimeoutError
    )
    site.put("shop/db", b"v", grants=WEB)
    await client.until(lambda: client.versions() == {"shop/db": 2})
    assert of(audit_lines, "sent", "version", "pod_bound", "claimed_pod") == [(1, True, None), (2, False, "web-1")]


async def test_a_reconnect_loop_is_counted_and_hides_no_new_version(site, audit_lines):
    site.put("shop/db", b"v", grants=WEB)
    for number in range(12):
        await gone(site, await synced(site, "shop/web", pod=f"name-{number}"))
    site.put("shop/db", b"v", grants=WEB)
    await synced(site, "shop/web")
    await synced(site)
    await site.server.close()
    assert of(audit_lines, "sent", "pod", "version") == [(None, 1)] * repeats.MAX_LOGGED_STREAMS + [
        (None, 2),
        ("web-1", 2),
    ]
    assert of(audit_lines, "repeated", "serviceaccount", "streams", "counted") == [
        ("web", 13, 12 - repeats.MAX_LOGGED_STREAMS)
    ]
    assert len(audit_lines()) < 4 * repeats.MAX_LOGGED_STREAMS + 2


async def test_during_a_canary_each_line_has_the_version_that_its_pod_got(site, audit_lines):
    site.put("shop/db", b"old", grants=WEB)
    site.source.tried("shop/db", b"new", "shop/web-1")
    site.server.changed()
    await synced(site)
    await synced(site, "shop/web/web-2")
    assert of(audit_lines, "sent", "pod", "version", "canary") == [("web-1", 2, True), ("web-2", 1, None)]
