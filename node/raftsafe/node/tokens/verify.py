"""Verifies a service account token (a JWT) offline, and returns the workload that it identifies.

The token never chooses the algorithm, supplies a key or names an address to fetch. No error describes its claims before
its signature is verified, and no message quotes it. Each kind of failure has its own error code.

A token must be a signed JWT of at most 16 KiB, with a key ID and `exp`, and without `crit`, `cty`, `b64` or `enc`.
`jwk`, `jku`, `x5u` and `x5c` are ignored. Its `kubernetes.io` claim, if any, must agree with `sub`.
"""

import base64
import dataclasses
import hashlib
import json
import logging
import re
import sys
from collections import OrderedDict
from collections.abc import Collection
from pathlib import Path
from typing import Any, Final, NoReturn

import jwt

from raftsafe.model.errors import Fatal, Rejected
from raftsafe.node.base.clock import Clock
from raftsafe.node.settings import MAX_TOKEN, own_issuer
from raftsafe.node.tokens.jwks import ALGORITHMS, MAX_KEY_ID_CHARS, PublicKey
from raftsafe.node.tokens.keys import KeySet

CLOCK_LEEWAY_SECONDS: Final = 10.0
"""How far the issuer's clock may differ from this node's."""
MAX_EPOCH_SECONDS: Final = 253_402_300_799
"""The last second of the year 9999. Later times and NaN are rejected, because comparing them would be unreliable."""
MAX_CACHED_TOKENS: Final = 4096
"""How many verified tokens are cached, by digest. Clients send the same token repeatedly, and checking an RSA signature
costs more than the rest of a request.
"""
CACHED_SECONDS: Final = 15.0
"""An older verification makes way for a new one. A sidecar usually presents its token only once."""

LABEL: Final = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_NAME_PART: Final = r"[a-z0-9](?:[a-z0-9-]*[a-z0-9])?"
DOMAIN: Final = re.compile(rf"(?=.{{1,253}}\Z){_NAME_PART}(?:\.{_NAME_PART})*")
"""The name of a pod or service account. Unlike DNS, Kubernetes does not limit the length of its parts."""
SUBJECT: Final = re.compile(rf"system:serviceaccount:({LABEL}):([a-z0-9.-]{{1,253}})")
POD_TOKEN_CLAIMS: Final = frozenset({"namespace", "serviceaccount", "pod", "node", "warnafter"})
"""The members of the kubernetes.io claim in a token that is bound only to a pod. The API server does not check the node
of such a token."""


@dataclasses.dataclass(frozen=True, slots=True)
class PodBinding:
    """Everything besides its expiry that decides whether the API server still accepts a pod's token."""

    pod_uid: str
    serviceaccount_uid: str
    signer: tuple[str, str]
    """The issuer, and the ID of the signing key."""
    issued: float
    """When the token was issued, in seconds since the epoch. The pod and the service account existed then."""


@dataclasses.dataclass(frozen=True, slots=True)
class Workload:
    """The service account, and possibly the pod, that a token identifies."""

    namespace: str
    serviceaccount: str
    pod: str | None
    """None if the token is not bound to a pod."""
    expires: float
    """When the token expires, in seconds since the epoch."""
    subject: str
    """The `sub` claim: system:serviceaccount:<namespace>:<serviceaccount>."""
    issuer: str = ""
    """The `iss` claim. `Issuers` decides whether it is trusted."""
    pod_uid: str | None = None
    machine: str | None = None
    """The pod's Kubernetes node, which tokens include from Kubernetes 1.30 on."""
    binding: PodBinding | None = None
    """None unless the token is bound to a pod and to nothing else."""


