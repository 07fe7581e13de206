"""Authenticating and authorizing administrators, with a real verifier and a fake API server."""

import asyncio
import datetime
import json

import pytest

from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.kube import reviews
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.kube.reviews import Right, TokenReview, User
from raftsafe.node.tokens.api_queue import ApiQueue
from raftsafe.node.tokens.authorizer import UNKNOWN_TOKEN_BURST, Authorizer
from raftsafe.node.tokens.verify import Issuers, Verifier, parse_unverified

from ....fakes.virtual_time import use_virtual_time
from ....waiting import eventually

AUDIENCE = "raftsafe-admin"
SA = User("system:serviceaccount:shop:web", "u1", ("system:authenticated",))
ALICE = User("alice", "", ("devs",))
GET = Right("get", "safesecrets", "", "pay", "db")


class Api:
    """`tokens`: (token, audience) -> who. `rights`: what is allowed."""

    def __init__(self) -> None:
        self.tokens: dict[tuple[str, str | None], TokenReview] = {}
        self.rights: set[tuple[str, Right]] = set()
        self.away = False
        self.reviewed: list[tuple[str, str | None]] = []
        self.accessed: list[Right] = []

    async def review(self, token, audience):
        self.reviewed.append((token, audience))
        if self.away:
            raise ApiUnavailable("gone")
        return self.tokens.get((token, audience))

    async def access(self, user, asked):
        self.accessed.append(asked)
        if self.away:
            raise ApiUnavailable("gone")
        return (user.name, asked) in self.rights


@pytest.fixture
def api() -> Api:
    return Api()


@pytest.fixture
def authorizer(api, keys, issuer, clock):
    queue = ApiQueue("tests", clock, rate=1e6, max_concurrent=8, max_waiting=64)
    verifier = Verifier(keys, Issuers([issuer.url], issuer.token_file, clock), AUDIENCE, clock)
    return Authorizer(api, queue, verifier, clock, audience=AUDIENCE)


def access(verb="get", subresource="", namespace="pay", name=""):
    return Right(verb, "safesecrets", subresource, namespace, name)


async def refused(authorizer, token):
    with pytest.raises(Rejected) as caught:
        await authorizer.authenticate(token)
    assert token not in caught.value.message + caught.value.hint
    assert caught.value.__context__ is None and caught.value.__cause__ is None
    return caught.value.code


async def test_service_account_token_for_the_admin_audience_is_accepted(authorizer, api, issuer, rsa_signer):
    token = rsa_signer.sign(issuer.claims(aud=[AUDIENCE]))
    api.tokens[token, AUDIENCE] = TokenReview(SA, (AUDIENCE,))
    assert await authorizer.authenticate(token) == SA
    assert await authorizer.authenticate(token) == SA and api.reviewed == [(token, AUDIENCE)]


async def test_hint_for_a_wrong_audience_names_both_that_a_kubeconfig_needs(authorizer, issuer, rsa_signer):
    with pytest.raises(Rejected) as refusal:
        await authorizer.authenticate(rsa_signer.sign(issuer.claims()))
    assert f"--audience {AUDIENCE}" in refusal.value.hint
    assert "API server's audience" in refusal.value.hint


async def test_workload_token_is_rejected_offline(authorizer, api, issuer, rsa_signer):
    assert await refused(authorizer, rsa_signer.sign(issuer.claims())) == "token_audience"
    forged = rsa_signer.sign(issuer.claims(aud=[AUDIENCE]))[:-8] + "AAAAAAAA"
    assert await refused(authorizer, forged) == "token_signature"
    assert api.reviewed == []


async def test_revoked_service_account_token_is_rejected(authorizer, issuer, rsa_signer):
    assert await refused(authorizer, rsa_signer.sign(issuer.claims(aud=[AUDIENCE]))) == "token_rejected"


async def test_review_that_ignores_the_audience_is_not_accepted(authorizer, api, issuer, rsa_signer):
    token = rsa_signer.sign(issuer.claims(aud=[AUDIENCE]))
    api.tokens[token, AUDIENCE] = TokenReview(SA, ())
    assert await refused(authorizer, token) == "token_rejected"


async def test_identity_provider_token_is_accepted(authorizer, api, other_rsa, issuer):
    token = other_rsa.sign({"iss": "https://login.example", "sub": "alice"})
    api.tokens[token, None] = TokenReview(ALICE, ("https://kubernetes.default.svc",))
    assert await authorizer.authenticate(token) == ALICE
    assert issuer.fetches == 0  # it costs the issuer of service accounts nothing


