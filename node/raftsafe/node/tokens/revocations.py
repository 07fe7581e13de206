"""Detects revoked workload tokens, by having the API server review tokens that passed offline verification.

A token states when it expires, but only the API server knows whether its pod was deleted. Delivery must not depend on
the API server, so a verified token is admitted while that is unavailable, slow or busy, and is reviewed as soon as
possible. An open stream ends only after two refusals in a row, because an API server that has just started, or does not
know a new issuer yet, also refuses valid tokens. After `grace` seconds without any response, new streams are rejected.
An outage never ends an open stream.

Every token is reviewed once. Later reviews are skipped while watches show that its pod and service account exist, and
the API server accepts other tokens of its signer, which is the issuer and the signing key. Its stream then
stops checking it (`watch`), and is notified when one of these conditions ends.
"""

import asyncio
import dataclasses
import math
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Set
from typing import Final

from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.kube.reviews import TokenReview, Undecided
from raftsafe.node.tokens.api_queue import ApiQueue
from raftsafe.node.tokens.refused import Refusal, RefusedTokens
from raftsafe.node.tokens.resource_watch import Presence
from raftsafe.node.tokens.verify import PodBinding, Workload
from raftsafe.node.tokens.watched import WatchedTokens

REVIEW_INTERVAL_SECONDS: Final = 45.0
"""The interval between reviews of a valid token, so that a deleted pod's token stops working within a minute."""
REFUSED_INTERVAL_SECONDS: Final = 10.0
"""The interval between reviews of a refused token. It makes retries useless, but lets a mistake pass soon."""
RECHECK_SECONDS: Final = 5.0
"""The time until the next review after the first refusal of a valid token, or after an inconclusive review."""
SIGNER_REVIEW_SECONDS: Final = 5.0
"""How often one watched token of each signer is reviewed. No watch shows that a key or an issuer was withdrawn."""
SIGNER_TRUST_SECONDS: Final = 12.0
"""For how long after the API server accepted a token, watches replace the reviews of its signer's other tokens."""
BURST_STREAMS_PER_SECOND: Final = 100
"""New streams above this rate are a burst, as after another node has failed. Reviews cannot keep up with it."""
BURST_DELAY_SECONDS: Final = 10.0
"""How long the review of a watched token is postponed in a burst. It costs about as much as a TLS handshake, and would
hold up the other streams."""
NEW_TOKEN_SECONDS: Final = 60.0
"""The review of a younger token is never postponed, because probably no other node has reviewed it."""
FIRST_REVIEW_WAIT_SECONDS: Final = 0.5
"""How long a new stream waits for a review of its token. A healthy API server takes a few milliseconds."""
CONFIRMATION_WAIT_SECONDS: Final = 2.0
"""How long to wait for a review that is required. It is shorter than a stream's deadline for authentication."""
MAX_REVIEWS_TO_WAIT_BEHIND: Final = 16
"""With more reviews in progress, a new stream does not wait for its own, which would not finish in time."""
MAX_OPEN_REVIEWS: Final = 64
"""The limit on reviews in progress. A review that is due but exceeds it waits in the backlog."""
MAX_OPEN_REVIEWS_PER_NAMESPACE: Final = 32
"""The limit for one namespace. It is enough to use the whole rate, and leaves room for other namespaces."""
BACKLOG_IDLE_SECONDS: Final = 6.0
"""A review leaves the backlog if no check has requested it for this long: its stream has ended, or is watched now."""
MAX_TOKENS: Final = 32_768
"""Enough for the delivery listener's limit of 20,000 streams, including tokens that are being renewed."""
UNUSED_SECONDS: Final = REVIEW_INTERVAL_SECONDS
"""A token is forgotten once no stream has used it for this long, since its last acceptance has lapsed by then. Of a
refused one, only the refusal is remembered."""

Ask = Callable[[str, str | None], Awaitable[TokenReview | None]]


@dataclasses.dataclass(slots=True)
class _TokenState:
    """What is known about one token."""

    namespace: str
    serviceaccount: str
    binding: PodBinding | None = None
    """None if watches cannot replace the token's reviews."""
    expires: float = math.inf
    """When the token expires, in seconds since the epoch."""
    used_at: float = 0.0
    """When it was last presented or checked, in monotonic seconds."""
    was_listed: bool = False
    """Whether the watches have shown its pod and service account. If one is absent after that, it was deleted."""
    valid: bool | None = None
    """Whether the token counts as valid, or None before its first review."""
    doubted: bool = False
    """Whether the last review refused the token, which still counts as valid until a second one does."""
    accepted_until: float = -math.inf
    """Until when the last acceptance admits new streams without another review, in monotonic seconds."""
    next_review_at: float = 0.0
    """When to review it again, in monotonic seconds."""
    requested_at: float = 0.0
    """When a check last found its review due and could not start it, in monotonic seconds."""
    review_task: asyncio.Task[None] | None = None