class Verifier:
    """Verifies tokens for one audience. Raises Fatal if the audience is empty."""

    def __init__(self, keys: KeySet, issuers: Issuers, audience: str, clock: Clock) -> None:
        if not audience:
            raise Fatal("a verifier needs an audience")
        self._keys = keys
        self._issuers = issuers
        self._audience = audience
        self._clock = clock
        jws = jwt.PyJWS(algorithms=ALGORITHMS)
        self._algorithms: dict[str, Any] = {name: jws.get_algorithm_by_name(name) for name in ALGORITHMS}
        self._verified: OrderedDict[bytes, tuple[str, PublicKey, Workload, float]] = OrderedDict()
        """By token digest: the key ID, the key, the workload, and the time of verification in seconds since the
        epoch.
        """

    async def verify(self, token: str) -> Workload:
        """Return the workload that a token identifies.

        The checks run in this order: format, key, signature, issuer, audience, times, subject. The first failure is
        reported, so that a token for the wrong audience is not reported as merely expired. Raises Rejected with a
        token_* code, or Retry while the issuer's keys are unknown.
        """
        cached = await self.cached(token)
        if cached is not None:
            return cached
        workload, kid, key = await self._verify(token)
        now = self._clock.wall_ms() / 1000
        self._evict(now)
        self._verified[token_digest(token)] = (kid, key, workload, now)
        return workload

    def _evict(self, now: float) -> None:
        """Forget old verifications, and make room for one more."""
        while self._verified:
            *_, verified_at = next(iter(self._verified.values()))
            if len(self._verified) < MAX_CACHED_TOKENS and 0 <= now - verified_at <= CACHED_SECONDS:
                return
            self._verified.popitem(last=False)

    async def is_from_this_cluster(self, token: str) -> bool:
        """Return whether a token claims to be a service account token of this cluster, without verifying it.

        That is the case if it names a trusted issuer. It is also the case if it names a service account and a key that
        the API server publishes, because its issuer may be new. Raises Retry while the issuer's keys are unknown.
        """
        header, claims = parse_unverified(token)
        issuer = claims.get("iss")
        subject = claims.get("sub")
        kid = header.get("kid")
        if isinstance(issuer, str) and self._issuers.is_trusted(issuer):
            return True
        names_account_and_key = isinstance(subject, str) and SUBJECT.fullmatch(subject) and isinstance(kid, str)
        return bool(names_account_and_key) and await self._keys.get(str(kid)) is not None

    async def cached(self, token: str) -> Workload | None:
        """Return the result of an earlier verification of this token if it still holds. None does not mean it is
        invalid.
        """
        entry = self._verified.get(token_digest(token))
        if entry is None:
            return None
        # It holds until the token expires, its key is withdrawn or the clock is set back. `verify` then reports the
        # cause.
        kid, key, workload, verified_at = entry
        if not verified_at <= self._clock.wall_ms() / 1000 < workload.expires:
            return None
        current_key = await self._keys.get(kid)
        # Check identity first: the object is the same until the next fetch, and comparing keys is slow.
        return workload if current_key is key or current_key == key else None

    async def _verify(self, token: str) -> tuple[Workload, str, PublicKey]:
        """Run every check without the cache. Return the workload, and the ID and key that signed the token."""
        if len(token) > MAX_TOKEN or not token.isascii() or token.count(".") != 2:
            _reject_malformed(f"the token is not a signed JWT of at most {MAX_TOKEN} bytes")
        header, payload, signature = map(_decode_part, token.split("."))
        algorithm, kid = self._parse_header(header)
        key = await self._keys.get(kid)
        if key is None:
            raise Rejected(
                "the token is signed with a key that its issuer does not publish",
                code="token_key_unknown",
                hint="get a new token; if the issuer has just rotated its keys, try again in ten seconds",
            )
        self._check_signature(algorithm, key, token.rpartition(".")[0].encode(), signature)
        claims = self._parse_claims(payload)
        issuer = self._issuers.check(claims.get("iss"))
        self._check_audience(claims)
        expires = self._check_times(claims)
        return _parse_workload(claims, expires, issuer, kid), kid, key

    def _parse_header(self, data: bytes) -> tuple[str, str]:
        """Validate the token's header, and return the algorithm and key ID that it claims. Other fields are rejected or
        ignored.
        """
        header = _parse_object(data)
        if header is None:
            _reject_malformed("the header of the token cannot be read")
        typ = header.get("typ", "JWT")
        if not isinstance(typ, str) or typ.upper() != "JWT":
            _reject_malformed("the token's type is not JWT")
        if not header.keys().isdisjoint({"crit", "b64", "cty", "enc"}):
            _reject_malformed("the token is nested, encrypted or requires extensions")
        algorithm = header.get("alg")
        kid = header.get("kid")
        if not isinstance(algorithm, str):
            _reject_malformed("the token specifies no algorithm")
        if algorithm not in ALGORITHMS:
            _reject_signature(f"the token is not signed with one of {', '.join(ALGORITHMS)}")
        if not isinstance(kid, str) or not 0 < len(kid) <= MAX_KEY_ID_CHARS:
            _reject_malformed("the token does not identify its signing key")
        return algorithm, kid

    def _check_signature(self, algorithm: str, key: PublicKey, signed: bytes, signature: bytes) -> None:
        """Verify the signature with the key's own algorithm. The token's `algorithm` only has to agree with it."""
        if algorithm != key.algorithm:
            _reject_signature("the token's algorithm does not match its key")
        if not self._algorithms[key.algorithm].verify(signed, key.public, signature):
            _reject_signature("the token's signature is invalid")

    def _parse_claims(self, payload: bytes) -> dict[str, object]:
        claims = _parse_object(payload)
        if claims is None:
            _reject_malformed("the token's payload is not a JSON object")
        return claims

    def _check_audience(self, claims: dict[str, object]) -> None:
        """Raise Rejected unless the `aud` claim, a string or a list, includes this verifier's audience."""
        audience = claims.get("aud")
        if audience != self._audience and not (isinstance(audience, list) and self._audience in audience):
            raise Rejected(
                f"the token is not for the audience {self._audience}",
                code="token_audience",
                hint=f"project a service account token with audience: {self._audience}",
            )

    def _check_times(self, claims: dict[str, object]) -> float:
        """Check that the token is valid now, and return its expiry in seconds since the epoch.

        PyJWT is not used for this, because it reads the system clock instead of the node's.
        """
        expires, not_before, issued = (_time_claim(claims, name) for name in ("exp", "nbf", "iat"))
        if expires is None:
            _reject_malformed("the token has no expiry time")
        now = self._clock.wall_ms() / 1000
        if now >= expires + CLOCK_LEEWAY_SECONDS:
            raise Rejected(
                f"the token expired {now - expires:.0f} s ago",
                code="token_expired",
                hint="get a new token; if it is new, compare the nodes' clocks with the issuer's",
            )
        seconds_until_valid = max(not_before or 0.0, issued or 0.0) - now
        if seconds_until_valid > CLOCK_LEEWAY_SECONDS:
            raise Rejected(
                f"the token is not valid for another {seconds_until_valid:.0f} s",
                code="token_not_yet_valid",
                hint="wait, or compare the nodes' clocks with the issuer's",
            )
        return expires