@pytest.mark.parametrize("name", ["system:serviceaccount:shop:web", "system:node:n1", "system:anonymous", "system:x"])
async def test_default_pod_token_for_the_api_server_is_rejected(authorizer, api, name):
    api.tokens["opaque", None] = TokenReview(User(name), ())
    assert await refused(authorizer, "opaque") == "token_audience"


@pytest.mark.parametrize("token", ["", "x" * 20_000, "a\nb", "ä"])
async def test_malformed_token_is_rejected_without_a_review(authorizer, api, token):
    with pytest.raises(Rejected) as caught:
        await authorizer.authenticate(token)
    assert caught.value.code == "token_malformed" and api.reviewed == []


async def test_client_certificate_user_is_authenticated_by_a_signing_request(authorizer, issuer, clock):
    """Over HTTPS. The API server knows who made the request that is called by the hash of the token."""
    real = authorizer._api = KubeApi(issuer.url, issuer.ca_file, issuer.token_file)
    token = "raftsafe-csr.0123"
    path, made = reviews.signing_request_path(token), datetime.datetime.fromtimestamp(clock.wall / 1000, datetime.UTC)
    spec = {"signerName": "raftsafe.io/admin", "username": "system:admin", "groups": ["system:masters"]}
    answer = json.dumps({"metadata": {"creationTimestamp": made.isoformat()}, "spec": spec}).encode()
    try:
        assert await refused(authorizer, token) == "token_rejected", "there is none"
        clock.seconds += 5
        issuer.bend(path, answer)
        assert await authorizer.authenticate(token) == User("system:admin", "", ("system:masters",)), "as k3s has it"
        assert await refused(authorizer, "raftsafe-csr.0124") == "token_rejected"
        issuer.bend(path, b"", 404)
        clock.seconds += 11
        assert await refused(authorizer, token) == "token_rejected", "deleted: that is how one is taken back"
        assert {each for each, _ in issuer.asked} == {path, reviews.signing_request_path("raftsafe-csr.0124")}
    finally:
        await real.close()


async def test_forbidden_signing_request_lookup_does_not_delay_token_users(authorizer, issuer):
    """A node that may not look at signing requests says so, and goes on asking about tokens."""
    real = authorizer._api = KubeApi(issuer.url, issuer.ca_file, issuer.token_file)
    issuer.bend(reviews.signing_request_path("raftsafe-csr.0"), b"", 403)
    user = {"username": "alice", "groups": ["devs"]}
    issuer.bend(reviews.TOKEN_REVIEWS_PATH, json.dumps({"status": {"authenticated": True, "user": user}}).encode(), 201)
    try:
        with pytest.raises(Retry) as caught:
            await authorizer.authenticate("raftsafe-csr.0")
        assert "certificatesigningrequests" in caught.value.message
        assert await authorizer.authenticate("alice") == ALICE
    finally:
        await real.close()


async def test_a_right_without_a_name_covers_no_named_part_of_the_store(authorizer, api):
    unnamed, members, keys = (Right("update", "safeclusters", "", "", name) for name in ("", "members", "keys"))
    api.rights |= {(SA.name, unnamed), (SA.name, members)}
    assert [await authorizer.may(SA, right) for right in (unnamed, members, keys)] == [True, True, False]


async def test_unknown_tokens_are_rate_limited(authorizer, api, clock):
    api.tokens["alice", None] = TokenReview(ALICE, ())
    assert await authorizer.authenticate("alice") == ALICE
    for number in range(UNKNOWN_TOKEN_BURST - 1):
        assert await refused(authorizer, f"guess{number}") == "token_rejected"
    with pytest.raises(Retry) as caught:
        await authorizer.authenticate("one more")
    assert caught.value.code == "too_many_requests"
    assert await authorizer.authenticate("alice") == ALICE  # she is known
    clock.seconds += 1.0
    assert await refused(authorizer, "later") == "token_rejected"
    assert len(api.reviewed) == UNKNOWN_TOKEN_BURST + 1


async def test_one_user_cannot_use_up_the_access_reviews(authorizer, api):
    """Who has no right to anything may ask about a thousand namespaces at once."""
    api.rights.add((ALICE.name, access()))
    answer, asked = asyncio.Event(), api.access

    async def slow(user, right):
        if user == SA:
            await answer.wait()
        return await asked(user, right)

    api.access = slow
    flood = [asyncio.create_task(authorizer.may(SA, Right("get", "safesecrets", "", f"n{i}", "x"))) for i in range(200)]
    await eventually(
        lambda: sum(not task.done() for task in flood) < 8, "most are refused", seconds=30, error=TimeoutError
    )
    waiting = sum(not task.done() for task in flood)
    assert waiting > 0
    assert await authorizer.may(ALICE, GET)
    answer.set()
    said = await asyncio.gather(*flood, return_exceptions=True)
    assert said.count(False) >= waiting and sum(isinstance(one, Retry) for one in said) == 200 - said.count(False)
    assert await authorizer.may(SA, Right("get", "safesecrets", "", "later", "x")) is False


