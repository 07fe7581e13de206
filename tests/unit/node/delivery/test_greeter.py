import asyncio

import pytest

from raftsafe.model.errors import Retry
from raftsafe.node.delivery.connection import Connection
from raftsafe.sidecar.wire import messages as m

pytestmark = pytest.mark.asyncio(loop_factories=["asyncio", "uvloop"])


TOKEN_CODES = ("malformed", "expired", "not_yet_valid", "audience", "issuer", "signature", "key_unknown", "subject")


@pytest.mark.parametrize("code", [f"token_{word}" for word in TOKEN_CODES])
async def test_a_bad_token_gets_its_own_code_and_an_audit_line(site, audit_lines, code, eventually):
    client = await site.join(code)
    await client.until(lambda: client.ended)
    assert (client.refused.code, client.refused.hint, client.refused.retry_ms) == (code, "get another one", 0)
    (line,) = audit_lines()
    assert line["event"] == "delivery.refused" and line["code"] == code and line["peer"] == "127.0.0.1"
    await eventually(lambda: site.server.stats()["connections"] == 0)


async def test_unavailable_signing_keys_cause_a_temporary_refusal(site):
    async def no_keys(token):
        raise Retry("the issuer does not answer", after=0.2)

    site.verifying = no_keys
    client = await site.join()
    await client.until(lambda: client.ended)
    assert client.refused.code == "unavailable" and 100 <= client.refused.retry_ms <= 300


async def test_a_verifier_that_hangs_or_breaks_is_cut_off(start_site, caplog):
    site = await start_site(verifying=0.2)

    async def hangs(token):
        await asyncio.sleep(3600)

    async def breaks(token):
        raise RuntimeError(f"oops {token}")

    for verifying in (hangs, breaks):
        site.verifying = verifying
        client = await site.join("tok/en")
        await client.until(lambda client=client: client.ended)
        assert client.refused.code == "unavailable" and "tok/en" not in client.refused.message
    assert "tok/en" not in caplog.text


async def test_first_set_is_flushed_with_the_welcome(site, monkeypatch):
    site.put("shop/db", b"1", grants=("shop/web",))
    flush, handed_over = Connection.flush, []

    def counted(connection):
        handed_over.append(len(connection._outbox or ()))
        flush(connection)

    monkeypatch.setattr(Connection, "flush", counted)
    client = await site.join()
    await client.until(lambda: client.full)
    assert next(filter(None, handed_over)) == 3, "WELCOME, SECRET, SYNC"  # a PING may follow


async def test_a_new_pod_is_refused_if_it_cannot_hold_all_its_secrets(site, monkeypatch):
    monkeypatch.setattr("raftsafe.node.delivery.hub.MAX_SECRETS", 2)
    for name in "abc":
        site.put(f"shop/{name}", b"1", grants=("shop/web",))
    new = await site.join()
    await new.until(lambda: new.ended)
    assert new.refused.code == "too_large" and "raftsafe.io/secrets" in new.refused.hint
    for hello in ({"want": ("shop/a",)}, {"have": {"shop/a": 1}, "index": 1}):
        served = await site.join(**hello)
        await served.until(lambda served=served: served.full)


async def test_sidecar_without_a_common_protocol_version_is_refused(site):
    client = await site.join(versions=(77,))
    await client.until(lambda: client.ended)
    assert client.refused.code == "version"


@pytest.mark.parametrize(("release", "versions"), [("0.1.0", (1, 2)), ("0.2.0", (1, 2, 3)), ("0.5.0", (1, 2, 3))])
async def test_sidecar_before_0_6_0_gets_only_a_refusal_and_is_listed(site, audit_lines, release, versions):
    site.put("shop/db", b"1", grants=("shop/web",))
    have = {"shop/db": 1, "shop/withdrawn": 1}
    client = await site.join(agent=f"safe-sidecar/{release}", versions=versions, have=have, index=1)
    await client.until(lambda: client.ended)
    assert client.messages == [client.refused]
    assert (client.refused.code, client.refused.retry_ms) == ("version", 0)
    assert "recreate the pod" in client.refused.hint
    (receipt,) = site.world.receipts()
    assert (receipt.namespace, receipt.connected, receipt.error, receipt.placed) == ("shop", False, "version", have)
    assert [(line["event"], line["code"]) for line in audit_lines()] == [("delivery.refused", "version")]


async def test_token_is_checked_before_the_version_and_the_log(site):
    client = await site.join("token_expired", agent="safe-sidecar/0.5.0", index=99)
    await client.until(lambda: client.ended)
    assert client.refused.code == "token_expired" and not site.world.receipts()