def _decode_part(part: str) -> bytes:
    """Decode one part of a token, accepting only canonical base64url (RFC 7515, section 2).

    PyJWT checks each character in Python, which takes three times as long as verifying the signature. That matters when
    thousands of sidecars connect at once.
    """
    try:
        data = base64.urlsafe_b64decode(part + "=" * (-len(part) % 4))
    except ValueError:
        data = None
    if data is None or base64.urlsafe_b64encode(data).rstrip(b"=") != part.encode():
        _reject_malformed("a part of the token is not base64url")
    return data


def _parse_object(data: bytes) -> dict[str, object] | None:
    """Parse a JSON object, or return None. The decoder's exception is dropped because it contains the input."""
    try:
        value = json.loads(data)
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, dict) else None


def token_digest(token: str) -> bytes:
    """Return the key under which a token is remembered."""
    return hashlib.blake2b(token.encode(errors="surrogatepass"), digest_size=32).digest()


def _time_claim(claims: dict[str, object], name: str) -> float | None:
    """Return a time claim in seconds since the epoch (RFC 7519, NumericDate), or None if it is absent."""
    if name not in claims:
        return None
    value = claims[name]
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value <= MAX_EPOCH_SECONDS:
        _reject_malformed(f"the token's {name} claim is not a time")
    return float(value)


