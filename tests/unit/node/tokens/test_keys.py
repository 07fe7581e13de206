"""Fetching keys from a real HTTPS issuer: rotation, outages and invalid responses."""

import asyncio
import gzip
import json
import logging
from pathlib import Path
from typing import Any

import pytest
import trustme
from aiohttp import web

from raftsafe.model.errors import Fatal, Retry
from raftsafe.node.tokens.keys import MAX_DOCUMENT_BYTES, NO_KEYS_INTERVAL_SECONDS, UNKNOWN_KEY_INTERVAL_SECONDS, KeySet

from ....waiting import eventually

JWKS = "/openid/v1/jwks"


async def test_published_keys_are_returned_by_id(keys: KeySet, issuer: Any) -> None:
    rsa_key, ec_key = await keys.get("rsa-1"), await keys.get("ec-1")
    assert rsa_key is not None and rsa_key.algorithm == "RS256"
    assert ec_key is not None and ec_key.algorithm == "ES256"
    assert issuer.fetches == 1
    assert issuer.asked == [(JWKS, "Bearer mine")]


async def test_unknown_key_ids_cause_at_most_one_fetch_in_ten_seconds(
    keys: KeySet, issuer: Any, clock: Any, rsa_signer: Any
) -> None:
    assert await keys.get("rsa-1")
    clock.seconds += UNKNOWN_KEY_INTERVAL_SECONDS
    issuer.published = [rsa_signer.jwk(kid="rsa-2")]
    assert await keys.get("rsa-2")
    assert await keys.get("rsa-1") is None, "a withdrawn key is gone with the refresh"
    assert issuer.fetches == 2

    issuer.published = [rsa_signer.jwk(kid="rsa-3")]
    clock.seconds += UNKNOWN_KEY_INTERVAL_SECONDS * 0.99
    for kid in ("rsa-3", "x", "y"):
        assert await keys.get(kid) is None
    assert issuer.fetches == 2
    clock.seconds += UNKNOWN_KEY_INTERVAL_SECONDS * 0.02
    assert await keys.get("rsa-3")
    assert issuer.fetches == 3


async def test_concurrent_lookups_share_one_fetch(keys: KeySet, issuer: Any) -> None:
    found = await asyncio.gather(*(keys.get("rsa-1") for _ in range(200)), *(keys.get("x") for _ in range(200)))
    assert all(found[:200]) and not any(found[200:])
    assert issuer.fetches == 1


async def test_cancelled_caller_does_not_cancel_the_shared_fetch(keys: KeySet, issuer: Any, rsa_signer: Any) -> None:
    asked, go = asyncio.Event(), asyncio.Event()

    async def held(_: web.Request) -> web.Response:
        asked.set()
        await go.wait()
        return web.json_response({"keys": [rsa_signer.jwk()]})

    issuer.override[JWKS] = held
    impatient, patient = asyncio.create_task(keys.get("rsa-1")), asyncio.create_task(keys.get("rsa-1"))
    await asked.wait()
    impatient.cancel()
    with pytest.raises(asyncio.CancelledError):
        await impatient
    go.set()
    assert await patient


async def test_a_known_key_never_waits_for_the_issuer(keys: KeySet, issuer: Any, clock: Any) -> None:
    assert await keys.get("rsa-1")
    asked, go = asyncio.Event(), asyncio.Event()

    async def held(_: web.Request) -> web.Response:
        asked.set()
        await go.wait()
        return web.Response(status=503)

    issuer.override[JWKS] = held
    clock.seconds += UNKNOWN_KEY_INTERVAL_SECONDS
    unknown = asyncio.create_task(keys.get("x"))
    await asked.wait()
    assert await keys.get("rsa-1")
    assert not unknown.done()
    go.set()
    assert await unknown is None


async def test_keys_are_kept_while_the_issuer_is_down(keys: KeySet, issuer: Any, clock: Any) -> None:
    assert await keys.get("rsa-1")
    await issuer.down()
    for _ in range(3):
        clock.seconds += 3600
        assert await keys.get("x") is None
        assert await keys.get("rsa-1")
    await issuer.up()
    issuer.published = issuer.published[:1]
    clock.seconds += UNKNOWN_KEY_INTERVAL_SECONDS
    assert await keys.get("x") is None
    assert await keys.get("ec-1") is None


