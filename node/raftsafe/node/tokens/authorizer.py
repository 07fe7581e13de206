"""Authenticates and authorizes users of the admin API, with token reviews and access reviews that are cached briefly.

Permissions come from Kubernetes RBAC: this module has no policy of its own. A service account's token must be issued
for the admin audience, because every pod has a token for the API server. No caller is admitted on an answer that is too
old, and unknown callers cannot use up the reviews that known users need.

A token with REQUEST_PREFIX stands for a client certificate. Its owner has created a CertificateSigningRequest that is
named after the token's hash, and the token authenticates as that creator.

Such a token is valid for two hours. Deleting the request revokes it within 10 s. If its owner runs `safe` again in the
same hour, the same token becomes valid again.
"""

import contextlib
import functools
from collections import Counter
from collections.abc import Hashable
from typing import Final

from raftsafe.model import shell
from raftsafe.model.api.routes import CLUSTERS
from raftsafe.model.errors import DOCS, Rejected, Retry
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.kube.reviews import REQUEST_PREFIX, Right, Undecided, User
from raftsafe.node.settings import MAX_TOKEN
from raftsafe.node.tokens.answer_cache import AnswerCache
from raftsafe.node.tokens.api_queue import ApiQueue
from raftsafe.node.tokens.verify import Verifier

ALLOWED_TTL_SECONDS: Final = 10.0
"""How long an accepted token or a granted permission is cached. The API server caches tokens for as long."""
DENIED_TTL_SECONDS: Final = 2.0
"""How long a refusal is cached. It is short, because a user who was just given a permission retries immediately."""
OPTIONAL_DENIED_TTL_SECONDS: Final = 60.0
"""How long the refusal of an optional permission is cached. A client that polls causes many such reviews."""
OUTAGE_GRACE_SECONDS: Final = 300.0
"""How long a positive answer stays in use while the API server fails or is slow.

It equals the default of the API server's --authorization-webhook-cache-authorized-ttl.
"""
MAX_CACHED_USERS: Final = 1024
MAX_CACHED_RIGHTS: Final = 8192
UNKNOWN_TOKEN_INTERVAL_SECONDS: Final = 0.1
UNKNOWN_TOKEN_BURST: Final = 20
"""New tokens that only the API server can check are limited to this burst, and then to one per interval, because
anyone can invent them.
"""
MAX_REVIEWS_PER_USER: Final = 6
"""Access reviews in progress for one user. Requests that need the same answer share one review.

This is less than the queue's concurrency, so a user who asks about ever new namespaces cannot hold up the others.
"""
SYSTEM_USER_PREFIX: Final = "system:"
"""The prefix of Kubernetes' own user names: service accounts, nodes, controllers and anonymous callers."""


@functools.lru_cache(maxsize=256)  # small, because it also keeps namespaces that are long gone
def _namespace_wide_right(verb: str, resource: str, subresource: str, namespace: str) -> Right:
    """Return the right for all secrets in a namespace. It is cached because every request needs one of a few."""
    return Right(verb, resource, subresource, namespace, "")


