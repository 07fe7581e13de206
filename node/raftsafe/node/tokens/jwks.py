"""Parses and validates a token issuer's JSON Web Key Set. This module does no I/O.

It accepts only the kinds of key that an API server signs with, and only for the purpose that the issuer states. For RSA
that means RS256: neither the API server nor an external signer uses RS384, RS512 or PS256
(kubernetes/pkg/serviceaccount: jwt.go and externaljwt/plugin).
"""

import dataclasses
import json
from typing import Final, Literal, get_args
from urllib.parse import urlsplit

import jwt
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePublicKey
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from jwt.algorithms import ECAlgorithm, RSAAlgorithm

Algorithm = Literal["RS256", "ES256", "ES384", "ES512"]

ALGORITHMS: Final[tuple[Algorithm, ...]] = get_args(Algorithm)
CURVES: Final[dict[str, Algorithm]] = {"P-256": "ES256", "P-384": "ES384", "P-521": "ES512"}
"""The only algorithm for each curve (RFC 7518, section 3.4)."""

MAX_KEYS: Final = 128
"""The limit on keys in one set, because parsing a key blocks the event loop. A cluster has one to three."""
MAX_KEY_ID_CHARS: Final = 1024
"""The longest key ID that an external signer may use. The API server's own IDs have 43 characters."""
RSA_BITS: Final = range(2048, 8192 + 1)
"""RFC 7518 forbids smaller keys. With larger ones, verification is slow enough to be used to overload a node."""


class UnusableResponse(Exception):
    """The issuer's response cannot be used. The message names the invalid part, and never quotes it."""


@dataclasses.dataclass(frozen=True, slots=True)
class PublicKey:
    """A public key, its ID, and the only algorithm that it may be used with."""

    kid: str
    algorithm: Algorithm
    public: RSAPublicKey | EllipticCurvePublicKey


def _parse_object(data: bytes, what: str) -> dict[str, object]:
    try:
        value = json.loads(data)
    except ValueError, RecursionError:
        value = None
    if not isinstance(value, dict):
        raise UnusableResponse(f"{what} is not a JSON object")
    return value


def is_https(url: str) -> bool:
    """Return whether `url` is an https URL with a host, and without user information or a fragment."""
    try:
        parts = urlsplit(url)
        host = parts.hostname
        _port = parts.port
    except ValueError:
        return False
    return parts.scheme == "https" and bool(host) and "@" not in parts.netloc and not parts.fragment


def parse_keys(data: bytes) -> dict[str, PublicKey]:
    """Return the signing keys of a JWK set (RFC 7517) by key ID. Keys for other purposes are skipped.

    Raises UnusableResponse if the set is malformed, is too large or has no usable key. An empty set would lock everyone
    out, and most likely means that the issuer is broken.
    """
    entries = _parse_object(data, "the key set").get("keys")
    if not isinstance(entries, list):
        raise UnusableResponse("the key set has no list of keys")
    if len(entries) > MAX_KEYS:
        raise UnusableResponse(f"the key set has more than {MAX_KEYS} keys")
    keys: dict[str, PublicKey] = {}
    ambiguous: set[str] = set()
    for entry in entries:
        key = _parse_key(entry) if isinstance(entry, dict) else None
        if key is None:
            continue
        # An API server lists a key twice if two of its key files contain it.
        if keys.get(key.kid, key) != key:
            ambiguous.add(key.kid)
        keys[key.kid] = key
    for kid in ambiguous:  # An ID that names different keys selects none.
        del keys[kid]
    if not keys:
        raise UnusableResponse("the key set has no RSA or NIST curve signing key with a unique key ID")
    return keys


def _parse_key(entry: dict[str, object]) -> PublicKey | None:
    """Parse one JWK. Return None unless it is a valid signing key of a supported type."""
    kid = entry.get("kid")
    if not isinstance(kid, str) or not 0 < len(kid) <= MAX_KEY_ID_CHARS:
        return None
    if entry.get("use", "sig") != "sig":
        return None
    operations = entry.get("key_ops", ["verify"])
    if not isinstance(operations, list) or "verify" not in operations:
        return None
    curve = entry.get("crv")
    algorithm: Algorithm
    public: RSAPublicKey | EllipticCurvePublicKey | None
    if entry.get("kty") == "RSA":
        algorithm = "RS256"
        public = _parse_rsa_key(entry)
    elif entry.get("kty") == "EC" and isinstance(curve, str) and curve in CURVES:
        algorithm = CURVES[curve]
        public = _parse_ec_key(entry, curve)
    else:
        return None
    return PublicKey(kid, algorithm, public) if public and entry.get("alg") in (None, algorithm) else None


def _parse_rsa_key(entry: dict[str, object]) -> RSAPublicKey | None:
    """Build an RSA key from `n` and `e` only, so that a private part that was published by mistake is never loaded."""
    try:
        key = RSAAlgorithm.from_jwk({"kty": "RSA", "n": entry["n"], "e": entry["e"]})
    except jwt.PyJWTError, ValueError, TypeError, KeyError, AttributeError:
        return None
    return key if isinstance(key, RSAPublicKey) and key.key_size in RSA_BITS else None


def _parse_ec_key(entry: dict[str, object], curve: str) -> EllipticCurvePublicKey | None:
    """Build an elliptic curve key from its public coordinates. Return None if they are invalid."""
    try:
        key = ECAlgorithm.from_jwk({"kty": "EC", "crv": curve, "x": entry["x"], "y": entry["y"]})
    except jwt.PyJWTError, ValueError, TypeError, KeyError, AttributeError:
        return None
    return key if isinstance(key, EllipticCurvePublicKey) else None