async def test_lookup_without_any_keys_raises_retry(keys: KeySet, issuer: Any, clock: Any) -> None:
    await issuer.down()
    with pytest.raises(Retry) as caught:
        await keys.get("rsa-1")
    assert caught.value.code == "unavailable" and caught.value.hint
    await issuer.up()
    with pytest.raises(Retry):
        await keys.get("rsa-1")
    assert issuer.asked == [], "also then the issuer is not asked by every caller"
    clock.seconds += NO_KEYS_INTERVAL_SECONDS
    assert await keys.get("rsa-1")


@pytest.mark.extended
async def test_the_loop_fetches_refreshes_and_recovers(issuer: Any, clock: Any, rsa_signer: Any) -> None:
    keys = KeySet(issuer.url, issuer.ca_file, issuer.token_file, clock, period=0.02)
    await keys.start()
    try:
        await eventually(lambda: issuer.fetches >= 3)
        assert await keys.get("rsa-1")
        issuer.bend(JWKS, status=500)
        before = len(issuer.asked)
        await eventually(lambda: len(issuer.asked) >= before + 3)
        assert await keys.get("rsa-1")
        issuer.override.clear()
        issuer.published = [rsa_signer.jwk(kid="rsa-2")]
        before = issuer.fetches
        await eventually(lambda: issuer.fetches >= before + 2)
        assert await keys.get("rsa-2")
    finally:
        await keys.stop()
    issuer.token_file.write_text("stopped")  # tells a new fetch from a canceled one that arrives late
    assert await keys.get("rsa-2"), "stopping forgets nothing"
    assert await keys.get("x") is None
    await asyncio.sleep(0.1)
    assert set(issuer.asked) == {(JWKS, "Bearer mine")}


async def test_start_does_not_wait_for_the_issuer(issuer: Any, clock: Any) -> None:
    await issuer.down()
    keys = KeySet(issuer.url, issuer.ca_file, issuer.token_file, clock)
    await keys.start()
    await issuer.up()
    await keys.stop()


async def test_stop_releases_waiting_callers(keys: KeySet, issuer: Any) -> None:
    asked, never = asyncio.Event(), asyncio.Event()

    async def held(_: web.Request) -> web.Response:
        asked.set()
        await never.wait()
        return web.Response()

    issuer.override[JWKS] = held
    waiting = asyncio.create_task(keys.get("rsa-1"))
    await asked.wait()
    await keys.stop()
    with pytest.raises(Retry):
        await waiting
    never.set()