class Authorizer:
    """Decides who a caller is and what it may do. `verifier` must verify tokens for the admin `audience`."""

    def __init__(self, api: KubeApi, queue: ApiQueue, verifier: Verifier, clock: Clock, *, audience: str) -> None:
        self._api = api
        self._queue = queue
        self._verifier = verifier
        self._clock = clock
        self._audience = audience
        self._open_reviews: Counter[User] = Counter()
        """How many access reviews are in progress for each user."""
        self._unknown_token_credit = float(UNKNOWN_TOKEN_BURST)
        """How many more unknown tokens may be reviewed, as of `_credited_at`."""
        self._credited_at = clock.now()
        self._users: AnswerCache[tuple[str, str | None], User | None] = AnswerCache(
            self._review_token,
            clock,
            fresh=_ttl_seconds,
            grace=_grace_seconds,
            limit=MAX_CACHED_USERS,
            is_down_or_slow=queue.is_down_or_slow,
        )
        """The user of each token and audience, or None if the token was refused."""
        self._rights: AnswerCache[tuple[User, Right], bool] = AnswerCache(
            self._review_access,
            clock,
            fresh=_ttl_seconds,
            grace=_grace_seconds,
            limit=MAX_CACHED_RIGHTS,
            is_down_or_slow=queue.is_down_or_slow,
        )
        """Whether each user has each right."""
        self._optional_rights: AnswerCache[tuple[User, Right], bool] = AnswerCache(
            self._review_access,
            clock,
            fresh=lambda yes: ALLOWED_TTL_SECONDS if yes else OPTIONAL_DENIED_TTL_SECONDS,
            grace=_grace_seconds,
            limit=MAX_CACHED_RIGHTS,
            is_down_or_slow=queue.is_down_or_slow,
        )
        """The same for the rights that `holds` checks, whose refusals are cached for longer."""

    async def authenticate(self, token: str) -> User:
        """Return the user that a token belongs to. Raises Rejected (token_*), or Retry if that cannot be determined
        now.

        A service account token of this cluster is verified offline for the admin audience, and then reviewed. Only the
        API server can check any other token: one from an identity provider, or one that stands for a client
        certificate.
        """
        if await self._verifier.cached(token) is not None:
            user = self._users.peek((token, self._audience))
            return user or self._require_user(await self._look_up(self._users, (token, self._audience)))
        if not 0 < len(token) <= MAX_TOKEN or not token.isascii() or not token.isprintable():
            raise Rejected(
                f"this is not a bearer token of at most {MAX_TOKEN} bytes",
                code="token_malformed",
                hint="send the token exactly as it is in its file",
            )
        if await self._verifier.is_from_this_cluster(token):
            await self._verify_offline(token)
            return self._require_user(await self._look_up(self._users, (token, self._audience)))
        if (token, None) not in self._users:
            self._charge_unknown_token()
        user = self._require_user(await self._look_up(self._users, (token, None)))
        # Every pod has a token for the API server, so Kubernetes' own identities must use the admin audience.
        if user.name.startswith(SYSTEM_USER_PREFIX) and not token.startswith(REQUEST_PREFIX):
            raise Rejected(
                f"the token of {user.name} was issued for the API server, not for this store",
                code="token_audience",
                hint=self._audience_hint,
            )
        return user

    async def _verify_offline(self, token: str) -> None:
        try:
            await self._verifier.verify(token)
        except Rejected as error:
            if error.code == "token_audience":
                error.hint = self._audience_hint  # the verifier's own is for a sidecar
            raise

    @property
    def _audience_hint(self) -> str:
        return (
            f"create one with `kubectl create token NAME --audience {shell.names(self._audience)}`, or project it; "
            "in a kubeconfig, it needs the API server's audience as a second --audience, which is usually the "
            "issuer in `kubectl get --raw /.well-known/openid-configuration`"
        )

    async def team_of(self, token: str) -> str:
        """Return the namespace of a service account token that passes offline verification, and "" for any other
        token.
        """
        with contextlib.suppress(Rejected, Retry):
            if await self._verifier.cached(token) is not None or await self._verifier.is_from_this_cluster(token):
                return (await self._verifier.verify(token)).namespace
        return ""

    async def may(self, user: User, right: Right) -> bool:
        """Return whether the user has the right. Raises Retry if that cannot be determined now.

        The whole namespace is checked first, because that answer covers every secret in it. A second review finds roles
        that are limited to resourceNames. So an authorizer that denies individual names, which RBAC cannot do, has no
        effect. A part of the store is checked only by its name, because safe-control's role lists the empty name.

        If an earlier request has shown that the user has the right in all namespaces, that answer is kept fresh and
        used instead. `safe apply` reads the secrets of a file one by one, and would wait for a review of each
        namespace.
        """
        if right.resource == CLUSTERS:
            return await self._look_up(self._rights, (user, right))
        whole_namespace = _namespace_wide_right(right.verb, right.resource, right.subresource, right.namespace)
        if self._rights.peek((user, whole_namespace)):
            return True
        everywhere = _namespace_wide_right(right.verb, right.resource, right.subresource, "")
        if self._rights.latest((user, everywhere)) and await self._look_up(self._rights, (user, everywhere)):
            return True
        if await self._look_up(self._rights, (user, whole_namespace)):
            return True
        return bool(right.name) and await self._look_up(self._rights, (user, right))

    async def holds(self, user: User, right: Right) -> bool:
        """Return whether the user has an optional right, which most callers lack. A refusal is cached for longer."""
        return await self._look_up(self._optional_rights, (user, right))

    async def _look_up[Key: Hashable, Answer](self, cache: AnswerCache[Key, Answer], key: Key) -> Answer:
        """Return an answer from the cache or the API server. Raises Retry if neither has one."""
        try:
            return await cache.get(key)
        except ApiUnavailable as error:
            reason = error.reason
            subcode = error.subcode
        raise Retry(
            f"the API server cannot check permissions: {reason}",
            hint=f"try again; in an emergency, use the admin socket in a store pod: see {DOCS}/access.md",
            after=1.0,
            subcode=subcode,
        )

    def _require_user(self, user: User | None) -> User:
        """Return the user from a token review. Raises Rejected if the token was refused."""
        if user is None:
            raise Rejected(
                "the cluster does not accept this token",
                code="token_rejected",
                hint="it is unknown, has expired or was revoked: get a new one",
            )
        return user

    def _charge_unknown_token(self) -> None:
        """Count one unknown token against the rate limit, a token bucket. Raises Retry if the limit is exceeded."""
        now = self._clock.now()
        self._unknown_token_credit = min(
            float(UNKNOWN_TOKEN_BURST),
            self._unknown_token_credit + (now - self._credited_at) / UNKNOWN_TOKEN_INTERVAL_SECONDS,
        )
        self._credited_at = now
        if self._unknown_token_credit < 1:
            raise Retry(
                "this node received too many unknown tokens",
                code="too_many_requests",
                hint="try again in a second; service account tokens and known tokens are not affected",
                after=1.0,
            )
        self._unknown_token_credit -= 1

    async def _review_token(self, key: tuple[str, str | None]) -> User | None:
        """Ask the API server whose token this is. Return None if it refuses the token, or not for this audience."""
        token, audience = key
        try:
            if token.startswith(REQUEST_PREFIX):
                now = self._clock.wall_ms() / 1000
                return await self._queue.ask(lambda: self._api.requester(token, now))
            team = "" if audience is None else (await self._verifier.verify(token)).namespace
            review = await self._queue.ask_for(team, lambda: self._api.review(token, audience))
        except Undecided as error:
            raise ApiUnavailable(f"it cannot check this token now: {error}") from None
        # An authenticator without support for audiences ignores the requested one (see TokenReviewStatus).
        is_valid = review is not None and (audience is None or audience in review.audiences)
        return review.user if review is not None and is_valid else None

    async def _review_access(self, key: tuple[User, Right]) -> bool:
        """Ask the API server whether a user has a right. Raises ApiUnavailable, also if the user has too many reviews
        open.

        A right that was allowed before is exempt from that limit. Otherwise a user could block its review on purpose,
        and keep using the cached approval after the right was withdrawn.
        """
        user, right = key
        if self._rights.latest(key) or self._optional_rights.latest(key):
            return await self._queue.ask_for(user.team, lambda: self._api.access(user, right))
        if self._open_reviews[user] >= MAX_REVIEWS_PER_USER:
            raise ApiUnavailable("this identity already has too many requests queued")
        self._open_reviews[user] += 1
        try:
            return await self._queue.ask_for(user.team, lambda: self._api.access(user, right))
        finally:
            self._open_reviews[user] -= 1
            if not self._open_reviews[user]:
                del self._open_reviews[user]


def _ttl_seconds(answer: object) -> float:
    """Return how many seconds an answer is used without asking again."""
    return ALLOWED_TTL_SECONDS if answer else DENIED_TTL_SECONDS


def _grace_seconds(answer: object) -> float:
    """Return how many seconds an answer may be used during an outage. A refusal is never reused."""
    return OUTAGE_GRACE_SECONDS if answer else 0.0
