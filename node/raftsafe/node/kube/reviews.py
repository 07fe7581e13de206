"""Builds review requests for the Kubernetes API server, and parses its responses. This module does no I/O.

It covers TokenReview (authentication.k8s.io/v1), SubjectAccessReview (authorization.k8s.io/v1) and, for users with a
client certificate, CertificateSigningRequest (certificates.k8s.io/v1). A malformed response raises an error, so it
never counts as an approval or a refusal.
"""

import dataclasses
import datetime
import hashlib
import re
from typing import Annotated, Any, Final, NamedTuple

import msgspec
from msgspec import Struct

from raftsafe.model.api.routes import CLUSTERS
from raftsafe.model.kube import kube_paths, restart_rights

TOKEN_REVIEWS_PATH: Final = kube_paths.TOKEN_REVIEWS.everywhere()
ACCESS_REVIEWS_PATH: Final = kube_paths.access_reviews("SubjectAccessReview").everywhere()

REQUEST_PREFIX: Final = "raftsafe-csr."
"""The prefix of a token that a signing request vouches for. A client certificate never reaches a node, because TLS ends
at the API server. So its owner creates a CertificateSigningRequest named after the hash of a token
(kube/signing_request.py). The API server records its creator, which nobody can change, and the token
authenticates its bearer as that creator. Nobody signs the request."""
REQUEST_SIGNER: Final = "raftsafe.io/admin"
REQUEST_SECONDS: Final = 7200
"""How long such a token is valid. Clients create one every hour, and their clocks may be off."""


GROUP: Final = "raftsafe.io"
"""The API group of the store's two RBAC resources. They exist only in the rules of roles, not as objects."""


class User(NamedTuple):
    """An authenticated user or service account (UserInfo). It is cheap to hash, because it is part of cache keys."""

    name: str
    uid: str = ""
    groups: tuple[str, ...] = ()
    extra: tuple[tuple[str, tuple[str, ...]], ...] = ()
    """The entries of UserInfo.extra, sorted by key."""

    @property
    def team(self) -> str:
        """The key under which this user's requests are rate limited.

        All service accounts of a namespace share one, because a namespace can create any number of them.
        """
        account = self.name.removeprefix("system:serviceaccount:")
        return f"user {self.name}" if account == self.name else account.partition(":")[0]


class Right(Struct, frozen=True, gc=False):
    """Permission for one verb on one resource (ResourceAttributes in authorization.k8s.io/v1)."""

    verb: str
    resource: str
    subresource: str
    namespace: str
    """Empty for all namespaces."""
    name: str
    """The secret's name, or empty for all secrets."""

    @property
    def what(self) -> str:
        """The resource and subresource, as `kubectl auth can-i` and RBAC rules spell them."""
        return f"{self.resource}/{self.subresource}" if self.subresource else self.resource

    def __str__(self) -> str:
        where = f"namespace {self.namespace}" if self.namespace else "all namespaces"
        return f"{self.verb} {self.what}.{GROUP}" + ("" if self.resource == CLUSTERS else f" in {where}")


class Malformed(Exception):
    """The response is not valid. The message names the field, and never quotes its value."""


class Undecided(Exception):
    """The API server could not check the token: it is neither accepted nor refused. The message says why."""


_TRANSIENT_ERROR: Final = re.compile(
    r"not initialized|dial tcp|connection re(fused|set)|no such host|no route to host|time(d )?out|deadline exceeded"
    r"|\bEOF\b|fetching keys|get keys failed|etcdserver|internal error|unable to handle the request|too many requests",
    re.I,
)
"""Matches `status.error` when the API server could not reach an identity provider, a webhook or etcd.

That happens mostly while it starts. A refusal also has an error, so only the text tells the two apart (see the API
server's oidc and webhook plugins, and Go's net errors). The text is never shown, because it may quote the token.
"""


@dataclasses.dataclass(frozen=True, slots=True)
class TokenReview:
    """The API server's response for a token that it accepts."""

    user: User
    audiences: tuple[str, ...]
    """Those of the requested audiences that the token is valid for."""


def build_token_review(token: str, audience: str | None) -> dict[str, Any]:
    spec: dict[str, Any] = {"token": token}
    if audience is not None:
        spec["audiences"] = [audience]
    return {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec}