def _parse_workload(claims: dict[str, object], expires: float, issuer: str, kid: str) -> Workload:
    """Return the workload that the claims identify. Raises Rejected if they are invalid or contradict each other."""
    subject = claims.get("sub")
    match = SUBJECT.fullmatch(subject) if isinstance(subject, str) else None
    if not isinstance(subject, str) or match is None or not DOMAIN.fullmatch(match[2]):
        _reject_subject("the token is not a service account token")
    # All pods of a workload share one copy of each name.
    namespace = sys.intern(match[1])
    serviceaccount = sys.intern(match[2])
    kubernetes_claim = claims.get("kubernetes.io", {})
    if not isinstance(kubernetes_claim, dict):
        _reject_subject("the token's kubernetes.io claim is not an object")
    if "kubernetes.io" in claims and (
        kubernetes_claim.get("namespace"),
        _bound_object_field(kubernetes_claim, "serviceaccount"),
    ) != (
        namespace,
        serviceaccount,
    ):
        _reject_subject("the token's sub and kubernetes.io claims name different service accounts")
    pod = _bound_object_field(kubernetes_claim, "pod")
    if pod is not None and not DOMAIN.fullmatch(pod):
        _reject_subject("the token's kubernetes.io claim has an invalid pod reference")
    uid = _bound_object_field(kubernetes_claim, "pod", "uid") or None
    machine = _bound_object_field(kubernetes_claim, "node") or None
    account_uid = _bound_object_field(kubernetes_claim, "serviceaccount", "uid")
    binding = None
    if uid and account_uid and kubernetes_claim.keys() <= POD_TOKEN_CLAIMS:
        binding = PodBinding(uid, account_uid, (issuer, kid), _time_claim(claims, "iat") or 0.0)
    return Workload(namespace, serviceaccount, pod, expires, subject, issuer, uid, machine, binding)


def own_machine(token_file: Path) -> str | None:
    """Return the name of the Kubernetes node that this pod runs on, if its own token includes that."""
    try:
        kubernetes_claim = parse_unverified(token_file.read_text("ascii").strip())[1].get("kubernetes.io")
    except OSError, ValueError:
        return None
    return (_bound_object_field(kubernetes_claim, "node") or None) if isinstance(kubernetes_claim, dict) else None


def _bound_object_field(bound: dict[str, object], kind: str, member: str = "name") -> str | None:
    """Return the name (or another `member`) of the pod, node or service account that a token is bound to.

    Return None if the token is not bound to an object of this `kind`, and "" if the reference is malformed.
    """
    if kind not in bound:
        return None
    reference = bound[kind]
    name = reference.get(member) if isinstance(reference, dict) else None
    return name if isinstance(name, str) else ""


def _reject_malformed(message: str) -> NoReturn:
    raise Rejected(
        message, code="token_malformed", hint="send a projected service account token exactly as it is in its file"
    )


def _reject_signature(message: str) -> NoReturn:
    raise Rejected(message, code="token_signature", hint="get a new token from the cluster that this store runs in")


def _reject_subject(message: str) -> NoReturn:
    raise Rejected(
        message, code="token_subject", hint="use a projected service account token, not a user or node token"
    )


