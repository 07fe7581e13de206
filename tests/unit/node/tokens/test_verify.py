"""Each reason to reject a token has its own code, and the signature check cannot be bypassed."""

import base64
import dataclasses
import hashlib
import hmac
import json
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from hypothesis import HealthCheck, example, given, settings

from raftsafe.model.errors import Fatal, Rejected, Retry
from raftsafe.node.settings import MAX_TOKEN
from raftsafe.node.tokens.keys import KeySet
from raftsafe.node.tokens.verify import CLOCK_LEEWAY_SECONDS, Issuers, PodBinding, Verifier, Workload, own_machine

from ....fakes.kube_names import labels, subdomains

NOW = 1_800_000_000


def b64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


async def refusal(verifier: Verifier, token: str) -> str:
    """The code of the refusal, once it is known to be fit to be shown and to hold nothing of the token."""
    with pytest.raises(Rejected) as caught:
        await verifier.verify(token)
    error = caught.value
    assert error.message and error.hint
    for part in token.split("."):
        assert len(part) < 8 or part not in error.message + error.hint
    assert error.__cause__ is None and error.__context__ is None
    return error.code


@pytest.mark.parametrize("signer", ["rsa_signer", "ec_signer"])
async def test_projected_token_identifies_its_workload(
    verifier: Verifier, issuer: Any, signer: str, request: pytest.FixtureRequest
) -> None:
    token = request.getfixturevalue(signer).sign(issuer.claims())
    subject = "system:serviceaccount:shop:web"
    binding = PodBinding("u2", "u1", (issuer.url, request.getfixturevalue(signer).kid), NOW)
    expected = Workload("shop", "web", "web-0", NOW + 600, subject, issuer.url, "u2", binding=binding)
    assert await verifier.verify(token) == expected


@pytest.mark.parametrize(
    ("change", "is_watchable"),
    [
        ({"node": {"name": "worker", "uid": "u3"}, "warnafter": NOW}, True),
        ({"secret": {"name": "s", "uid": "u3"}}, False),
        ({"somethingnew": {"name": "s", "uid": "u3"}}, False),
        ({"pod": None}, False),
        ({"pod": None, "node": {"name": "worker", "uid": "u3"}}, False),
        ({"pod": {"name": "web-0"}}, False),
        ({"serviceaccount": {"name": "web"}}, False),
    ],
)
async def test_only_a_token_bound_to_just_a_pod_has_a_binding(verifier, issuer, rsa_signer, change, is_watchable):
    claims = issuer.claims()
    claims["kubernetes.io"] = {key: value for key, value in (claims["kubernetes.io"] | change).items() if value}
    assert ((await verifier.verify(rsa_signer.sign(claims))).binding is not None) == is_watchable


@settings(max_examples=40, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(namespace=labels, account=subdomains, pod=subdomains, machine=subdomains)
@example(namespace="n" * 63, account="a" * 253, pod="p" * 253, machine="m" * 253)
async def test_a_token_may_have_any_names_of_kubernetes(verifier, issuer, ec_signer, namespace, account, pod, machine):
    bound = {"serviceaccount": {"name": account}, "pod": {"name": pod}, "node": {"name": machine}}
    claims = issuer.claims(sub=f"system:serviceaccount:{namespace}:{account}")
    found = await verifier.verify(ec_signer.sign(claims | {"kubernetes.io": {"namespace": namespace, **bound}}))
    assert (found.namespace, found.serviceaccount, found.pod, found.machine) == (namespace, account, pod, machine)


async def test_a_token_names_the_kubernetes_node_of_its_pod(verifier, issuer, rsa_signer, tmp_path) -> None:
    claims = issuer.claims()
    claims["kubernetes.io"]["node"] = {"name": "worker-3", "uid": "u3"}
    (tmp_path / "token").write_text((token := rsa_signer.sign(claims)) + "\n")
    assert (await verifier.verify(token)).machine == own_machine(tmp_path / "token") == "worker-3"
    (tmp_path / "token").write_text(rsa_signer.sign(issuer.claims()))
    assert own_machine(tmp_path / "token") is own_machine(tmp_path / "missing") is None


@pytest.mark.parametrize("algorithm", ["RS256", "ES256", "ES384", "ES512"])
async def test_every_algorithm_of_an_api_server_is_accepted(
    verifier: Any, issuer: Any, signers: Any, algorithm: str
) -> None:
    issuer.published = [each.jwk() for each in signers.values()]
    token = signers[algorithm].sign(issuer.claims())
    assert (await verifier.verify(token)).serviceaccount == "web"
    for other in set(signers) - {algorithm}:
        assert await refusal(verifier, signers[algorithm].sign(issuer.claims(), kid=signers[other].kid)) == (
            "token_signature"
        )
        assert await refusal(verifier, signers[algorithm].sign(issuer.claims(), alg=other)) == "token_signature"


@pytest.mark.parametrize("algorithm", ["RS384", "RS512", "PS256", "PS384", "PS512"])
async def test_algorithms_that_no_api_server_uses_are_rejected(
    verifier: Any, issuer: Any, rsa_signer: Any, algorithm: str
) -> None:
    """Right signatures of a right key: a token has one algorithm, that of its key."""
    signed = dataclasses.replace(rsa_signer, algorithm=algorithm).sign(issuer.claims())
    assert await refusal(verifier, signed) == "token_signature"


async def test_optional_claims_may_be_missing(verifier: Verifier, issuer: Any, rsa_signer: Any) -> None:
    bare = issuer.claims(aud="raftsafe", iat=None, nbf=None, **{"kubernetes.io": None})
    identity = await verifier.verify(rsa_signer.sign(bare, typ="JWT"))
    assert identity.pod is None and identity.serviceaccount == "web"
    unbound = issuer.claims(**{"kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": "web"}}})
    assert (await verifier.verify(rsa_signer.sign(unbound))).pod is None


