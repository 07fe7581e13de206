"""Turns subscriptions, store changes and the passing of time into frames for sidecars. Pure.

Events (`subscribe`, `changed`, `tick`, `drained`, ...) only record what must be checked. `work` then checks a bounded
amount at a time and returns the actions to perform. So one change for 10 000 sidecars never stalls the event loop,
which Raft's heartbeats share, and several changes before a sidecar's turn become one SYNC.

`work` alternates between a round, which indexes the recorded changes, and a turn for each affected subscriber. In its
turn, a pass of SubscriberSync decides what the subscriber is sent.

A namespace is flooding while its secrets change hundreds of times a second.
"""

import itertools
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Final

from raftsafe.model.attributes import NONE
from raftsafe.node.base.histogram import Histogram
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.delivery import policy, reused
from raftsafe.node.delivery.actions import Action, Close
from raftsafe.node.delivery.indexes import GrantIndex, ValidityTimers, WideGrants
from raftsafe.node.delivery.offers import Moment, SyncContext
from raftsafe.node.delivery.registry import SubscriberRegistry
from raftsafe.node.delivery.secret_frames import SecretFrames
from raftsafe.node.delivery.subscriber import Subscriber
from raftsafe.node.delivery.subscriber_sync import MAX_QUEUED_BYTES, SubscriberSync
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.delivery.verifiers import Verifiers
from raftsafe.node.store.changes import Change
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons
from raftsafe.sidecar.wire.names import MAX_SECRETS

MAX_CACHED_BYTES: Final = 16 << 20
"""The limit for cached frames: enough for one rollout, without keeping the store in plaintext."""
NAMES_PER_BATCH: Final = 1000
"""How many secrets are listed, or indexed outside a round, in one step."""