def build_access_review(user: User, right: Right) -> dict[str, Any]:
    attributes = {
        "group": GROUP,
        "resource": right.resource,
        "subresource": right.subresource,
        "verb": right.verb,
        "namespace": right.namespace,
        "name": right.name,
    }
    spec = {
        "user": user.name,
        "uid": user.uid,
        "groups": user.groups,
        "extra": dict(user.extra),
        "resourceAttributes": {key: text for key, text in attributes.items() if text},
    }
    return {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SubjectAccessReview",
        "spec": {key: value for key, value in spec.items() if value},
    }


def build_restart_review(account_namespace: str, account: str, namespace: str) -> dict[str, Any]:
    """Build the SubjectAccessReview for a service account that is to restart the workloads of `namespace`."""
    return _build_account_review(account_namespace, account, restart_rights.to_restart(namespace))


def _build_account_review(account_namespace: str, account: str, attributes: dict[str, str]) -> dict[str, Any]:
    spec = {
        "user": f"system:serviceaccount:{account_namespace}:{account}",
        "groups": ["system:serviceaccounts", f"system:serviceaccounts:{account_namespace}", "system:authenticated"],
        "resourceAttributes": attributes,
    }
    return {"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec}


# The parts of the responses that are read. As everywhere in Kubernetes objects, null means empty.


class _UserInfo(msgspec.Struct):
    username: str | None = None
    uid: str | None = None
    groups: tuple[str, ...] | None = None
    extra: dict[str, tuple[str, ...] | None] | None = None

    def user(self) -> User:
        extra = sorted((key, values or ()) for key, values in (self.extra or {}).items())
        return User(self.username or "", self.uid or "", self.groups or (), tuple(extra))


class _TokenStatus(msgspec.Struct):
    authenticated: bool | None = None
    error: str | None = None
    user: _UserInfo | None = None
    audiences: tuple[str, ...] | None = None


class _AccessStatus(msgspec.Struct):
    allowed: bool
    denied: bool | None = None


class _Review[T](msgspec.Struct):
    status: T


class _Metadata(msgspec.Struct, rename="camel"):
    creation_timestamp: Annotated[datetime.datetime, msgspec.Meta(tz=True)]


class _RequestSpec(_UserInfo, rename="camel"):
    signer_name: str | None = None


class _SigningRequest(msgspec.Struct):
    metadata: _Metadata
    spec: _RequestSpec


def decode[T](body: bytes, shape: type[T]) -> T:
    """Parse a JSON response into `shape`. Raises Malformed."""
    try:
        return msgspec.json.decode(body, type=shape)
    except msgspec.ValidationError as error:
        raise Malformed(str(error)) from None  # For these types, the error names only a path and types.
    except ValueError, RecursionError:
        raise Malformed("it is not valid JSON") from None


def parse_token_review(body: bytes) -> TokenReview | None:
    """Parse a TokenReview. Return None if the token was refused. Raises Malformed or Undecided."""
    status = decode(body, _Review[_TokenStatus]).status
    if not status.authenticated:
        if _TRANSIENT_ERROR.search(status.error or ""):
            raise Undecided("the token's issuer did not respond to the API server")
        return None
    return TokenReview(status.user.user(), status.audiences or ()) if status.user and status.user.username else None


def signing_request_path(token: str) -> str:
    """Return the path of the CertificateSigningRequest that is named after a token's hash."""
    return kube_paths.SIGNING_REQUESTS.named(f"raftsafe-{hashlib.sha256(token.encode()).hexdigest()}")


def parse_requester(body: bytes, now: float) -> User | None:
    """Parse a CertificateSigningRequest, and return its creator. Raises Malformed.

    Return None if it is for another signer, or has expired at `now` (seconds since the epoch).
    """
    request = decode(body, _SigningRequest)
    spec = request.spec
    age = now - request.metadata.creation_timestamp.timestamp()
    return spec.user() if spec.username and spec.signer_name == REQUEST_SIGNER and age < REQUEST_SECONDS else None


def parse_access_review(body: bytes) -> bool:
    """Parse a SubjectAccessReview, and return whether it allows the access. Raises Malformed."""
    status = decode(body, _Review[_AccessStatus]).status
    return status.allowed and not status.denied