async def test_service_account_name_may_contain_dots(verifier: Verifier, issuer: Any, rsa_signer: Any) -> None:
    claims = issuer.claims(sub="system:serviceaccount:shop:web.v1", **{"kubernetes.io": None})
    assert (await verifier.verify(rsa_signer.sign(claims))).serviceaccount == "web.v1"


async def test_token_with_several_audiences_is_accepted(verifier: Verifier, issuer: Any, rsa_signer: Any) -> None:
    assert await verifier.verify(rsa_signer.sign(issuer.claims(aud=["other", "raftsafe"])))


@pytest.mark.parametrize(
    "audience", ["other", ["other"], [], None, 7, {"raftsafe": 1}, "raftsafe-admin", [["raftsafe"]]]
)
async def test_token_for_another_audience_is_rejected(
    verifier: Verifier, issuer: Any, rsa_signer: Any, audience: object
) -> None:
    assert await refusal(verifier, rsa_signer.sign(issuer.claims(aud=audience))) == "token_audience"


@pytest.mark.parametrize("name", ["https://elsewhere.example", None, 7, ["x"]])
async def test_token_from_another_issuer_is_rejected(
    verifier: Verifier, issuer: Any, rsa_signer: Any, name: object
) -> None:
    assert await refusal(verifier, rsa_signer.sign(issuer.claims(iss=name))) == "token_issuer"


async def test_times_follow_the_nodes_clock(verifier: Verifier, issuer: Any, rsa_signer: Any, clock: Any) -> None:
    token = rsa_signer.sign(issuer.claims())
    end = NOW + 600 + CLOCK_LEEWAY_SECONDS
    clock.wall = int(end * 1000) - 1
    assert await verifier.verify(token)
    clock.wall = int(end * 1000)
    assert await refusal(verifier, token) == "token_expired"
    clock.wall = int((NOW - CLOCK_LEEWAY_SECONDS) * 1000)
    assert await verifier.verify(token)
    clock.wall -= 1
    assert await refusal(verifier, token) == "token_not_yet_valid"


@pytest.mark.parametrize("name", ["nbf", "iat"])
async def test_future_nbf_or_iat_is_rejected(verifier: Verifier, issuer: Any, rsa_signer: Any, name: str) -> None:
    assert await refusal(verifier, rsa_signer.sign(issuer.claims(**{name: NOW + 60}))) == "token_not_yet_valid"


@pytest.mark.parametrize("name", ["exp", "nbf", "iat"])
@pytest.mark.parametrize("value", ["NaN", "Infinity", "1e400", "-1", '"1900000000"', "true", "null", "1" + "0" * 400])
async def test_invalid_time_claim_is_rejected(
    verifier: Verifier, issuer: Any, rsa_signer: Any, name: str, value: str
) -> None:
    payload = json.dumps({**issuer.claims(), name: "@"}).replace('"@"', value).encode()
    assert await refusal(verifier, rsa_signer.sign(payload)) == "token_malformed"