@dataclasses.dataclass(slots=True)
class _SignerState:
    """What is known about one issuer and signing key."""

    trusted_until: float
    """Until when watches may replace the reviews of its tokens, in monotonic seconds."""
    next_review_at: float
    """When to review one of its tokens regardless, in monotonic seconds."""


class _BurstDetector:
    """Counts new streams in each second."""

    def __init__(self) -> None:
        self._second = 0
        self._count = 0
        self._previous_count = 0

    def record(self, now: float) -> bool:
        """Count a stream, and return whether this second or the one before it has a burst."""
        second = int(now)
        if second != self._second:
            self._previous_count = self._count if second == self._second + 1 else 0
            self._second = second
            self._count = 0
        self._count += 1
        return max(self._count, self._previous_count) > BURST_STREAMS_PER_SECOND


class Revocations:
    """Tracks which workload tokens the API server still accepts.

    `ask(token, audience)` performs one review, and `presence(binding)` returns what the watches show.
    Pass only tokens that were verified offline: that is what bounds their number.
    """

    def __init__(
        self,
        ask: Ask,
        queue: ApiQueue,
        audience: str,
        clock: Clock,
        grace: float,
        presence: Callable[[PodBinding], Presence],
    ) -> None:
        self._ask = ask
        self._presence = presence
        self._queue = queue
        self._audience = audience
        self._clock = clock
        self._grace = grace
        """For how many seconds without a response from the API server new streams are still admitted."""
        self._open_reviews = 0
        """How many reviews are in progress."""
        self._open_reviews_by_namespace: Counter[str] = Counter()
        self._tokens: OrderedDict[str, _TokenState] = OrderedDict()
        """The state of each token that is not watched, least recently used first."""
        self._watched: WatchedTokens[tuple[_TokenState, Callable[[], None]]] = WatchedTokens()
        """The state of each other token, and how to notify its stream. A state never changes while it is here."""
        self._refused = RefusedTokens()
        self._backlog: OrderedDict[str, _TokenState] = OrderedDict()
        """The tokens whose reviews wait for room, in the order in which they start. Streams are always checked in the
        same order, so without this the first few thousand would take all the room, and the rest would never get any.
        """
        self._signers: dict[tuple[str, str], _SignerState] = {}
        """The signers of the tokens that the API server has accepted."""
        self._bursts = _BurstDetector()

    async def admit(self, token: str, workload: Workload) -> None:
        """Check that a new stream may start with this token, waiting briefly for a review unless it has a recent one.

        Without a recent acceptance, one refusal rejects the stream, as it does for a token that is new to this node.

        Raises Rejected if the token is revoked. Raises Retry if the API server has answered no review for `grace`
        seconds, or has not accepted a token whose pod or service account the watches do not show.
        """
        entry = self._state_of(token, workload.namespace, workload.serviceaccount)
        entry.binding = workload.binding
        entry.expires = workload.expires
        if self._bursts.record(self._clock.now()) and self._may_postpone_review(entry):
            entry.next_review_at = self._clock.now() + BURST_DELAY_SECONDS
        is_absent = self._update(token, entry) is Presence.ABSENT
        is_review_prompt = self._queue.is_responding and self._open_reviews <= MAX_REVIEWS_TO_WAIT_BEHIND
        if self._needs_review(entry) and entry.review_task is not None and (is_review_prompt or is_absent):
            await asyncio.wait({entry.review_task}, timeout=FIRST_REVIEW_WAIT_SECONDS)
        # A single refusal may be a mistake, so it does not count during an outage, when no review can correct it.
        is_refused_once = entry.doubted and self._needs_review(entry) and self._queue.is_responding
        if entry.valid is False or is_refused_once:
            raise Rejected(
                "the cluster no longer accepts this token",
                code="token_revoked",
                hint="its pod or service account was deleted; a new pod has a new token",
            )
        if is_absent and self._needs_review(entry):
            raise Retry(
                "the pod or service account of this token seems to be deleted, and no review has accepted it yet",
                hint="try again; if this persists, see the node's log",
            )
        if self._queue.seconds_since_response > self._grace:
            raise Retry(
                f"the API server has not confirmed any token for {self._grace:g} s, so new connections are rejected",
                hint="open streams continue; see SAFE_REVIEW_GRACE and the node's log",
                after=5.0,
            )

    async def confirmed(self, token: str, workload: Workload) -> bool:
        """Return whether the API server itself accepts the token. Raises Retry if it does not respond in time."""
        entry = self._state_of(token, workload.namespace, workload.serviceaccount)
        entry.binding = workload.binding
        entry.expires = workload.expires
        self._start_review_if_due(token, entry)
        if self._needs_review(entry) and entry.review_task is not None:
            await asyncio.wait({entry.review_task}, timeout=CONFIRMATION_WAIT_SECONDS)
        if entry.valid is False or entry.doubted:
            return False
        if self._needs_review(entry):
            raise Retry(
                "the API server has not confirmed yet that it accepts the issuer of this token",
                hint="try again; if this persists, see the node's log",
            )
        return True

    def revoked(self, token: str, namespace: str, serviceaccount: str) -> bool:
        """Return whether a stream that uses this token must end. It never waits: a review that is due runs in the
        background.
        """
        entry = self._state_of(token, namespace, serviceaccount)
        self._start_backlog()
        self._update(token, entry)
        return entry.valid is False

    def watch(self, token: str, notify: Callable[[], None]) -> bool:
        """Return whether a stream that has just called `revoked` need not do so again until `notify` is called.

        The caller must then call `tick` several times a second, and `unwatch` when the stream stops using the token.
        """
        entry = self._tokens.get(token)
        if entry is None or entry.binding is None or entry.review_task is not None or token in self._backlog:
            return False
        if not entry.valid or entry.doubted or not self._is_covered_by_watches(entry):
            return False
        self._watched.add(token, entry.binding, (self._tokens.pop(token), notify))
        return True

    def unwatch(self, token: str) -> None:
        """If the token is watched, end that and notify its stream."""
        if (watched := self._watched.pop(token)) is not None:
            entry, notify = watched
            self._tokens[token] = entry
            entry.used_at = self._clock.now()
            notify()

    def unwatch_objects(self, uids: Set[str]) -> None:
        """Notify the streams of these pods and service accounts, which the watches have stopped showing as live."""
        for token in self._watched.bound_to(uids):
            self.unwatch(token)

    def tick(self) -> None:
        """Handle what depends on time: an overdue watch, and the trust in signers. One token stands for its signer."""
        self._start_backlog()
        for token, (entry, _) in self._watched.oldest_of_each_signer():
            signer = self._trusted_signer(entry)
            if signer is None or not self._is_covered_by_watches(entry):
                for affected in self._watched.with_signer_of(token):
                    self.unwatch(affected)
            elif self._clock.now() >= signer.next_review_at:
                self.unwatch(token)
                self._update(token, entry)

    def _is_covered_by_watches(self, entry: _TokenState) -> bool:
        """Return whether the token's signer is trusted, and the watches show its pod and service account as live."""
        return (
            entry.binding is not None
            and self._trusted_signer(entry) is not None
            and self._presence(entry.binding) is Presence.LIVE
        )

    def _update(self, token: str, entry: _TokenState) -> Presence:
        """Apply and return what the watches show about a token. Start its review if that is due and still needed."""
        presence = Presence.UNKNOWN if entry.binding is None else self._presence(entry.binding)
        if presence is Presence.UNKNOWN:
            self._start_review_if_due(token, entry)
        elif presence is Presence.LIVE or presence is Presence.TERMINATING:
            entry.was_listed = True
            if presence is Presence.TERMINATING or not self._may_skip_review(entry):
                self._start_review_if_due(token, entry)
        elif presence is Presence.DELETED or entry.was_listed:
            entry.valid = False
            entry.doubted = False
            # The API server caches acceptances for 10 s, so an earlier review could undo this.
            entry.next_review_at = self._clock.now() + REFUSED_INTERVAL_SECONDS
        else:
            # The watches have never shown it, and may be lagging, so reviews decide.
            self._start_review_if_due(token, entry)
        return presence

    def _may_skip_review(self, entry: _TokenState) -> bool:
        """Return whether a token whose pod and service account exist needs no review now.

        Its last review must have accepted it, and its signer must be trusted. At intervals, one such token is reviewed
        to keep up that trust.
        """
        signer = self._trusted_signer(entry)
        if not entry.valid or entry.doubted or signer is None:
            return False
        now = self._clock.now()
        if now >= signer.next_review_at and entry.review_task is None:
            signer.next_review_at = now + SIGNER_REVIEW_SECONDS
            entry.next_review_at = now
            return False
        return True

    def _may_postpone_review(self, entry: _TokenState) -> bool:
        """Return whether a token's first review can wait, because the watches show its pod and its signer is trusted.

        It is postponed only once.
        """
        return (
            entry.binding is not None
            and entry.valid is None
            and not entry.next_review_at
            and self._clock.wall_ms() / 1000 - entry.binding.issued > NEW_TOKEN_SECONDS
            and self._is_covered_by_watches(entry)
        )

    def _trusted_signer(self, entry: _TokenState) -> _SignerState | None:
        """Return the token's signer if the API server has recently accepted one of its tokens, and otherwise None."""
        signer = self._signers.get(entry.binding.signer) if entry.binding else None
        return signer if signer is not None and self._clock.now() < signer.trusted_until else None

    def _needs_review(self, entry: _TokenState) -> bool:
        """Return whether the token is neither revoked nor recently accepted."""
        return entry.valid is not False and self._clock.now() >= entry.accepted_until

    def _state_of(self, token: str, namespace: str, serviceaccount: str) -> _TokenState:
        """Return the token's state, and mark it as recently used. A new token first evicts the unused ones."""
        self.unwatch(token)  # the caller may change the state
        now = self._clock.now()
        entry = self._tokens.get(token)
        if entry is None:
            self._evict(now)
            entry = self._tokens[token] = _TokenState(namespace, serviceaccount)
            if (refusal := self._refused.take(token)) is not None:
                entry.expires = refusal.expires
                entry.valid = not refusal.is_final
                entry.doubted = not refusal.is_final
        else:
            self._tokens.move_to_end(token)
        entry.used_at = now
        return entry

    def _evict(self, now: float) -> None:
        """Forget the tokens that are no longer used, and make room for one more."""
        while self._tokens:
            token, entry = next(iter(self._tokens.items()))
            if len(self._tokens) < MAX_TOKENS and now - entry.used_at <= UNUSED_SECONDS:
                return
            del self._tokens[token]
            self._backlog.pop(token, None)
            if entry.valid is False or entry.doubted:
                refusal = Refusal(entry.expires, is_final=not entry.doubted)
                self._refused.add(token, refusal, self._clock.wall_ms() / 1000)

    def _start_review_if_due(self, token: str, entry: _TokenState) -> None:
        """Start a review in the background if one is due. If the limits do not allow that, add it to the backlog."""
        if not self._is_review_due(entry):
            return
        if self._has_room_for(entry):
            self._start_review(token, entry)
            return
        entry.requested_at = self._clock.now()
        self._backlog[token] = entry
        if entry.doubted:  # its stream probably has to end, which must not take another round
            self._backlog.move_to_end(token, last=False)

    def _start_backlog(self) -> None:
        """Start the reviews at the front of the backlog, as far as the limits allow."""
        while self._backlog:
            token, entry = next(iter(self._backlog.items()))
            if not self._is_review_due(entry) or self._clock.now() - entry.requested_at > BACKLOG_IDLE_SECONDS:
                del self._backlog[token]
            elif self._has_room_for(entry):
                self._start_review(token, entry)
            else:
                return

    def _is_review_due(self, entry: _TokenState) -> bool:
        return entry.review_task is None and self._clock.now() >= entry.next_review_at

    def _has_room_for(self, entry: _TokenState) -> bool:
        """Return whether the limits allow another review for the token's namespace."""
        return (
            self._open_reviews < MAX_OPEN_REVIEWS
            and self._open_reviews_by_namespace[entry.namespace] < MAX_OPEN_REVIEWS_PER_NAMESPACE
            and self._queue.has_room
        )

    def _start_review(self, token: str, entry: _TokenState) -> None:
        self._backlog.pop(token, None)
        self._open_reviews += 1
        self._open_reviews_by_namespace[entry.namespace] += 1
        entry.review_task = asyncio.get_running_loop().create_task(self._review(token, entry))

    async def _review(self, token: str, entry: _TokenState) -> None:
        """Have the API server review a token, record the result, and schedule the next review."""
        try:
            review = await self._queue.ask(lambda: self._ask(token, self._audience))
        except ApiUnavailable:
            return  # The review stays due.
        except Undecided:
            entry.next_review_at = self._clock.now() + RECHECK_SECONDS
            return
        finally:
            entry.review_task = None
            self._open_reviews -= 1
            # Subtracting a Counter also removes a namespace whose count reaches 0.
            self._open_reviews_by_namespace -= Counter((entry.namespace,))
        expected_user = f"system:serviceaccount:{entry.namespace}:{entry.serviceaccount}"
        accepted = review is not None and review.user.name == expected_user and self._audience in review.audiences
        # A valid token survives one refusal, and is revoked by the second in a row.
        entry.doubted = bool(entry.valid) and not accepted and not entry.doubted
        entry.valid = accepted or entry.doubted
        if entry.doubted:
            pause = RECHECK_SECONDS
        elif accepted:
            entry.accepted_until = self._clock.now() + REVIEW_INTERVAL_SECONDS
            pause = self._clock.uniform(0.8, 1.0) * REVIEW_INTERVAL_SECONDS
            if entry.binding is not None:
                now = self._clock.now()
                signer = _SignerState(now + SIGNER_TRUST_SECONDS, now + SIGNER_REVIEW_SECONDS)
                self._signers[entry.binding.signer] = signer
        else:
            pause = REFUSED_INTERVAL_SECONDS
        entry.next_review_at = self._clock.now() + pause
