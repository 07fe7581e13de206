"""Reviews over HTTPS, against the API server of `safe dev` and against one with altered responses."""

import asyncio
import gzip
import logging

import pytest
import trustme
from aiohttp import web

from raftsafe.dev import reviews as dev_reviews
from raftsafe.dev.issuer import NODE_TOKEN
from raftsafe.node.kube import kube_api as module
from raftsafe.node.kube import reviews
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.kube.reviews import Right, User

READ = Right("get", "safesecrets", "", "pay", "db")
ALICE = User("alice", "u", ("devs",), (("scopes", ("a", "b")),))


@pytest.fixture
async def kube(server):
    found = KubeApi(server.url, server.ca_file, server.ca_file.with_name(NODE_TOKEN))
    yield found
    await found.close()


async def away(kube):
    with pytest.raises(ApiUnavailable) as caught:
        await kube.review("a-secret-token", "raftsafe")
    assert caught.value.__context__ is None and caught.value.__cause__ is None
    assert "a-secret-token" not in str(caught.value)
    return caught.value


async def test_token_review_returns_the_user(kube, server):
    token = server.token("shop", "web", audience="raftsafe", pod="web-0")
    found = await kube.review(token, "raftsafe")
    assert found.user.name == "system:serviceaccount:shop:web" and found.audiences == ("raftsafe",)
    assert "system:serviceaccounts:shop" in found.user.groups
    assert dict(found.user.extra)["authentication.kubernetes.io/pod-name"] == ("web-0",)
    assert await kube.review(token, "other") is None
    assert await kube.review(token, None) is None
    assert await kube.review("nonsense", "raftsafe") is None


async def test_token_of_a_deleted_pod_is_refused(kube, server):
    token = server.token("shop", "web", audience="raftsafe", pod="web-1")
    assert await kube.review(token, "raftsafe") is not None
    server.api.delete_pod(server.pod_uid("shop", "web", "web-1"))
    assert await kube.review(token, "raftsafe") is None
    assert await kube.review(server.token("shop", "web", audience="raftsafe", pod="web-2"), "raftsafe") is not None


async def test_identity_provider_token_is_reviewed(kube, server):
    server.api.add_user("opaque", "alice", "devs")
    found = await kube.review("opaque", None)
    assert found.user == User("alice", "", ("devs", "system:authenticated"))
    assert await kube.review("opaque", "raftsafe-admin") is None


async def test_access_review_follows_role_bindings(kube, server):
    assert not await kube.access(ALICE, READ)
    server.api.bind("raftsafe-viewer", "devs", "pay")
    assert await kube.access(ALICE, READ)
    assert not await kube.access(ALICE, Right("update", "safesecrets", "", "pay", "db"))
    assert not await kube.access(ALICE, Right("get", "safesecrets", "value", "pay", "db"))
    assert not await kube.access(ALICE, Right("get", "safesecrets", "", "shop", "db"))
    assert not await kube.access(ALICE, Right("list", "safesecrets", "", "", ""))
    assert not await kube.access(User("bob"), READ)
    server.api.unbind("raftsafe-viewer", "devs", "pay")
    assert not await kube.access(ALICE, READ)


async def test_a_rejected_token_and_a_missing_role_get_different_hints(kube, server, tmp_path):
    file = tmp_path / "token"
    for token, status in (("nonsense", 401), (server.token("shop", "web", audience=dev_reviews.AUDIENCE), 403)):
        file.write_text(token)
        other = KubeApi(server.url, server.ca_file, file)
        error = await away(other)
        assert f"it returned {status}" in error.reason
        assert ("own token" in error.reason, "system:auth-delegator" in error.reason) == (status == 401, status == 403)
        assert error.subcode == ("node_token_rejected" if status == 401 else "")
        await other.close()


async def test_our_own_token_is_read_again_each_time(server, tmp_path):
    file = tmp_path / "token"
    file.write_text("stale")
    kube = KubeApi(server.url, server.ca_file, file)
    await away(kube)
    file.write_text(server.ca_file.with_name(NODE_TOKEN).read_text())
    assert await kube.review("nonsense", "raftsafe") is None
    file.unlink()
    assert "FileNotFoundError" in (await away(kube)).reason
    await kube.close()


async def test_after_a_rejection_the_other_token_is_used(server, tmp_path):
    files, good = [tmp_path / "token", tmp_path / "token-spare"], server.ca_file.with_name(NODE_TOKEN).read_text()
    kube = KubeApi(server.url, server.ca_file, files[0])
    for rejected, accepted in (files, reversed(files)):
        rejected.write_text("stale")
        accepted.write_text(good)
        assert "401" in (await away(kube)).reason and not kube.is_token_rejected()
        for _ in range(2):
            assert await kube.review("nonsense", "raftsafe") is None
    files[0].write_text("stale")
    for _ in files:
        await away(kube)
    assert kube.is_token_rejected()
    await kube.close()


async def test_retry_after_of_a_busy_server_is_reported(kube, server):
    server.api.switches.status = 429
    assert (await away(kube)).after == 1.0
    server.api.switches.status = 500
    assert (await away(kube)).after == 0.0


async def test_client_recovers_after_dropped_connections(kube, server):
    server.api.switches.away = True
    assert "cannot be reached" in (await away(kube)).reason
    server.api.switches.away = False
    assert await kube.review("nonsense", "raftsafe") is None