async def test_token_without_expiry_is_rejected(verifier: Verifier, issuer: Any, rsa_signer: Any) -> None:
    assert await refusal(verifier, rsa_signer.sign(issuer.claims(exp=None))) == "token_malformed"


@pytest.mark.parametrize(
    "subject",
    [
        None,
        7,
        "",
        "alice",
        "system:node:n1",
        "system:serviceaccount:shop",
        "system:serviceaccount:shop:",
        "system:serviceaccount::web",
        "system:serviceaccount:shop:web:more",
        "system:serviceaccount:*:web",
        "system:serviceaccount:shop:*",
        "system:serviceaccount:shop:we..b",
        "system:serviceaccount:shop:web\n",
        "system:serviceaccount:Shop:web",
        "system:serviceaccount:sh.op:web",
        f"system:serviceaccount:{'s' * 64}:web",
        f"system:serviceaccount:shop:{'w' * 254}",
    ],
)
async def test_subject_that_is_not_a_service_account_is_rejected(
    verifier: Verifier, issuer: Any, rsa_signer: Any, subject: object
) -> None:
    claims = issuer.claims(sub=subject, **{"kubernetes.io": None})
    assert await refusal(verifier, rsa_signer.sign(claims)) == "token_subject"


@pytest.mark.parametrize(
    "bound",
    [
        [],
        "shop",
        {},
        {"namespace": "shop"},
        {"serviceaccount": {"name": "web"}},
        {"namespace": "bank", "serviceaccount": {"name": "web"}},
        {"namespace": "shop", "serviceaccount": {"name": "root"}},
        {"namespace": "shop", "serviceaccount": "web"},
        {"namespace": "shop", "serviceaccount": {"name": ["web"]}},
        {"namespace": "shop", "serviceaccount": {"name": "web"}, "pod": {}},
        {"namespace": "shop", "serviceaccount": {"name": "web"}, "pod": {"name": 7}},
        {"namespace": "shop", "serviceaccount": {"name": "web"}, "pod": {"name": "../x"}},
        {"namespace": "shop", "serviceaccount": {"name": "web"}, "pod": None},
    ],
)
async def test_contradictory_claims_are_rejected(
    verifier: Verifier, issuer: Any, rsa_signer: Any, bound: object
) -> None:
    claims = {**issuer.claims(), "kubernetes.io": bound}
    assert await refusal(verifier, rsa_signer.sign(claims)) == "token_subject"


async def test_null_kubernetes_claim_is_rejected(verifier: Verifier, issuer: Any, rsa_signer: Any) -> None:
    assert await refusal(verifier, rsa_signer.sign({**issuer.claims(), "kubernetes.io": None})) == "token_subject"


async def test_signature_by_another_key_with_a_known_id_is_rejected(
    verifier: Verifier, issuer: Any, other_rsa: Any
) -> None:
    assert await refusal(verifier, other_rsa.sign(issuer.claims())) == "token_signature"


async def test_unknown_key_id_is_rejected(verifier: Verifier, issuer: Any, rsa_signer: Any) -> None:
    assert await refusal(verifier, rsa_signer.sign(issuer.claims(), kid="rsa-9")) == "token_key_unknown"


async def test_token_with_any_modified_part_is_rejected(verifier: Verifier, issuer: Any, rsa_signer: Any) -> None:
    header, _, signature = rsa_signer.sign(issuer.claims()).split(".")
    forged = b64(json.dumps(issuer.claims(sub="system:serviceaccount:shop:root")).encode())
    assert await refusal(verifier, f"{header}.{forged}.{signature}") == "token_signature"


async def test_invalid_signature_is_reported_before_any_claim(verifier: Verifier, issuer: Any, other_rsa: Any) -> None:
    claims = issuer.claims(exp=1, aud="x", iss="x", sub="x")
    assert await refusal(verifier, other_rsa.sign(claims)) == "token_signature"


@pytest.mark.parametrize("algorithm", ["HS256", "HS384", "HS512"])
@pytest.mark.parametrize("encoding", [Encoding.PEM, Encoding.DER])
async def test_hmac_with_the_public_key_as_secret_is_rejected(
    verifier: Verifier, issuer: Any, rsa_signer: Any, algorithm: str, encoding: Encoding
) -> None:
    secret = rsa_signer.private.public_key().public_bytes(encoding, PublicFormat.SubjectPublicKeyInfo)
    signing = (
        b64(json.dumps({"alg": algorithm, "kid": "rsa-1"}).encode()) + "." + b64(json.dumps(issuer.claims()).encode())
    )
    digest = {"HS256": hashlib.sha256, "HS384": hashlib.sha384, "HS512": hashlib.sha512}[algorithm]
    mac = hmac.new(secret, signing.encode(), digest).digest()
    assert await refusal(verifier, f"{signing}.{b64(mac)}") == "token_signature"


