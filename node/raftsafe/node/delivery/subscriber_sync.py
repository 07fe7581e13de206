"""Brings a subscriber up to date: compares what it has with what it may have, name by name. Pure.

One such comparison is a pass. A new subscriber, a reconnection, a change, an expiry and a slow reader that has caught
up all lead to the same pass, over more or fewer names. Nothing is decided from remembered changes: each name is checked
against the store's current record and the current time. So a secret that was revoked while it waited is never sent, and
a version never goes back.

offers.py decides what is sent for each name.

The hub schedules the passes and limits the work in each slice. Costs are in its units of work.
"""

from typing import Final

from raftsafe.node.delivery import policy
from raftsafe.node.delivery.actions import Action
from raftsafe.node.delivery.offers import BYTES_PER_UNIT, CHECK_COST, COUNTERS, SEND_COST, Moment, Offers, SyncContext
from raftsafe.node.delivery.subscriber import Subscriber
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names, reasons

__all__ = [
    "BYTES_PER_UNIT",
    "CHECK_COST",
    "COUNTERS",
    "MAX_QUEUED_BYTES",
    "SEND_COST",
    "Moment",
    "SubscriberSync",
    "SyncContext",
]

MAX_QUEUED_BYTES: Final = 4 << 20
"""How much may wait for one stream: three of the largest secrets. More would spend memory on stuck readers, and less
would make a large set wait for the network too often."""


class SubscriberSync:
    """Runs passes as of one moment, and collects what the hub must do in `actions`.

    The hub creates one for each slice of work. The progress of a pass is stored in its subscriber.
    """

    __slots__ = ("_context", "_now", "_offers", "actions")

    def __init__(self, context: SyncContext, now: Moment) -> None:
        self._context: Final = context
        self._now: Final = now
        self._offers: Final = Offers(context, now)
        self.actions: Final[list[Action]] = self._offers.actions

    def advance(self, subscriber: Subscriber, budget: int) -> int:
        """Run a subscriber's passes until it is up to date, its queue is full or `budget` is spent. Return the cost.

        A subscriber that is up to date is also told if this node has lost or regained its quorum.
        """
        context = self._context
        spent = 1
        while subscriber.remaining is not None or self._begin_pass(subscriber):
            assert subscriber.remaining is not None
            while subscriber.remaining:
                cost = self._offers.offer(subscriber, subscriber.remaining[-1])
                if cost is None:
                    return spent + self._block(subscriber)
                subscriber.remaining.pop()
                spent += cost
                if spent >= budget:
                    context.enqueue(subscriber)
                    return spent
            spent += self._end_pass(subscriber)
            if subscriber.queued_bytes > context.queue_limit:
                return spent + self._block(subscriber)
        if subscriber.stale != self._now.stale:
            subscriber.stale = self._now.stale
            self._offers.send(subscriber, m.pack(m.Stale(self._now.stale)))
            spent += SEND_COST
        return spent

    def _block(self, subscriber: Subscriber) -> int:
        """Stop serving a subscriber until the network has taken its queued frames, and return the cost."""
        subscriber.blocked = True
        self._context.counters["blocked"] += 1
        return CHECK_COST

    def _begin_pass(self, subscriber: Subscriber) -> bool:
        """Start a pass if anything has changed for the subscriber, and return whether one was started.

        This moves the pending names to `subscriber.remaining`, and already sends the removals that must come first.
        """
        is_full = subscriber.pending_full
        if not (is_full or subscriber.pending or subscriber.kept_changed):
            return False
        to_check = subscriber.pending or set()
        subscriber.is_full_pass = is_full
        subscriber.needs_sync = False
        subscriber.pending = None
        subscriber.pending_full = False
        if subscriber.kept or subscriber.kept_changed or subscriber.inherited:
            self._withdraw_kept(subscriber)
        if is_full:
            subscriber.overflow = False
            to_check = self._all_names(subscriber)
            self._context.counters["passes_full"] += 1
        subscriber.remaining = _stack_by_priority(subscriber, to_check)
        return True

    def _end_pass(self, subscriber: Subscriber) -> int:
        """Finish a pass, with a SYNC if it is a full one or has sent anything. Return the cost."""
        subscriber.remaining = None
        if subscriber.is_full_pass or subscriber.needs_sync:
            self._offers.send_sync(subscriber, ends_pass=True)
            return SEND_COST
        if not subscriber.pending and not subscriber.lag_index:
            subscriber.lag_start_ms = 0  # the change did not affect this subscriber, so there is no lag to measure
        return 0

    def _withdraw_kept(self, subscriber: Subscriber) -> None:
        """Remove the files from a lost store whose secrets this store has revoked, deleted, purged or let expire."""
        kept = subscriber.kept | subscriber.inherited
        candidates = kept if subscriber.is_full_pass else kept.intersection(subscriber.kept_changed or ())
        subscriber.kept_changed = None
        withdrawn = {name: code for name in sorted(candidates) if (code := self._why_withdrawn(subscriber, name))}
        for name, code in withdrawn.items():
            # A sidecar ignores GONE for a secret that this store never sent it. An empty SECRET in the same batch makes
            # the name known, and is never written.
            record = self._context.source.get(name)
            empty = m.Secret(name, 1 if record is None else record.version, self._now.index, {names.PLAIN_FIELD: b""})
            self._offers.send(subscriber, m.pack(empty))
            self._offers.send_gone(subscriber, name, code)
        if withdrawn:
            subscriber.kept = subscriber.kept.difference(withdrawn)
            subscriber.inherited = subscriber.inherited.difference(withdrawn)

    def _why_withdrawn(self, subscriber: Subscriber, name: str) -> str | None:
        """Return the reason code if a lost store's value is withdrawn now, or was before a later write."""
        if name in subscriber.kept and self._is_withdrawn(subscriber, name):
            denial = self._offers.check_current_access(subscriber, name)
            assert isinstance(denial, policy.Denied)  # a withdrawn secret is never allowed
            return denial.code
        source = self._context.source
        record = source.get(name)
        may_keep = record is None or policy.was_never_withdrawn(record, source.history_from(record, 1))
        return None if may_keep else reasons.NOT_FOUND

    def _is_withdrawn(self, subscriber: Subscriber, name: str) -> bool:
        """Return whether a pod loses a kept secret. It keeps one that this store never had: a restore may bring it."""
        record = self._context.source.get(name)
        if record is None:
            return self._context.source.was_purged(name)
        due = subscriber.version_due(record, self._now.wall_ms)
        return policy.withdraws_kept_value(due, subscriber.namespace, subscriber.serviceaccount, self._now.wall_ms)

    def _all_names(self, subscriber: Subscriber) -> set[str]:
        """Return every name that a subscriber may get or lose."""
        if subscriber.want:
            return {*subscriber.want, *subscriber.versions}
        granted = self._context.grants.own_names(subscriber.namespace, subscriber.serviceaccount)
        return granted.union(subscriber.named, subscriber.brought, subscriber.versions)


def _stack_by_priority(subscriber: Subscriber, to_check: set[str]) -> list[str]:
    """Return these names as a stack, with the first one to offer at the end.

    Secrets that the pod has come first, so that removals free space. The rest is alphabetical, unless there are far
    more names than a pod can hold.
    """
    if len(to_check) <= 1:
        return list(to_check)
    stack = sorted(to_check, reverse=True) if len(to_check) <= 2 * names.MAX_SECRETS else list(to_check)
    if subscriber.is_full_pass:
        stack.sort(key=subscriber.versions.__contains__)
    return stack
