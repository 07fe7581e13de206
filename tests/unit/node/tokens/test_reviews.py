"""The review requests to the API server, and how its responses are interpreted."""

import json

import pytest

from raftsafe.node.kube import reviews
from raftsafe.node.kube.reviews import Malformed, Right, TokenReview, Undecided, User

ALICE = {"username": "alice", "uid": "u", "groups": ["b", "a"], "extra": {"scopes": ["x", "y"], "more": []}}


def told(**status):
    return json.dumps({"kind": "TokenReview", "spec": {"token": "t"}, "status": status}).encode()


def test_review_requests_omit_empty_fields():
    assert reviews.build_token_review("t", "raftsafe")["spec"] == {"token": "t", "audiences": ["raftsafe"]}
    assert reviews.build_token_review("t", None)["spec"] == {"token": "t"}
    user = User("alice", "u", ("devs",), (("scopes", ("a", "b")),))
    asked = json.loads(json.dumps(reviews.build_access_review(user, Right("get", "safesecrets", "value", "pay", "db"))))
    assert asked["spec"] == {
        "user": "alice",
        "uid": "u",
        "groups": ["devs"],
        "extra": {"scopes": ["a", "b"]},
        "resourceAttributes": {
            "group": "raftsafe.io",
            "resource": "safesecrets",
            "subresource": "value",
            "verb": "get",
            "namespace": "pay",
            "name": "db",
        },
    }
    attributes = {"group": "raftsafe.io", "resource": "safeclusters", "verb": "get"}
    assert reviews.build_access_review(User("bob"), Right("get", "safeclusters", "", "", ""))["spec"] == {
        "user": "bob",
        "resourceAttributes": attributes,
    }


def test_token_review_is_parsed_into_a_user():
    found = reviews.parse_token_review(told(authenticated=True, user=ALICE, audiences=["raftsafe"]))
    assert found == TokenReview(User("alice", "u", ("b", "a"), (("more", ()), ("scopes", ("x", "y")))), ("raftsafe",))
    sparse = {"username": "alice", "uid": None, "groups": None, "extra": None}
    assert reviews.parse_token_review(told(authenticated=True, user=sparse)) == TokenReview(User("alice"), ())


MADE = "2026-12-21T10:00:00Z"
AT_TEN = 1_797_847_200.0


def requested(made=MADE, signer="raftsafe.io/admin", **user):
    spec = {"signerName": signer, "usages": ["client auth"], "request": "aaaa", **user}
    return json.dumps({"metadata": {"name": "x", "creationTimestamp": made}, "spec": spec}).encode()


def test_signing_request_is_parsed_into_its_creator():
    alice = User("alice", "u", ("b", "a"), (("more", ()), ("scopes", ("x", "y"))))
    assert reviews.parse_requester(requested(**ALICE), AT_TEN) == alice
    assert reviews.parse_requester(requested(**ALICE), AT_TEN - 60) == alice, "clocks differ"
    assert reviews.parse_requester(requested(**ALICE), AT_TEN + 2 * 3600) is None, "a token is for an hour or two"
    assert reviews.parse_requester(requested(signer="kubernetes.io/kubelet-serving", **ALICE), AT_TEN) is None
    assert reviews.parse_requester(requested(), AT_TEN) is None
    for answer in (b"{}", b"[", requested(made=""), requested(made=5), requested(username=5)):
        with pytest.raises(Malformed):
            reviews.parse_requester(answer, AT_TEN)


@pytest.mark.parametrize(
    "status",
    [{}, {"authenticated": False, "user": ALICE}, {"authenticated": True}, {"authenticated": True, "user": {}}],
)
def test_review_without_an_authenticated_user_name_is_a_refusal(status):
    assert reviews.parse_token_review(told(**status)) is None


@pytest.mark.parametrize(
    "error",
    [
        "[invalid bearer token, oidc: authenticator not initialized]",
        'Post "https://login.example/review": dial tcp 10.0.0.7:443: connect: connection refused',
        'Post "https://login.example/review": context deadline exceeded (Client.Timeout exceeded while awaiting headers)',
        "oidc: verify token: failed to verify signature: fetching keys oidc: get keys failed Get: EOF",
        "etcdserver: request timed out",
        "Internal error occurred: failed",
    ],
)
def test_a_token_that_could_not_be_checked_is_not_refused(error):
    with pytest.raises(Undecided):
        reviews.parse_token_review(told(authenticated=False, error=error))
    assert reviews.parse_token_review(told(authenticated=True, user=ALICE, error=error)).user.name == "alice"


@pytest.mark.parametrize(
    "error",
    [
        "",
        "invalid bearer token",
        "[invalid bearer token, service account token has been invalidated]",
        'serviceaccounts "web" not found',
        "service account token has expired",
        "[invalid bearer token, oidc: verify token: oidc: token is expired (Token Expiry: 2026-12-01 00:00:00 +0000 UTC)]",
        'oidc: expected audience in ["kubernetes"] got ["other"]',
    ],
)
def test_refusal_with_an_error_text_is_still_a_refusal(error):
    assert reviews.parse_token_review(told(authenticated=False, error=error)) is None


@pytest.mark.parametrize(
    "status",
    [
        {"authenticated": "true", "user": ALICE},
        {"authenticated": 1, "user": ALICE},
        {"authenticated": True, "user": "alice"},
        {"authenticated": True, "user": {"username": 7}},
        {"authenticated": True, "user": {"username": "\ud800"}},
        {"authenticated": True, "user": {**ALICE, "groups": "admins"}},
        {"authenticated": True, "user": {**ALICE, "groups": [None, 7]}},
        {"authenticated": True, "user": {**ALICE, "extra": ["scopes"]}},
        {"authenticated": True, "user": {**ALICE, "extra": {"scopes": "x"}}},
        {"authenticated": True, "user": ALICE, "audiences": "raftsafe"},
    ],
)
def test_token_review_of_the_wrong_shape_is_malformed(status):
    with pytest.raises(Malformed):
        reviews.parse_token_review(told(**status))


def test_access_is_granted_only_if_explicitly_allowed():
    assert reviews.parse_access_review(told(allowed=True))
    assert reviews.parse_access_review(told(allowed=True, denied=False))
    assert not reviews.parse_access_review(told(allowed=True, denied=True))
    assert not reviews.parse_access_review(told(allowed=False))


@pytest.mark.parametrize(
    "status", [{}, {"allowed": None}, {"allowed": "yes"}, {"allowed": 1}, {"allowed": True, "denied": 0}]
)
def test_access_review_without_a_decision_is_malformed(status):
    with pytest.raises(Malformed):
        reviews.parse_access_review(told(**status))