@pytest.mark.parametrize(
    "algorithm", ["none", "None", "NONE", "", "rs256", "RS512", "PS256", "ES384", "EdDSA", "ES256K"]
)
async def test_other_algorithms_are_rejected(verifier: Verifier, issuer: Any, rsa_signer: Any, algorithm: str) -> None:
    token = rsa_signer.sign(issuer.claims(), alg=algorithm)
    assert await refusal(verifier, token) == "token_signature"
    assert await refusal(verifier, token.rpartition(".")[0] + ".") == "token_signature"


async def test_algorithm_must_match_the_key(verifier: Verifier, issuer: Any, rsa_signer: Any, ec_signer: Any) -> None:
    assert await refusal(verifier, rsa_signer.sign(issuer.claims(), kid="ec-1")) == "token_signature"
    assert await refusal(verifier, ec_signer.sign(issuer.claims(), kid="rsa-1")) == "token_signature"
    assert await refusal(verifier, ec_signer.sign(issuer.claims(), alg="RS256")) == "token_signature"


async def test_keys_embedded_in_the_token_are_ignored(verifier: Verifier, issuer: Any, other_rsa: Any) -> None:
    evil = issuer.url + "/evil"
    headers: list[dict[str, Any]] = [{"jwk": other_rsa.jwk()}, {"jku": evil}, {"x5u": evil}, {"x5c": []}]
    for header in headers:
        assert await refusal(verifier, other_rsa.sign(issuer.claims(), **header)) == "token_signature"
    assert not [path for path, _ in issuer.asked if "evil" in path]


@pytest.mark.parametrize(
    "header",
    [
        {"typ": "at+jwt"},
        {"typ": "JWE"},
        {"typ": 7},
        {"typ": None},
        {"cty": "JWT"},
        {"cty": None},
        {"crit": ["exp"]},
        {"crit": []},
        {"b64": True},
        {"b64": False, "crit": ["b64"]},
        {"enc": "A256GCM"},
        {"alg": None},
        {"alg": 7},
        {"alg": ["RS256"]},
        {"kid": None},
        {"kid": 7},
        {"kid": ""},
        {"kid": "k" * 1025},
    ],
)
async def test_unsupported_headers_are_rejected(
    verifier: Verifier, issuer: Any, rsa_signer: Any, header: dict[str, object]
) -> None:
    assert await refusal(verifier, rsa_signer.sign(issuer.claims(), **header)) == "token_malformed"
    assert issuer.asked == []


@pytest.mark.parametrize("missing", ["alg", "kid"])
async def test_missing_headers_are_rejected(verifier: Verifier, issuer: Any, rsa_signer: Any, missing: str) -> None:
    header = {"alg": "RS256", "kid": "rsa-1"}
    del header[missing]
    token = rsa_signer.sign_raw(header, json.dumps(issuer.claims()).encode())
    assert await refusal(verifier, token) == "token_malformed"


@pytest.mark.parametrize(
    "token",
    [
        "",
        ".",
        "..",
        "a.b",
        "a.b.c",
        "a.b.c.d.e",
        "é.é.é",
        "\ud800.a.b",
        "bm90IGpzb24.e30.AAAA",
        b64(b"[]") + ".e30.AAAA",
        b64(b"\xff\xfe") + ".e30.AAAA",
        b64(b"[" * 9000) + ".e30.AAAA",
        b64(b'{"alg":' + b"9" * 5000 + b"}") + ".e30.AAAA",
        "!!!!.e30.AAAA",
    ],
)
async def test_text_that_is_not_a_jwt_is_rejected(verifier: Verifier, issuer: Any, token: str) -> None:
    assert await refusal(verifier, token) == "token_malformed"
    assert issuer.asked == []


@pytest.mark.parametrize("payload", [b"", b"[]", b"7", b"null", b"\xff", b"{", b"[" * 9000])
async def test_payload_that_is_not_an_object_is_rejected(verifier: Verifier, rsa_signer: Any, payload: bytes) -> None:
    assert await refusal(verifier, rsa_signer.sign(payload)) == "token_malformed"


