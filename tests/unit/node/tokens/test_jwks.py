"""Which published keys may be used for verification."""

import json
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from hypothesis import given
from hypothesis import strategies as st
from jwt.algorithms import ECAlgorithm, RSAAlgorithm

from raftsafe.node.tokens.jwks import MAX_KEYS, UnusableResponse, is_https, parse_keys


def key_set(*entries: object) -> bytes:
    return json.dumps({"keys": entries}).encode()


def test_rsa_and_ec_keys_are_parsed(rsa_signer: Any, ec_signer: Any) -> None:
    keys = parse_keys(key_set(rsa_signer.jwk(), ec_signer.jwk()))
    assert {kid: key.algorithm for kid, key in keys.items()} == {"rsa-1": "RS256", "ec-1": "ES256"}
    assert keys["rsa-1"].public == rsa_signer.private.public_key()
    assert keys["ec-1"].public == ec_signer.private.public_key()


def test_each_curve_has_its_algorithm(signers: Any) -> None:
    """kubeadm makes P-384 on demand, and an API server signs with whatever it is given."""
    for drop in ("", "alg"):
        entries = [{key: text for key, text in each.jwk().items() if key != drop} for each in signers.values()]
        keys = parse_keys(key_set(*entries))
        assert {key.algorithm for key in keys.values()} == {"RS256", "ES256", "ES384", "ES512"} == set(signers)
        for name, signer in signers.items():
            assert keys[signer.kid].algorithm == name and keys[signer.kid].public == signer.private.public_key()


@pytest.mark.parametrize("drop", ["use", "alg"])
def test_optional_key_fields_may_be_missing(rsa_signer: Any, drop: str) -> None:
    entry = rsa_signer.jwk()
    del entry[drop]
    assert parse_keys(key_set(entry))
    assert parse_keys(key_set({**entry, "key_ops": ["verify"]}))


@pytest.mark.parametrize(
    "change",
    [
        {"kid": None},
        {"kid": ""},
        {"kid": 7},
        {"kid": "k" * 1025},
        {"kty": "oct", "k": "c2VjcmV0"},
        {"kty": None},
        {"kty": "EC"},
        {"alg": "HS256"},
        {"alg": "RS384"},
        {"alg": "RS512"},
        {"alg": "PS256"},
        {"alg": "ES256"},
        {"alg": ["RS256"]},
        {"use": "enc"},
        {"use": None},
        {"key_ops": ["sign"]},
        {"key_ops": "verify"},
        {"n": None},
        {"n": ""},
        {"n": "!!"},
        {"n": 7},
        {"e": None},
        {"e": ""},
        {"e": "AA"},
        {"e": "Ag"},
        {"e": []},
    ],
)
def test_unusable_rsa_entries_are_skipped(rsa_signer: Any, ec_signer: Any, change: dict[str, object]) -> None:
    assert list(parse_keys(key_set(rsa_signer.jwk(**change), ec_signer.jwk()))) == ["ec-1"]


@pytest.mark.parametrize(
    "change",
    [
        {"crv": "P-384"},
        {"crv": "secp256k1"},
        {"crv": None},
        {"x": "AAAA"},
        {"x": None},
        {"y": "A" * 43},
        {"y": 7},
        {"alg": "ES384"},
        {"alg": "RS256"},
        {"kty": "RSA"},
        {"kty": "OKP"},
    ],
)
def test_unusable_ec_entries_are_skipped(rsa_signer: Any, ec_signer: Any, change: dict[str, object]) -> None:
    assert list(parse_keys(key_set(rsa_signer.jwk(), ec_signer.jwk(**change)))) == ["rsa-1"]


def test_weak_rsa_key_is_skipped(ec_signer: Any) -> None:
    weak = rsa.generate_private_key(public_exponent=65537, key_size=1024).public_key()
    entry = {**RSAAlgorithm.to_jwk(weak, as_dict=True), "kid": "weak", "use": "sig"}
    entry.pop("key_ops")
    assert list(parse_keys(key_set(entry, ec_signer.jwk()))) == ["ec-1"]


def test_unsupported_curve_is_skipped(rsa_signer: Any) -> None:
    public = ec.generate_private_key(ec.SECP256K1()).public_key()
    entry = {**ECAlgorithm.to_jwk(public, as_dict=True), "kid": "k1", "use": "sig"}
    assert list(parse_keys(key_set(rsa_signer.jwk(), entry))) == ["rsa-1"]


def test_private_key_parts_are_not_loaded(rsa_signer: Any) -> None:
    entry = {**RSAAlgorithm.to_jwk(rsa_signer.private, as_dict=True), "kid": "rsa-1"}
    entry.pop("key_ops")
    assert parse_keys(key_set(entry))["rsa-1"].public == rsa_signer.private.public_key()


def test_a_key_that_is_listed_twice_is_one_key(rsa_signer: Any, ec_signer: Any) -> None:
    for signer in (rsa_signer, ec_signer):
        (key,) = parse_keys(key_set(signer.jwk(), signer.jwk(), signer.jwk(key_ops=["verify"]))).values()
        assert key.public == signer.private.public_key()


def test_duplicate_key_id_selects_no_key(rsa_signer: Any, ec_signer: Any) -> None:
    twice = rsa_signer.jwk(kid="ec-1")
    assert list(parse_keys(key_set(twice, ec_signer.jwk(), rsa_signer.jwk(), twice))) == ["rsa-1"]


def test_key_set_with_too_many_keys_is_rejected(rsa_signer: Any) -> None:
    entries = [rsa_signer.jwk(kid=f"k{n}") for n in range(MAX_KEYS)]
    assert len(parse_keys(key_set(*entries))) == MAX_KEYS
    with pytest.raises(UnusableResponse):
        parse_keys(key_set(*entries, {}))


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"[]",
        b"null",
        b"{",
        b"\xff",
        b"[" * 200_000,
        b"{}",
        b'{"keys":{}}',
        b'{"keys":[]}',
        b'{"keys":[1,[],null]}',
    ],
)
def test_document_that_is_not_a_key_set_is_rejected(data: bytes) -> None:
    with pytest.raises(UnusableResponse):
        parse_keys(data)


def test_is_https_accepts_only_plain_https_urls() -> None:
    assert is_https("https://[::1]:8443/k")
    assert not is_https("https://h:99999/") and not is_https("https://[::1/") and not is_https("https://h/#f")


json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=4), inner, max_size=3),
    max_leaves=8,
)


@pytest.mark.slow
@given(
    st.fixed_dictionaries(
        {"kid": json_values | st.just("k"), "kty": st.sampled_from(["RSA", "EC"]) | json_values},
        optional=dict.fromkeys(("n", "e", "crv", "x", "y", "use", "alg", "key_ops", "d"), json_values),
    )
)
def test_arbitrary_entries_raise_no_unexpected_error(entry: dict[str, object]) -> None:
    with pytest.raises(UnusableResponse):
        parse_keys(key_set(entry))