class Hub(SubscriberRegistry):
    """Schedules the deliveries to this node's subscribers. Times are milliseconds since the epoch."""

    def __init__(
        self,
        source: Store,
        decryptor: Decryptor,
        node: str,
        *,
        queue_limit: int = MAX_QUEUED_BYTES,
        cache_limit: int = MAX_CACHED_BYTES,
    ) -> None:
        super().__init__(source, node, Verifiers(source.get, self._own_names))
        self._queue_limit = queue_limit
        self._grants = GrantIndex()  # the grants of every secret, as last indexed
        self._wide = WideGrants()  # long lists of grants, cached as sets
        self._timers = ValidityTimers()  # when each validity window opens or closes next
        self._frames = SecretFrames(decryptor, cache_limit)  # the decrypted frames of the newest versions
        self._former_frames = SecretFrames(decryptor, cache_limit)
        """The frames of older versions, for the pods that do not get the newest yet."""
        self._differing_by_pod: set[str] = set()
        """The secrets that may have an entry in `_former_frames`."""
        self._ready: deque[Subscriber] = deque()
        """The subscribers that wait for a turn."""
        self._changed: dict[str, None] = {}
        """The changed secrets for the next round, as an ordered set."""
        self._unindexed: dict[str, None] = {}
        """The changed secrets that affect no subscriber, and wait for `update_index`."""
        self._round: deque[str] = deque()
        """The secrets of the current round that are not indexed yet."""
        self._rounds = 0  # how many rounds have begun
        self._changed_ms = self._round_ms = 0  # when the first change of the next and the current round was seen, or 0
        self._turns_left = 0
        """How many subscribers get a turn before the next round."""
        self._flooding: frozenset[str] = frozenset()
        self._deferred: set[int] = set()
        """The subscribers whose changes come from a flooding namespace, and wait for the next tick."""
        self._sync_context = SyncContext(
            source=source,
            grants=self._grants,
            wide_grants=self._wide,
            frames=self._frames,
            former_frames=self._former_frames,
            queue_limit=queue_limit,
            enqueue=self._enqueue,
            index_change=self._index_change,
        )
        self._wall_ms = 0
        """The time of the last call of `work`."""
        self._index = 0
        """The highest log index that this node is known to have applied. It never decreases."""
        self._stale = False
        self.counters = self._sync_context.counters
        self.lag = Histogram()
        """Seconds from a change to the receipt of a sidecar that has it in its files."""

    # -- queries ---------------------------------------------------------------------------------------------------

    @property
    def busy(self) -> bool:
        """Whether `work` has something to do."""
        return bool(self._ready or self._changed or self._round)

    @property
    def waiting(self) -> int:
        """How many subscribers wait for a turn."""
        return len(self._ready)

    @property
    def index(self) -> int:
        """The log index that this node has applied. WELCOME and the next SYNC carry it."""
        self._index = max(self._index, self._source.index)
        return self._index

    @property
    def stale(self) -> bool:
        """Whether sidecars are told that this node has no quorum or is lagging."""
        return self._stale

    def is_cleared(self, record: Record) -> bool:
        return self._sync_context.cleared.get(record.name) == record.version

    def is_applier(self, namespace: str, serviceaccount: str, hello: m.Hello) -> bool:
        """Return whether a pod applies a secret that it names, or one of its namespace. Others cannot make it wait."""
        requested = hello.want or (*hello.named, *self._grants.own_names(namespace, serviceaccount))
        records = filter(None, map(self._source.get, requested))
        return any(policy.is_applier(record, namespace, serviceaccount) for record in records)

    def exceeds_limit(self, subscription: Subscription, wall_ms: int) -> bool:
        """Return whether a pod would get more secrets than a sidecar can hold. A list in `want` is never that long."""
        if subscription.want:
            return False
        workload = subscription.namespace, subscription.serviceaccount
        asked = (self._own_names(*workload) | subscription.named) - subscription.excluded
        if len(asked) <= MAX_SECRETS:
            return False
        allowed = (name for name in asked if policy.is_allowed(self._source.get(name), *workload, wall_ms))
        return len(list(itertools.islice(allowed, MAX_SECRETS + 1))) > MAX_SECRETS

    def granted_names(self, namespace: str, serviceaccount: str) -> set[str]:
        """Return the names of the secrets that are granted to a workload, whether or not they are valid now."""
        self.update_index()
        return self._grants.granted_names(namespace, serviceaccount)

    def _own_names(self, namespace: str, serviceaccount: str) -> set[str]:
        """Return a workload's granted secrets in its own namespace, and the others there that are not indexed yet."""
        changed = (*self._unindexed, *self._changed, *self._round)
        own = {name for name in changed if name.startswith(f"{namespace}/")}
        return own | self._grants.own_names(namespace, serviceaccount)

    def claimed_versions(self, subscription: Subscription) -> Iterator[tuple[str, int]]:
        """Yield the versions that a client claims to have, but only of secrets that it is granted. It may have made up
        any other name.
        """
        for name, version in subscription.have.items():
            record = self._source.get(name)
            if record is not None and version <= record.version:
                grants = self._wide.as_set(name, record.grants) or record.grants
                if policy.is_granted(grants, subscription.namespace, subscription.serviceaccount):
                    yield name, version

    def undecryptable_names(self) -> tuple[str, ...]:
        """Return the secrets that this node could not decrypt when it last tried."""
        return tuple(sorted({*self._frames.undecryptable_names(), *self._former_frames.undecryptable_names()}))

    # -- events ----------------------------------------------------------------------------------------------------

    def subscribe(self, subscription: Subscription, wall_ms: int) -> tuple[int, list[Action]]:
        """Add a stream that has been sent its WELCOME. Return its ID, and a Close for the stream that it replaces, if
        any.
        """
        self.collect_changes()
        self.update_index()
        self._last_id += 1
        subscriber = Subscriber(
            self._last_id, subscription, self._with_shared_names(subscription.have), wall_ms, self._stale
        )
        subscriber.round = self._rounds
        actions: list[Action] = []
        replaced_id = self._by_key.get(subscriber.key)
        if replaced_id is not None:  # the sidecar reconnected before its old stream was known to be dead
            self.unsubscribe(replaced_id, wall_ms)
            actions.append(Close(replaced_id, "the same sidecar opened another stream"))
        subscriber.resume(subscription, self._source.get, wall_ms)
        reused.find(subscriber, subscription, self._source.get, wall_ms)
        self._register(subscriber)
        self._enqueue(subscriber)
        return subscriber.id, actions

    def record_refusal(self, subscription: Subscription, index: int, code: str, wall_ms: int) -> None:
        """Remember a sidecar that was refused because of the state in its HELLO, and list it as if it had left."""
        refused = Subscriber(0, subscription, self._with_shared_names(subscription.have), wall_ms, self._stale)
        refused.index = index
        refused.error = code
        self._departed.put(refused.receipt(self._node), wall_ms)

    def rebuild(self, after: str = "") -> str:
        """Mark one page of the store's secrets as changed, and return `after` for the next page, or "" at the end.

        The first page also marks every name that is already indexed. One rebuild at startup is enough, and another is
        harmless at any time.
        """
        if not after:
            self._changed.update(dict.fromkeys(self._grants))
        page = self._source.list(after=after, limit=NAMES_PER_BATCH)
        self._changed.update((record.name, None) for record in page)
        return page[-1].name if page else ""

    def changed(self, changes: Iterable[Change]) -> None:
        """Record changes that the store has reported, for the next round."""
        self._changed.update((change.name, None) for change in changes)

    def collect_changes(self) -> list[Change]:
        """Take the new changes from the store, record them, and return them.

        They are recorded for the next round if one is urgent, for example because it affects a subscriber, or if too
        many are waiting. Otherwise they wait for `update_index`, because indexing many at once costs far less.
        """
        changes = self._source.drain_changes()
        names = [change.name for change in changes]
        if len(self._unindexed) + len(names) > NAMES_PER_BATCH or any(map(self._is_urgent, names)):
            self.changed(changes)
        else:
            self._unindexed.update(dict.fromkeys(names))
        return changes

    def _is_urgent(self, name: str) -> bool:
        """Return whether a change must be indexed in the next round, instead of waiting for `update_index`.

        That is the case if the secret is removed, has attributes (such as a validity window) or is in a canary, or if
        its old or new grants affect a subscriber.
        """
        record = self._source.get(name)
        if record is None or record.deleted or record.attributes is not NONE or record.trying is not None:
            return True
        return bool(self._subscribers and self._takers(name, record.grants + self._grants.grants_of(name)))

    def update_index(self) -> None:
        """Index the changes that `collect_changes` has postponed. Call it before reading the grant index."""
        names = self._unindexed
        self._unindexed = {}
        for name in names:
            if name not in self._changed:
                self._index_change(name, self._source.get(name))

    def tick(self, wall_ms: int) -> None:
        """Do the work that depends on time: validity windows, retries, and expiry of cached frames and old receipts.
        Call it at least once a second.
        """
        self.update_index()
        for name in self._timers.pop_due(wall_ms):
            self._changed[name] = None
        for name in (*self._frames.tick(wall_ms), *self._former_frames.tick(wall_ms)):
            self._changed[name] = None
        deferred = self._deferred
        self._deferred = set()
        for subscriber_id in deferred:
            if (subscriber := self._subscribers.get(subscriber_id)) is not None:
                self._enqueue(subscriber)
        self._departed.expire(wall_ms)

    def drained(self, subscriber_id: int, queued_bytes: int) -> None:
        """Record how many bytes still wait for a subscriber, and unblock it once its queue is half empty."""
        subscriber = self._subscribers.get(subscriber_id)
        if subscriber is None:
            return
        subscriber.queued_bytes = queued_bytes
        if subscriber.blocked and queued_bytes <= self._queue_limit // 2:
            subscriber.blocked = False
            self._enqueue(subscriber)

    def set_flooding(self, namespaces: frozenset[str]) -> None:
        """Set the namespaces whose new values are sent with the next tick, instead of at once."""
        self._flooding = namespaces

    def set_cleared(self, record: Record) -> None:
        """Let the applier have this provisional version, because no pod uses a lost store's values."""
        self._sync_context.cleared[record.name] = record.version
        self._changed[record.name] = None

    def set_stale(self, stale: bool) -> None:
        """Set whether this node has no quorum or is lagging. If that changes, every subscriber is told."""
        if stale != self._stale:
            self._stale = stale
            for subscriber in self._subscribers.values():
                for name, code in (subscriber.denied or {}).items():
                    if code == reasons.NOT_CURRENT:
                        subscriber.mark_pending(name)
                self._enqueue(subscriber)

    def take_expected_receipt(self, subscriber_id: int) -> bool:
        """Return whether a receipt that has just arrived answers a SYNC. Each SYNC counts only once.

        The server does not count such a receipt toward the sidecar's rate limit.
        """
        subscriber = self._subscribers.get(subscriber_id)
        if subscriber is None or not subscriber.unanswered_syncs:
            return False
        subscriber.unanswered_syncs -= 1
        return True

    def record_receipt(self, subscriber_id: int, receipt: m.Receipt, wall_ms: int) -> None:
        """Record which versions a sidecar reports in its files. Names that it was never given are ignored.

        A receipt that confirms the change that is being timed completes one measurement of `lag`.
        """
        subscriber = self._subscribers.get(subscriber_id)
        if subscriber is not None:
            in_pod = subscriber.versions
            placed_before = subscriber.placed
            if receipt.placed == in_pod:  # the usual case, which needs no lookups
                subscriber.placed = in_pod.copy()
            else:
                known = {name: at for name, at in receipt.placed.items() if name in in_pod or name in placed_before}
                subscriber.placed = self._with_shared_names(known)
            subscriber.index = receipt.index
            subscriber.error = receipt.error
            subscriber.report = receipt.report
            subscriber.at_ms = wall_ms
            if subscriber.lost:
                reused.update_placed(subscriber, self._source.get)
            if subscriber.tries_at_startup:
                self._recheck_ignored(subscriber)
            if 0 < subscriber.lag_index <= receipt.index:
                self.lag.observe(max(0, wall_ms - subscriber.lag_start_ms) / 1000)
                subscriber.lag_start_ms = subscriber.lag_index = 0

    def _recheck_ignored(self, subscriber: Subscriber) -> None:
        """Queue again each secret that was sent in an older version than the pod's application started with.

        A sidecar ignores such a version. It is sent if a version on trial was removed from the pod, and no receipt had
        yet said that the pod started with that version.
        """
        for name, version in subscriber.started.items():
            if 0 < subscriber.versions.get(name, 0) < version:
                subscriber.mark_pending(name)
                self._enqueue(subscriber)

    def work(self, wall_ms: int, applied: int = 0, budget: int = 512) -> list[Action]:
        """Do about `budget` units of the recorded work, and return the actions. Call it again while `busy`.

        `applied` is the log index that this node has applied, which may be higher than the store's. The caller must
        append the frames to their streams in the order returned.
        """
        self._wall_ms = wall_ms
        if self._changed and not self._changed_ms:
            self._changed_ms = wall_ms
        self._index = max(self._index, applied, self._source.index)
        # The next round begins only after every subscriber from the last one has had its turn.
        if not self._turns_left:
            budget = self._index_round(budget)
            if self._round:
                return []
            self._turns_left = len(self._ready)
        sync = SubscriberSync(self._sync_context, Moment(wall_ms, self._index, self._stale))
        while self._turns_left and budget > 0:
            self._turns_left -= 1
            subscriber = self._ready.popleft()
            subscriber.is_queued = False
            if subscriber.id not in self._subscribers:
                continue
            # It is between passes, changes are waiting, and no round has begun since it subscribed.
            if subscriber.remaining is None and self._changed and subscriber.round >= self._rounds:
                self._enqueue(subscriber)  # its first set must include the changes from before it subscribed
                continue
            budget -= sync.advance(subscriber, budget)
        return sync.actions

    def _index_round(self, budget: int) -> int:
        """Continue the current round of changes, or start the next one, and return what is left of the budget.

        Rounds and subscribers alternate, so that changes recorded together become one SYNC and neither starves.
        """
        if not self._round and self._changed:
            self._round = deque(self._changed)
            self._changed = {}
            self._rounds += 1
            self._round_ms = self._changed_ms
            self._changed_ms = 0
        while self._round and budget > 0:
            name = self._round.popleft()
            # Indexing a secret costs one unit, plus one for every four subscribers that it queues.
            budget -= 1 + self._index_change(name, self._source.get(name)) // 4
        return budget

    # -- indexes ---------------------------------------------------------------------------------------------------

    def _enqueue(self, subscriber: Subscriber) -> None:
        """Give a subscriber a turn, unless it already waits for one or its queue is full."""
        if not subscriber.is_queued and not subscriber.blocked:
            subscriber.is_queued = True
            self._ready.append(subscriber)

    def _index_change(self, name: str, record: Record | None) -> int:
        """Update every index for a changed secret, queue the subscribers that it may affect, and return their count.

        If only the value has changed and its namespace is flooding, the subscribers wait for the next tick instead.
        """
        differs_by_pod = record is not None and record.differs_by_pod
        self._invalidate_frames(name, record, differs_by_pod)
        self._wide.drop(name)
        if record is None or record.applying is None:
            self._sync_context.cleared.pop(name, None)
        old_grants = self._grants.grants_of(name)
        new_grants = record.grants if record is not None else ()
        self._grants.put(name, new_grants)
        attributes = NONE if record is None else record.attributes
        is_timed = differs_by_pod or (attributes is not NONE and attributes.window != (None, None))
        self._timers.put(name, policy.next_change_ms(record, self._wall_ms) if is_timed else None, is_timed)

        same_grants = old_grants == new_grants
        affected = self._takers(name, new_grants if same_grants else old_grants + new_grants)
        if affected:
            is_only_new_value = same_grants and not is_timed and record is not None and not record.deleted
            self._mark_pending(affected, name, can_wait=is_only_new_value and name.partition("/")[0] in self._flooding)
        return len(affected) + (self._queue_keepers(name) if self._kept_at_start else 0)

    def _mark_pending(self, subscriber_ids: set[int], name: str, *, can_wait: bool) -> None:
        """Include a secret in the next pass of these subscribers, which they get now or with the next tick."""
        for subscriber_id in subscriber_ids:
            subscriber = self._subscribers[subscriber_id]
            if not subscriber.lag_start_ms:
                subscriber.lag_start_ms = self._round_ms
            subscriber.mark_pending(name)
            if can_wait:
                self._deferred.add(subscriber_id)
            else:
                self._enqueue(subscriber)

    def _invalidate_frames(self, name: str, record: Record | None, differs_by_pod: bool) -> None:
        """Drop the cached frames of a changed secret, including that of the older version that some pods get."""
        self._frames.invalidate(name, record)
        if differs_by_pod:
            self._differing_by_pod.add(name)
            self._former_frames.invalidate(name, record)
        elif name in self._differing_by_pod:
            self._differing_by_pod.discard(name)
            self._former_frames.invalidate(name, None)

    def _queue_keepers(self, name: str) -> int:
        """Queue the subscribers that have this secret from a lost store, granted or not, and return their count."""
        subscriber_ids = self._by_kept.members_of((name,))
        for subscriber_id in subscriber_ids:
            subscriber = self._subscribers[subscriber_id]
            if name in subscriber.kept:
                subscriber.kept_changed = subscriber.kept_changed or set()
                subscriber.kept_changed.add(name)
                self._enqueue(subscriber)
        return len(subscriber_ids)