@pytest.mark.parametrize("change", [lambda part: part + "=", lambda part: part[0] + "\n" + part[1:]])
@pytest.mark.parametrize("place", [0, 1, 2])
async def test_non_canonical_base64_is_rejected(
    verifier: Verifier, issuer: Any, rsa_signer: Any, place: int, change: Any
) -> None:
    parts = rsa_signer.sign(issuer.claims()).split(".")
    parts[place] = change(parts[place])
    assert await refusal(verifier, ".".join(parts)) == "token_malformed"


async def test_nested_token_is_rejected(verifier: Verifier, issuer: Any, rsa_signer: Any) -> None:
    inner = rsa_signer.sign(issuer.claims())
    assert await refusal(verifier, rsa_signer.sign(inner.encode(), cty="JWT")) == "token_malformed"
    assert await refusal(verifier, rsa_signer.sign(inner.encode())) == "token_malformed"


async def test_token_over_the_size_limit_is_rejected(verifier: Verifier, issuer: Any, rsa_signer: Any) -> None:
    assert await verifier.verify(rsa_signer.sign(issuer.claims(pad="x" * 8000)))
    large = rsa_signer.sign(issuer.claims(pad="x" * MAX_TOKEN))
    assert await refusal(verifier, large) == "token_malformed"


async def test_verification_without_issuer_keys_raises_retry(verifier: Verifier, issuer: Any, rsa_signer: Any) -> None:
    await issuer.down()
    with pytest.raises(Retry) as caught:
        await verifier.verify(rsa_signer.sign(issuer.claims()))
    assert caught.value.code == "unavailable" and caught.value.hint


async def test_known_keys_keep_verifying_while_the_issuer_is_down(
    verifier: Verifier, issuer: Any, rsa_signer: Any, clock: Any
) -> None:
    token = rsa_signer.sign(issuer.claims(exp=NOW + 86_400))
    assert await verifier.verify(token)
    await issuer.down()
    clock.seconds += 3600
    clock.wall += 3_600_000
    assert await verifier.verify(token)
    assert await refusal(verifier, rsa_signer.sign(issuer.claims(), kid="rsa-9")) == "token_key_unknown"
    assert await verifier.verify(token)


async def test_verifier_requires_an_audience(keys: KeySet, issuer: Any, clock: Any) -> None:
    with pytest.raises(Fatal):
        Verifier(keys, Issuers([issuer.url], issuer.token_file, clock), "", clock)


async def test_a_signature_is_checked_once_while_token_and_key_last(
    verifier: Verifier, issuer: Any, rsa_signer: Any, clock: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    checked = []
    original = Verifier._check_signature

    def check(self: Verifier, algorithm: str, key: Any, signed: bytes, signature: bytes) -> None:
        checked.append(signed)
        original(self, algorithm, key, signed, signature)

    monkeypatch.setattr(Verifier, "_check_signature", check)
    token = rsa_signer.sign(issuer.claims())
    identities = {await verifier.verify(token) for _ in range(3)}
    assert len(identities) == 1 and len(checked) == 1
    with pytest.raises(Rejected):
        await verifier.verify(token[:-4] + ("AAAA" if token[-4:] != "AAAA" else "BBBB"))
    clock.wall = int(identities.pop().expires * 1000) + 60_000
    with pytest.raises(Rejected) as caught:
        await verifier.verify(token)
    assert caught.value.code == "token_expired"


async def test_withdrawn_key_invalidates_cached_tokens(
    verifier: Verifier, issuer: Any, rsa_signer: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = rsa_signer.sign(issuer.claims())
    await verifier.verify(token)

    async def withdrawn(kid: str) -> None:
        return None

    monkeypatch.setattr(verifier._keys, "get", withdrawn)
    with pytest.raises(Rejected) as caught:
        await verifier.verify(token)
    assert caught.value.code == "token_key_unknown"


async def test_token_cache_is_bounded(
    verifier: Verifier, issuer: Any, ec_signer: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftsafe.node.tokens.verify.MAX_CACHED_TOKENS", 3)
    for _ in range(6):
        await verifier.verify(ec_signer.sign(issuer.claims()))
    assert len(verifier._verified) == 3


async def test_token_cache_forgets_old_verifications(
    verifier: Verifier, issuer: Any, ec_signer: Any, clock: Any
) -> None:
    tokens = [ec_signer.sign(issuer.claims()) for _ in range(3)]
    for token in tokens:
        clock.wall += 10_000
        await verifier.verify(token)
    assert [await verifier.cached(token) is not None for token in tokens] == [False, True, True]