async def test_a_sidecar_ahead_of_this_node_waits_for_the_log(site):
    client = await site.join(index=3)
    await asyncio.sleep(0.05)
    assert client.welcome is None
    site.put("shop/a", b"1", grants=("shop/web",))
    site.put("shop/a", b"2")
    async with site.applied:
        site.applied.notify_all()
    await client.until(lambda: client.full)
    assert client.welcome.index == 3 and client.versions() == {"shop/a": 2}


async def test_a_sidecar_too_far_ahead_is_sent_elsewhere(site):
    client = await site.join(index=1_000_000)
    await client.until(lambda: client.ended)
    assert client.refused.code == "behind" and client.refused.retry_ms > 0
    assert "this sidecar has seen" in client.refused.message and "recreate the pod" in client.refused.hint


async def test_sidecar_ahead_of_the_store_is_listed_and_blocks_the_rollout(site, eventually):
    """After a restore: it is refused for ever, and was to be seen nowhere."""
    site.put("shop/db", b"1", grants=("shop/web",))
    client = await site.join("shop/web/p", index=1_000_000, have={"shop/db": 4}, want=("shop/db",))
    await client.until(lambda: client.ended)
    (receipt,) = site.world.receipts()
    assert (receipt.pod, receipt.connected, receipt.error, receipt.index) == ("p", False, "behind", 1_000_000)
    (standing,) = [one async for one in site.server.rollout(site.source.get("shop/db"))]
    assert (standing.reason, standing.counts, standing.version) == ("ahead", True, 4) and "1000000" in standing.detail
    assert site.server.stats()["behind"] == 1
    site.is_stale = True
    client = await site.join("shop/web/q", index=1_000_000)
    await client.until(lambda: client.ended)
    assert client.refused.code == "unavailable", "the majority may know what this node does not"
    site.is_stale = False
    back = await site.join("shop/web/p", index=1)
    await back.until(lambda: back.full)
    await eventually(lambda: all(one.connected for one in site.world.receipts()))


async def test_versions_from_another_store_are_ignored(site, eventually):
    site.store = "two"
    site.put("shop/db", b"new", grants=("shop/web",))
    client = await site.join(index=1_000_000, have={"shop/db": 4, "shop/former": 1}, store="one")
    await client.until(lambda: client.full)
    assert client.welcome.store == "two" and client.values() == {"shop/db": b"new"}
    assert not [message for message in client.messages if isinstance(message, m.Gone)]
    assert site.world.receipts()[0].placed == {} and site.server.stats()["foreign"] == 1
    same = await site.join(have={"shop/db": 1}, store="two")
    await same.until(lambda: same.full)
    assert same.values() == {}


async def test_node_with_an_empty_log_serves_no_sidecar(start_site):
    site = await start_site(index=0)
    client = await site.join()
    await client.until(lambda: client.ended)
    assert client.refused.code == "unavailable" and client.welcome is None


async def test_newly_started_node_waits_for_the_majority(start_site):
    site = await start_site(settling=60.0)
    site.is_stale = True
    client = await site.join()
    await asyncio.sleep(0.3)
    assert client.welcome is None
    site.is_stale = False
    await client.until(lambda: client.full)
    assert client.stale is False


async def test_streams_per_pod_are_limited(start_site):
    site = await start_site(per_pod=2)
    for instance in "ab":
        client = await site.join("shop/web/p", instance=instance)
        await client.until(lambda client=client: client.full)
    third = await site.join("shop/web/p", instance="c")
    await third.until(lambda: third.ended)
    assert third.refused.code == "too_many_requests"
    other = await site.join("shop/web/q")
    await other.until(lambda: other.full)


@pytest.mark.parametrize("token", ["shop/worker/a", "other/web/a", "shop/web/b"])
async def test_renewal_by_another_identity_ends_the_stream(site, token):
    client = await site.join("shop/web/a")
    await client.until(lambda: client.full)
    client.send(client.protocol.send(m.Token(token)))
    await client.until(lambda: client.ended)
    assert client.refused.code == "token_subject"


async def test_renewal_with_a_bad_token_ends_the_stream_unless_keys_are_unavailable(site):
    client = await site.join("shop/web/a")
    await client.until(lambda: client.full)

    async def no_keys(token):
        raise Retry("the issuer does not answer")

    site.verifying = no_keys
    client.send(client.protocol.send(m.Token("shop/web/a")))
    site.put("shop/a", b"1", grants=("shop/web",))
    await client.until(lambda: client.held)
    site.verifying = site.verify
    for number, code in enumerate(("token_revoked", "token_issuer")):  # the API server's no, which may pass
        client.send(client.protocol.send(m.Token(code)))
        site.put(f"shop/b{number}", b"1", grants=("shop/web",))
        await client.until(lambda number=number: len(client.held) == 2 + number)
    client.send(client.protocol.send(m.Token("token_signature")))
    await client.until(lambda: client.ended)
    assert client.refused.code == "token_signature"