async def test_no_user_is_admitted_without_a_review(authorizer, api):
    api.away = True
    with pytest.raises(Retry) as caught:
        await authorizer.authenticate("token")
    assert caught.value.code == "unavailable" and "token" not in caught.value.message.split(": ")[1]


async def test_the_subcode_of_a_failed_review_reaches_callers_during_the_backoff_too(authorizer, api):
    async def rejected(user, asked):
        api.accessed.append(asked)
        raise ApiUnavailable("any words", subcode="node_token_rejected")

    api.access = rejected
    for user in (ALICE, SA):
        with pytest.raises(Retry) as caught:
            await authorizer.may(user, GET)
        assert caught.value.subcode == "node_token_rejected"
    assert len(api.accessed) == 1


async def test_uninitialized_identity_provider_causes_a_retry(authorizer, issuer, clock):
    """An API server that has just started; over HTTPS, since the answer is a 201 like any other."""
    real = KubeApi(issuer.url, issuer.ca_file, issuer.token_file)
    authorizer._api = real
    status = {"error": "[invalid bearer token, oidc: authenticator not initialized]", "user": {}}
    issuer.bend(reviews.TOKEN_REVIEWS_PATH, json.dumps({"status": status}).encode(), 201)
    try:
        with pytest.raises(Retry) as caught:
            await authorizer.authenticate("alice")
        assert caught.value.code == "unavailable" and "cannot check this token now" in caught.value.message
        user = {"username": "alice", "groups": ["devs"]}
        issuer.bend(
            reviews.TOKEN_REVIEWS_PATH, json.dumps({"status": {"authenticated": True, "user": user}}).encode(), 201
        )
        assert await authorizer.authenticate("alice") == ALICE, "at once: nobody is made to wait for others' trouble"
    finally:
        await real.close()


async def test_service_account_token_from_a_new_issuer_is_accepted(keys, api, issuer, clock, rsa_signer, other_rsa):
    """The API server names its tokens otherwise from now on; this node's own token is still one of before."""
    queue = ApiQueue("tests", clock, rate=1e6, max_concurrent=8, max_waiting=64)
    issuer.token_file.write_text(rsa_signer.sign(issuer.claims()))
    verifier = Verifier(keys, Issuers([], issuer.token_file, clock), AUDIENCE, clock)
    following = Authorizer(api, queue, verifier, clock, audience=AUDIENCE)
    token = rsa_signer.sign(issuer.claims(aud=[AUDIENCE], iss="https://new.example"))
    api.tokens[token, AUDIENCE] = TokenReview(SA, (AUDIENCE,))
    assert await following.authenticate(token) == SA
    unknown = rsa_signer.sign(issuer.claims(aud=[AUDIENCE], iss="https://elsewhere.example"))
    assert await refused(following, unknown) == "token_rejected"
    assert await refused(following, other_rsa.sign(issuer.claims(iss="https://new.example"))) == "token_signature"


async def test_right_is_reviewed_for_the_namespace_and_then_for_the_name(authorizer, api):
    assert not await authorizer.may(ALICE, GET)
    assert api.accessed == [access(), access(name="db")]
    api.rights.add(("alice", access(name="db")))
    assert not await authorizer.may(SA, GET)


async def test_role_limited_to_resource_names_grants_access(authorizer, api):
    api.rights.add(("alice", access(name="db")))
    assert await authorizer.may(ALICE, GET)
    assert not await authorizer.may(ALICE, Right("get", "safesecrets", "", "pay", "other"))
    assert not await authorizer.may(ALICE, Right("get", "safesecrets", "value", "pay", "db"))
    assert not await authorizer.may(ALICE, Right("get", "safesecrets", "", "shop", "db"))


async def test_one_review_covers_every_secret_in_the_namespace(authorizer, api):
    api.rights.add(("alice", access()))
    for number in range(100):
        assert await authorizer.may(ALICE, Right("get", "safesecrets", "", "pay", f"n{number}"))
    assert len(api.accessed) == 1


async def test_removed_right_stops_working_within_seconds(authorizer, api, clock):
    api.rights.add(("alice", access()))
    assert await authorizer.may(ALICE, GET)
    api.rights.clear()
    clock.seconds += 10.1
    assert not await authorizer.may(ALICE, GET)