def parse_unverified(token: str) -> tuple[dict[str, object], dict[str, object]]:
    """Return a token's header and claims without verifying it, or empty ones if it is malformed.

    Never base a permission on the result. It only serves to choose how to verify the token.
    """
    parts = token.split(".")
    if len(token) > MAX_TOKEN or len(parts) != 3:
        return {}, {}
    objects = []
    for part in parts[:2]:
        try:
            objects.append(_parse_object(base64.urlsafe_b64decode(part + "=" * (-len(part) % 4))) or {})
        except ValueError:
            return {}, {}
    return objects[0], objects[1]


# Trusted issuers. An API server can accept several at once, which is how --service-account-issuer is changed without
# disruption. New pods get tokens from the new issuer immediately, this node's own token follows within an hour, and old
# tokens stay valid for as long. So an unknown issuer is not rejected outright: the signature is from a key that the API
# server publishes, and a review decides whether the API server accepts the token.
ISSUER_TRUST_SECONDS: Final = 86400.0
"""How long an issuer stays trusted after it was confirmed. This outlasts pods' tokens, and any outage of the API
server.
"""
MAX_ISSUERS: Final = 8
"""How many issuers are remembered. An API server has one, or two while it changes its issuer."""

log = logging.getLogger("node.tokens")


class Issuers:
    """Tracks which token issuers are trusted without a review.

    If `configured` (SAFE_ISSUER) is not empty, exactly those are. Otherwise they are the issuer of this node's own
    token, and those that the API server has confirmed. Raises Fatal if the node's token is needed and names no issuer.
    """

    def __init__(self, configured: Collection[str], own_token: Path, clock: Clock) -> None:
        self._configured = frozenset(configured)
        self._own_token = own_token
        self._clock = clock
        self._trusted_until = {} if configured else {own_issuer(own_token): clock.now() + ISSUER_TRUST_SECONDS}
        """When the trust in each issuer that is not configured ends, in monotonic seconds."""

    def check(self, name: object) -> str:
        """Return a token's `iss` claim. Raises Rejected if it is not a string, or if SAFE_ISSUER excludes it."""
        if not isinstance(name, str) or (self._configured and name not in self._configured):
            raise issuer_rejection(self._configured)
        return name

    def is_trusted(self, name: str) -> bool:
        """Return whether this issuer's tokens are accepted without a confirmation from the API server.

        For an issuer that is not trusted yet, this node's own token is read again, because the kubelet may have renewed
        it with that issuer.
        """
        if name in self._configured or self._trusted_until.get(name, 0.0) > self._clock.now():
            return True
        if self._configured or name != self._own_issuer():
            return False
        self._trust(name)
        return True

    def mark_confirmed(self, name: str) -> None:
        """Trust an issuer, because the API server has accepted one of its tokens."""
        if not self.is_trusted(name):
            self._trust(name)

    def _trust(self, name: str) -> None:
        """Start or extend the trust in an issuer, and forget the oldest one if there are too many."""
        if self._trusted_until.pop(name, None) is None:
            log.info("the cluster uses the token issuer %s", name)
        self._trusted_until[name] = self._clock.now() + ISSUER_TRUST_SECONDS
        while len(self._trusted_until) > MAX_ISSUERS:
            del self._trusted_until[next(iter(self._trusted_until))]

    def _own_issuer(self) -> str:
        """Return the issuer of this node's current token, which the kubelet renews, or "" if it cannot be read."""
        try:
            return own_issuer(self._own_token)
        except Fatal:
            return ""


def issuer_rejection(configured: Collection[str] = ()) -> Rejected:
    """Return the error for a token whose issuer is not among the `configured` ones, or not accepted by the cluster."""
    return Rejected(
        f"the token's issuer is not {', '.join(sorted(configured))}"
        if configured
        else "the cluster does not accept the issuer of this token",
        code="token_issuer",
        hint="get a new token from this cluster; if the nodes set SAFE_ISSUER, it must list all issuers",
    )