async def test_request_to_a_slow_server_times_out(kube, server, monkeypatch, eventually):
    monkeypatch.setattr(module, "REQUEST_TIMEOUT_SECONDS", 250)
    server.api.switches.slow = 3600.0
    request, loop = asyncio.create_task(away(kube)), asyncio.get_running_loop()
    await eventually(lambda: server.api.requests)
    clock = loop.time
    monkeypatch.setattr(loop, "time", lambda: clock() + 250)
    assert "no response within 250 s" in (await request).reason


async def test_unreachable_or_untrusted_server_gets_no_request(server, tmp_path):
    nobody = KubeApi("https://127.0.0.1:1", server.ca_file, server.ca_file.with_name(NODE_TOKEN))
    assert "cannot be reached" in (await away(nobody)).reason
    stranger = KubeApi(server.url, None, server.ca_file.with_name(NODE_TOKEN))  # a CA we do not know
    asked = sum(server.api.requests.values())
    assert "cannot be reached" in (await away(stranger)).reason
    assert sum(server.api.requests.values()) == asked


async def test_tokens_appear_in_no_log(kube, server, caplog):
    caplog.set_level(logging.DEBUG)
    token = server.token("shop", "web", audience="raftsafe")
    await kube.review(token, "raftsafe")
    server.api.switches.status = 500
    await away(kube)
    assert token not in caplog.text and "a-secret-token" not in caplog.text
    assert server.ca_file.with_name(NODE_TOKEN).read_text() not in caplog.text


@pytest.fixture
async def bent(issuer):
    """Asks an API server that answers as a test wants it."""
    found = KubeApi(issuer.url + "/", issuer.ca_file, issuer.token_file)
    yield found
    await found.close()


def answer(issuer, body, status=201, **headers):
    issuer.bend(reviews.TOKEN_REVIEWS_PATH, body, status, **headers)


GOOD = b'{"status": {"authenticated": true, "user": {"username": "alice"}}}'


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"<html>",
        b"[]",
        b"[" * 100_000,
        b"{}",
        b'{"status": null}',
        b" " * (module.MAX_RESPONSE_BYTES + 1),
        gzip.compress(GOOD),
    ],
    ids=["nothing", "HTML", "a list", "too deep", "no status", "null", "too long", "compressed"],
)
async def test_malformed_review_counts_as_unavailable(bent, issuer, body):
    answer(issuer, body)
    assert "response is invalid" in (await away(bent)).reason
    answer(issuer, GOOD)
    assert (await bent.review("a-secret-token", None)).user == User("alice")


async def test_redirects_are_not_followed(bent, issuer):
    answer(issuer, b"", 307, Location=f"{issuer.url}/elsewhere")
    assert "it returned 307" in (await away(bent)).reason
    assert [path for path, _ in issuer.asked] == [reviews.TOKEN_REVIEWS_PATH]


@pytest.mark.parametrize(("said", "after"), [("7", 7.0), ("3600", 60.0), ("-1", 0.0), ("nan", 0.0), ("tomorrow", 0.0)])
async def test_invalid_retry_after_is_ignored(bent, issuer, said, after):
    answer(issuer, b"", 503, **{"Retry-After": said})
    assert (await away(bent)).after == after


async def test_requests_reuse_one_connection(bent, issuer):
    ports_seen = set()

    async def note(request):
        ports_seen.add(request.transport.get_extra_info("peername")[1])
        return web.Response(body=GOOD, status=500 if len(ports_seen) % 2 else 201)

    issuer.override[reviews.TOKEN_REVIEWS_PATH] = note
    for _ in range(3):
        await away(bent)
    assert len(ports_seen) == 1


async def test_proxy_from_the_environment_is_not_used(bent, issuer, monkeypatch):
    for name in ("HTTPS_PROXY", "https_proxy", "ALL_PROXY"):
        monkeypatch.setenv(name, "http://127.0.0.1:1")
    answer(issuer, GOOD)
    assert await bent.review("a-secret-token", None) is not None


async def test_replaced_ca_file_applies_to_the_next_connection(issuer, tmp_path):
    ca = tmp_path / "ca.pem"
    trustme.CA().cert_pem.write_to_path(ca)
    kube = KubeApi(issuer.url, ca, issuer.token_file)
    assert "cannot be reached" in (await away(kube)).reason
    ca.write_bytes(issuer.ca_file.read_bytes())
    answer(issuer, GOOD)
    assert await kube.review("a-secret-token", None) is not None
    await kube.close()


async def test_a_large_response_may_be_compressed_but_not_beyond_its_limit(bent, issuer):
    limit = 2 * module.MAX_RESPONSE_BYTES
    answer(issuer, gzip.compress(b" " * limit), **{"Content-Encoding": "gzip"})
    assert (await bent.request("POST", reviews.TOKEN_REVIEWS_PATH, most=limit))[2] == b" " * limit
    for body in (gzip.compress(b" " * (limit + 1)), gzip.compress(GOOD)[:-9], GOOD):
        answer(issuer, body, **{"Content-Encoding": "gzip"})
        with pytest.raises(ApiUnavailable, match=r"damaged|longer than"):
            await bent.request("POST", reviews.TOKEN_REVIEWS_PATH, most=limit)