async def test_cached_rights_survive_only_a_short_outage(authorizer, api, clock):
    api.rights.add(("alice", access()))
    assert await authorizer.may(ALICE, GET)
    api.away = True
    clock.seconds += 200
    assert await authorizer.may(ALICE, GET)
    with pytest.raises(Retry):
        await authorizer.may(SA, GET)
    clock.seconds += 101
    with pytest.raises(Retry):
        await authorizer.may(ALICE, GET)


async def test_same_name_with_other_groups_is_reviewed_separately(authorizer, api):
    api.rights.add(("alice", access()))
    assert await authorizer.may(ALICE, GET)
    assert await authorizer.may(User("alice", "", ()), GET)
    assert len(api.accessed) == 2


@pytest.mark.parametrize("token", ["", "a.b", "a.b.c", "a.e30.c", "a.W10.c", "a.!!!.c", "x." + "A" * 20_000 + ".y"])
def test_unreadable_token_has_no_claims(token):
    assert parse_unverified(token)[1] == {}


async def hold_reviews(authorizer, api, users):
    """Start one access review for each of `users`. Return the event that lets the API server answer, and the tasks."""
    release, review = asyncio.Event(), api.access

    async def held(user, right):
        await release.wait()
        return await review(user, right)

    api.access = held
    tasks = [asyncio.create_task(authorizer.may(user, access(namespace=f"n{i}"))) for i, user in enumerate(users)]
    await asyncio.sleep(0.01)
    return release, tasks


def teammates(count):
    return [User(f"system:serviceaccount:shop:job{number}") for number in range(count)]


@pytest.mark.parametrize("users", [[SA] * 6, teammates(20)], ids=["own reviews", "reviews of the namespace"])
@pytest.mark.parametrize("still_allowed", [False, True])
async def test_expired_right_is_reviewed_behind_open_reviews(authorizer, api, clock, monkeypatch, users, still_allowed):
    use_virtual_time()
    monkeypatch.setattr("raftsafe.node.tokens.answer_cache.REFRESH_WAIT_SECONDS", 0.001)
    api.rights.add((SA.name, access()))
    assert await authorizer.may(SA, access())
    if not still_allowed:
        api.rights.clear()
    clock.seconds += 11
    release, tasks = await hold_reviews(authorizer, api, users)
    decision = asyncio.create_task(authorizer.may(SA, access()))
    await asyncio.sleep(0.02)
    release.set()
    await asyncio.gather(*tasks)
    assert await decision is still_allowed


@pytest.mark.parametrize("users", [teammates(64), [User(f"user{i}") for i in range(64)]], ids=["namespace", "node"])
async def test_full_queue_extends_a_right_only_if_the_api_server_hangs(authorizer, api, clock, users):
    use_virtual_time()
    api.rights.add((SA.name, access()))
    assert await authorizer.may(SA, access())
    clock.seconds += 11
    release, tasks = await hold_reviews(authorizer, api, users)
    with pytest.raises(Retry):
        await authorizer.may(SA, access())
    clock.seconds += 1
    assert await authorizer.may(SA, access())
    release.set()
    await asyncio.gather(*tasks)


async def test_cached_right_is_used_while_open_reviews_hang(authorizer, api, clock, monkeypatch):
    use_virtual_time()
    monkeypatch.setattr("raftsafe.node.tokens.answer_cache.REFRESH_WAIT_SECONDS", 0.001)
    api.rights.add((SA.name, access()))
    assert await authorizer.may(SA, access())
    release, tasks = await hold_reviews(authorizer, api, [SA] * 6)
    clock.seconds += 11
    assert await authorizer.may(SA, access())
    release.set()
    await asyncio.gather(*tasks)


async def test_a_right_in_all_namespaces_saves_their_reviews_until_it_is_withdrawn(authorizer, api, clock):
    everywhere = access(namespace="")
    api.rights = {("alice", everywhere), ("alice", access(namespace="own"))}
    assert await authorizer.may(ALICE, everywhere)
    for number in range(20):
        assert await authorizer.may(ALICE, access(namespace=f"team{number}", name="db"))
    assert api.accessed == [everywhere]
    assert not await authorizer.may(ALICE, access(subresource="value"))
    assert not await authorizer.may(SA, access())

    api.rights.remove(("alice", everywhere))
    clock.seconds += 11
    assert not await authorizer.may(ALICE, access(namespace="team1", name="db"))
    assert await authorizer.may(ALICE, access(namespace="own", name="db"))