async def test_fetch_from_a_silent_issuer_times_out(keys: KeySet, issuer: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsafe.node.tokens.keys.FETCH_TIMEOUT_SECONDS", 0.2)
    never = asyncio.Event()

    async def held(_: web.Request) -> web.Response:
        await never.wait()
        return web.Response()

    issuer.override[JWKS] = held
    with pytest.raises(Retry):
        await keys.get("rsa-1")
    never.set()


@pytest.mark.parametrize("status", [301, 302, 303, 307, 308])
async def test_redirects_are_not_followed(keys: KeySet, issuer: Any, status: int) -> None:
    issuer.bend("/elsewhere", json.dumps({"keys": issuer.published}).encode())
    issuer.bend(JWKS, status=status, Location=issuer.url + "/elsewhere")
    with pytest.raises(Retry):
        await keys.get("rsa-1")
    assert "/elsewhere" not in [asked for asked, _ in issuer.asked]


@pytest.mark.parametrize(("status", "says"), [(403, "raftsafe-review"), (404, "--service-account-issuer")])
async def test_error_status_is_explained_in_the_log(
    keys: KeySet, issuer: Any, status: int, says: str, caplog: pytest.LogCaptureFixture
) -> None:
    issuer.bend(JWKS, status=status)
    with caplog.at_level(logging.WARNING, logger="node.tokens"), pytest.raises(Retry):
        await keys.get("rsa-1")
    assert says in caplog.text


@pytest.mark.parametrize("status", [204, 206, 400, 401, 403, 404, 500, 503])
async def test_only_status_200_is_accepted(keys: KeySet, issuer: Any, status: int) -> None:
    issuer.bend(JWKS, b"" if status == 204 else json.dumps({"keys": issuer.published}).encode(), status)
    with pytest.raises(Retry):
        await keys.get("rsa-1")


@pytest.mark.parametrize("chunked", [False, True])
async def test_key_set_over_the_size_limit_is_rejected(keys: KeySet, issuer: Any, clock: Any, chunked: bool) -> None:
    body = {"keys": issuer.published}
    room = MAX_DOCUMENT_BYTES - len(json.dumps({**body, "pad": ""}).encode())

    def answer(pad: int) -> None:
        async def handler(_: web.Request) -> web.Response:
            response = web.Response(body=json.dumps({**body, "pad": "x" * pad}).encode())
            if chunked:
                response.enable_chunked_encoding()
            return response

        issuer.override[JWKS] = handler

    answer(room + 1)
    with pytest.raises(Retry):
        await keys.get("rsa-1")
    answer(room)
    clock.seconds += NO_KEYS_INTERVAL_SECONDS
    assert await keys.get("rsa-1")


async def test_endless_response_is_cut_off(keys: KeySet, issuer: Any, caplog: pytest.LogCaptureFixture) -> None:
    async def endless(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        while request.transport is not None and not request.transport.is_closing():
            await response.write(b" " * (1 << 14))
            await asyncio.sleep(0)
        return response

    issuer.override[JWKS] = endless
    with caplog.at_level(logging.WARNING, logger="node.tokens"), pytest.raises(Retry):
        await keys.get("rsa-1")
    assert "larger than" in caplog.text, "it was the size that ended it, not the time"


async def test_compressed_answers_are_refused(keys: KeySet, issuer: Any) -> None:
    bomb = gzip.compress(json.dumps({"keys": issuer.published, "pad": " " * (1 << 24)}).encode())
    assert len(bomb) < MAX_DOCUMENT_BYTES
    issuer.bend(JWKS, bomb, **{"Content-Encoding": "gzip"})
    with pytest.raises(Retry):
        await keys.get("rsa-1")


async def test_invalid_response_keeps_the_existing_keys(keys: KeySet, issuer: Any, clock: Any) -> None:
    assert await keys.get("rsa-1")
    for body in (b"", b"{", b"[]", b'{"keys": []}', b'{"keys": {}}', b'{"keys": [{"kty": "oct", "kid": "x"}]}'):
        issuer.bend(JWKS, body)
        clock.seconds += UNKNOWN_KEY_INTERVAL_SECONDS
        assert await keys.get("x") is None
        assert await keys.get("rsa-1")


async def test_plain_http_address_is_rejected(keys: KeySet, issuer: Any, clock: Any) -> None:
    for url in ("http://127.0.0.1:8000", "file:///keys", "kubernetes.default.svc", "https://", "https://user@host", ""):
        with pytest.raises(Fatal):
            KeySet(url, issuer.ca_file, issuer.token_file, clock)


async def test_server_certificate_from_another_ca_is_rejected(
    issuer: Any, clock: Any, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    other = tmp_path / "other.pem"
    trustme.CA().cert_pem.write_to_path(str(other))
    for ca_file in (other, None):
        keys = KeySet(issuer.url, ca_file, issuer.token_file, clock)
        with caplog.at_level(logging.WARNING), pytest.raises(Retry):
            await keys.get("rsa-1")
        assert "certificate" in caplog.text.lower(), "the log says why"
        caplog.clear()
    assert issuer.asked == []


async def test_server_certificate_for_another_name_is_rejected(issuer: Any, clock: Any) -> None:
    keys = KeySet(issuer.url.replace("127.0.0.1", "localhost"), issuer.ca_file, issuer.token_file, clock)
    with pytest.raises(Retry):
        await keys.get("rsa-1")
    assert issuer.asked == []


async def test_the_ca_file_is_read_again(issuer: Any, clock: Any, tmp_path: Path) -> None:
    bundle = tmp_path / "ca.pem"
    trustme.CA().cert_pem.write_to_path(str(bundle))
    keys = KeySet(issuer.url, bundle, issuer.token_file, clock)
    with pytest.raises(Retry):
        await keys.get("rsa-1")
    bundle.write_bytes(issuer.ca_file.read_bytes())
    clock.seconds += NO_KEYS_INTERVAL_SECONDS
    assert await keys.get("rsa-1")
    bundle.unlink()
    clock.seconds += UNKNOWN_KEY_INTERVAL_SECONDS
    assert await keys.get("x") is None
    assert await keys.get("rsa-1")


@pytest.mark.parametrize("content", [None, b"", b"not a certificate"])
async def test_unusable_ca_file_is_reported(issuer: Any, clock: Any, tmp_path: Path, content: bytes | None) -> None:
    path = tmp_path / "ca.pem"
    if content is not None:
        path.write_bytes(content)
    with pytest.raises(Fatal) as caught:
        await KeySet(issuer.url, path, issuer.token_file, clock).start()
    assert str(path) in caught.value.message and "SAFE_API_CA" in caught.value.hint


async def test_the_nodes_own_token_is_sent_and_read_again(issuer: Any, clock: Any, tmp_path: Path) -> None:
    own = tmp_path / "token"
    own.write_text("first.of.mine\n")
    keys = KeySet(issuer.url, issuer.ca_file, own, clock)
    assert await keys.get("rsa-1")
    assert issuer.asked == [(JWKS, "Bearer first.of.mine")]
    own.write_text("second.of.mine")
    clock.seconds += UNKNOWN_KEY_INTERVAL_SECONDS
    assert await keys.get("x") is None
    assert issuer.asked[-1] == (JWKS, "Bearer second.of.mine")


async def test_after_a_rejection_the_spare_token_is_sent(issuer: Any, clock: Any, tmp_path: Path) -> None:
    for name in ("token", "token-spare"):
        (tmp_path / name).write_text(name)
    keys = KeySet(issuer.url, issuer.ca_file, tmp_path / "token", clock)
    issuer.bend(JWKS, status=401)
    with pytest.raises(Retry):
        await keys.get("rsa-1")
    issuer.override.clear()
    clock.seconds += UNKNOWN_KEY_INTERVAL_SECONDS
    assert await keys.get("rsa-1")
    assert issuer.asked == [(JWKS, "Bearer token"), (JWKS, "Bearer token-spare")]


@pytest.mark.parametrize("content", [b"", b"two\nlines", b"sp ace", b"\xc3\xa9", b"x" * 20_000, None])
async def test_invalid_token_file_fails_the_fetch(
    issuer: Any, clock: Any, tmp_path: Path, content: bytes | None, caplog: pytest.LogCaptureFixture
) -> None:
    own = tmp_path / "token"
    if content is not None:
        own.write_bytes(content)
    with caplog.at_level(logging.DEBUG), pytest.raises(Retry):
        await KeySet(issuer.url, issuer.ca_file, own, clock).get("rsa-1")
    assert issuer.asked == []
    assert "lines" not in caplog.text and "ace" not in caplog.text.replace("traceback", "")


async def test_only_changes_are_logged(keys: KeySet, issuer: Any, clock: Any, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO, logger="node.tokens"):
        await keys.get("rsa-1")
        issuer.bend(JWKS, status=503)
        for _ in range(5):
            clock.seconds += UNKNOWN_KEY_INTERVAL_SECONDS
            await keys.get("x")
        issuer.override.clear()
        clock.seconds += UNKNOWN_KEY_INTERVAL_SECONDS
        await keys.get("x")
    assert [record.levelname for record in caplog.records] == ["INFO", "WARNING", "INFO"]
    assert "503" in caplog.text


async def test_keys_expire_after_their_maximum_age(issuer: Any, clock: Any) -> None:
    keys = KeySet(issuer.url, issuer.ca_file, issuer.token_file, clock, max_age=3600.0)
    assert await keys.get("rsa-1") is not None
    await issuer.down()
    clock.seconds += 3599
    assert await keys.get("rsa-1") is not None
    clock.seconds += 2
    with pytest.raises(Retry):
        await keys.get("rsa-1")
    await issuer.up()
    clock.seconds += NO_KEYS_INTERVAL_SECONDS
    assert await keys.get("rsa-1") is not None
    await keys.stop()


async def test_successful_fetch_resets_the_age_of_the_keys(issuer: Any, clock: Any) -> None:
    keys = KeySet(issuer.url, issuer.ca_file, issuer.token_file, clock, max_age=3600.0)
    for _ in range(3):
        assert await keys.get("rsa-1") is not None
        clock.seconds += 2000
        await keys.get("unknown")  # has it fetch
    await issuer.down()
    assert await keys.get("rsa-1") is not None
    await keys.stop()
