"""Defines a subscriber, which is the hub's state for one sidecar's stream.

10 000 subscribers are in memory at once, so they have slots, and what most of them never need is None.
"""

import sys
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Final

from raftsafe.node.delivery import policy
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.store.records import Record
from raftsafe.sidecar.wire import messages as m

NOTHING: Final[frozenset[str]] = frozenset()
"""An empty set that all subscribers share, because each empty set takes 216 bytes."""
MAX_PENDING_NAMES: Final = 256
"""With more changed names than this, a full pass over a subscriber needs less memory and is about as fast."""
MAX_UNANSWERED_SYNCS: Final = 64
"""The most receipts that a sidecar can have credit for. Those do not count toward its rate limit."""


@dataclass(slots=True)
class LostVersion:
    """A version in a pod's files that the store has lost, because its volumes were restored (reused.py)."""

    version: int
    replaced_at: int = 0
    """The log index at which the store's own version was sent, or 0."""


class Subscriber:
    """The state of one open stream.

    The fields are grouped by who changes them: the hub, or the passes of SubscriberSync.
    """

    __slots__ = (
        "agent",
        "at_ms",
        "batch_removals",
        "blocked",
        "brought",
        "denied",
        "error",
        "excluded",
        "holds",
        "id",
        "index",
        "inherited",
        "instance",
        "is_full_pass",
        "is_new",
        "is_queued",
        "kept",
        "kept_changed",
        "lag_index",
        "lag_start_ms",
        "lost",
        "mode",
        "named",
        "namespace",
        "needs_sync",
        "notify_kind",
        "optional",
        "overflow",
        "pending",
        "pending_full",
        "pinned",
        "placed",
        "pod",
        "pod_uid",
        "queued_bytes",
        "remaining",
        "report",
        "round",
        "serviceaccount",
        "since_ms",
        "stale",
        "trial_indexes",
        "trials",
        "tries_at_startup",
        "unanswered_syncs",
        "verifier",
        "verifies",
        "versions",
        "want",
        "wants_trials",
        "withdrawn",
        "witnessed",
    )

    def __init__(  # noqa: PLR0915 - the docstrings of the fields count as statements
        self, subscriber_id: int, subscription: Subscription, held: dict[str, int], wall_ms: int, stale: bool
    ) -> None:
        # Fixed for the life of the stream. Most are documented in Subscription.
        self.id = subscriber_id
        self.namespace = sys.intern(subscription.namespace)  # one copy for all pods of a workload
        self.serviceaccount = sys.intern(subscription.serviceaccount)
        self.pod = subscription.pod
        self.pod_uid = subscription.pod_uid
        self.tries_at_startup = subscription.tries_at_startup
        self.notify_kind = subscription.notify_kind
        self.verifies = subscription.verifies
        self.verifier = subscription.verifier
        self.holds = subscription.holds
        self.wants_trials = subscription.holds or subscription.watches_reads
        self.instance = subscription.instance
        self.agent = subscription.agent
        self.mode = subscription.mode
        self.want = subscription.want
        self.optional = subscription.optional or NOTHING
        self.excluded = subscription.excluded or NOTHING
        self.pinned = subscription.pinned or NOTHING
        self.since_ms = wall_ms
        self.named = subscription.named or NOTHING
        in_files = () if self.want else (*held, *subscription.former, *subscription.kept, *subscription.inherited)
        self.brought = frozenset(name for name in in_files if not name.startswith(f"{self.namespace}/")) or NOTHING
        """The secrets of other namespaces that it had when it connected. A running application may need them."""

        # What the sidecar has been sent. Only passes change these.
        self.versions = held
        """The versions that it was sent or claimed in HELLO. While a name is here, its version never decreases."""
        self.kept = subscription.kept or NOTHING
        """The secrets whose files are still from a lost store."""
        self.inherited = frozenset(subscription.inherited) or NOTHING
        """The secrets that it had before a restore. Its first full set replaces, removes or keeps each."""
        self.lost: dict[str, LostVersion] | None = None
        """The versions in HELLO that are not the store's versions of those numbers."""
        self.withdrawn: dict[str, int] | None = None
        """The versions on trial that were removed from the pod."""
        self.trial_indexes: Mapping[str, int] | None = None
        """The log index at which each version on trial was sent, or was found in the pod when this stream began."""
        self.trials: Mapping[str, int] | None = None
        """If it `wants_trials`: the versions on trial that its last SYNC listed."""
        self.witnessed = NOTHING
        """The secrets whose canaries ask it to repeat its check."""
        self.denied: dict[str, str] | None = None
        """The last reason code sent for each secret that it asked for and does not get."""
        self.overflow = False
        """Whether it may have more secrets than one sidecar can have."""
        self.stale = stale
        """Whether it was last told that this node has no quorum or is lagging."""
        self.is_new = subscription.is_new
        """Whether the pod has no files yet. False once its first full set is sent."""

        # The current pass, and its batch (the frames since the last SYNC). Only passes change these.
        self.remaining: list[str] | None = None
        """The names left to check, with the next one at the end. None between passes."""
        self.is_full_pass = False
        """Whether the pass checks every name, and not only the changed ones."""
        self.needs_sync = False
        """Whether the batch has anything for the sidecar to apply."""
        self.batch_removals = 0
        """The number of GONE frames in the batch."""

        # The next pass. The hub adds to these, and a pass resets them when it begins.
        self.pending: set[str] | None = None
        """The changed names to check. None if there are none."""
        self.pending_full = True
        """Whether to check every name instead. A pass also sets it when it frees a slot after an overflow."""
        self.kept_changed: set[str] | None = None
        """The changed names in `kept`."""

        # Scheduling and the last receipt. Only the hub changes these.
        self.is_queued = False
        """Whether it is in the hub's queue, waiting for its turn."""
        self.round = 0
        """How many rounds of changes the hub had begun when it subscribed."""
        self.placed = dict(held)
        """The versions in its files, according to its last receipt or its HELLO."""
        self.index = 0
        """The log index of those files."""
        self.error = ""
        """The error code in its last receipt, if any."""
        self.at_ms = 0
        """When that receipt arrived, or 0 before the first."""
        self.report: m.Report | None = None
        """The details in that receipt, or None before the first."""

        # Flow control. Passes raise these, and the hub lowers them when the network or the sidecar has caught up.
        self.queued_bytes = 0
        """How much the network has not taken yet."""
        self.blocked = False
        """Whether its queue is full, so that it gets no turn."""
        self.unanswered_syncs = 0
        """How many SYNCs no receipt has followed yet. At most MAX_UNANSWERED_SYNCS."""

        # The lag metric times one change at a time, from the hub's first sight of it to the receipt.
        self.lag_start_ms = 0
        """When the hub saw that change, or 0 if none is being timed."""
        self.lag_index = 0
        """The index of the SYNC that delivered it, or 0 until a pass has sent that."""

    @property
    def key(self) -> tuple[str, str, str, str]:
        """The identity of the sidecar's process. A second stream with the same key is a reconnection."""
        return (self.namespace, self.serviceaccount, self.pod, self.instance)

    @property
    def started(self) -> Mapping[str, int]:
        """The versions that its application started with, for secrets whose files have changed or been removed."""
        return {} if self.report is None else self.report.started or {}

    def takes(self, name: str) -> bool:
        """Return whether the pod gets a secret if that is granted."""
        is_asked_for = policy.asks_for(name, self.namespace, self.want, self.named) or name in self.brought
        return is_asked_for and name not in self.excluded

    def version_due(self, record: Record, wall_ms: int) -> Record:
        """Return the version of a secret that is meant for this pod. This does not check access."""
        pod = f"{self.namespace}/{self.pod}"
        in_pod = self._highest_version(record.name)
        can_change = self._can_change(record.name, in_pod)
        on_trial = policy.gets_trial(record, pod, self.pod_uid, in_pod, can_change=can_change)
        due = policy.version_for(record, self.namespace, self.serviceaccount, wall_ms, on_trial=on_trial)
        # While the newest version waits for the applier, a pod keeps what it got in a canary, with that one's window.
        if record.kept_trial is not None and due.version < record.kept_trial.version:
            lost = (self.withdrawn or {}).get(record.name, 0)
            if self.versions.get(record.name) == record.kept_trial.version or due.version < lost:
                return record.released_trial() or due
        return due

    def _highest_version(self, name: str) -> int:
        """Return the highest version that the pod has, started with, or had on trial before its file was removed."""
        lost = (self.lost or {}).get(name)
        if lost is not None and not lost.replaced_at:
            return 0  # the store has since given that number to another value
        return max(self.versions.get(name, 0), self.started.get(name, 0), (self.withdrawn or {}).get(name, 0))

    def _can_change(self, name: str, in_pod: int) -> bool:
        """Return whether its application would read a version that it is sent now, and give it up after an undo."""
        if not self.tries_at_startup:
            return not policy.is_pinned(self.mode, self.pinned, name)
        is_starting = self.is_new and not in_pod
        return is_starting and policy.uses_secret(name, self.want, self.named)

    def follow_canary(self, record: Record) -> None:
        """Note whether the canary of a secret asks this pod to repeat its check. The next SYNC says so."""
        is_witness = policy.is_witness(record, f"{self.namespace}/{self.pod}")
        if is_witness != (record.name in self.witnessed):
            self.witnessed = self.witnessed ^ {record.name} or NOTHING
            self.needs_sync = True

    def mark_pending(self, name: str) -> None:
        """Include a secret in the next pass, or make that a full pass if too many have changed."""
        if not self.pending_full:
            if self.pending is None:
                self.pending = {name}
            elif len(self.pending) < MAX_PENDING_NAMES:
                self.pending.add(name)
            else:
                self.pending = None
                self.pending_full = True

    def record_delivery(self, name: str, version: int) -> None:
        """Record that a version was sent, which ends any denial, withdrawal or kept file of that secret."""
        self.versions[name] = version
        if name in self.kept:
            self.kept -= {name}
        if self.denied is not None:
            self.denied.pop(name, None)
        if self.withdrawn is not None:
            self.withdrawn.pop(name, None)

    def record_trial(self, name: str, index: int) -> None:
        """Record that the pod has a version on trial from this log index on. Receipts share the mapping."""
        self.trial_indexes = {**(self.trial_indexes or {}), name: index}

    def record_denial(self, name: str, code: str) -> bool:
        """Record why a secret is not sent, and return whether that differs from the last recorded reason."""
        if self.denied is None:
            self.denied = {}
        is_new_reason = self.denied.get(name) != code
        self.denied[name] = code
        return is_new_reason

    def forget_denials(self, names: Iterable[str]) -> None:
        if self.denied:
            for name in names:
                self.denied.pop(name, None)

    def end_batch(self, *, stale: bool, completes_set: bool) -> None:
        """Record that a SYNC is sent. With `completes_set`, it tells the sidecar that it has all its secrets."""
        self.stale = stale
        self.needs_sync = False
        self.batch_removals = 0
        self.unanswered_syncs = min(self.unanswered_syncs + 1, MAX_UNANSWERED_SYNCS)
        if completes_set:
            self.is_new = False
            self.inherited = NOTHING

    def withdraw(self, name: str, record: Record | None) -> bool:
        """Record that the pod loses a secret, and return whether it had it."""
        version = self.versions.pop(name, None)
        if name in self.witnessed:
            self.witnessed -= {name}
        if version and record is not None:
            self._remember_trial(record, version)
        return version is not None

    def _remember_trial(self, record: Record, version: int) -> None:
        """Remember a removed version if it was on trial. The pod accepts no older one if the secret returns."""
        if record.differs_by_pod and record.released().version < version <= record.version:
            self.withdrawn = {**(self.withdrawn or {}), record.name: version}

    def resume(self, subscription: Subscription, source: Callable[[str], Record | None], wall_ms: int) -> None:
        """Take over what the pod has lost on an earlier stream, and what it keeps after a restore."""
        for record in filter(None, map(source, subscription.removed)):
            self._remember_trial(record, subscription.removed[record.name])
        for record in filter(None, map(source, subscription.inherited)):
            # The applier has not confirmed any version yet, or may not get one.
            if not self.version_due(record, wall_ms).version or record.needs_clearance:
                self.kept |= {record.name}

    def receipt(self, node: str) -> Receipt:
        """Return a snapshot of what the sidecar last reported.

        Its reported staleness is cleared once this node is up to date again. The sidecar would correct it only with its
        next receipt, which may be days away.
        """
        report = self.report
        if report is not None and report.staleness_ms and not self.stale:
            report = replace(report, staleness_ms=0)
        return Receipt(
            pod=self.pod,
            namespace=self.namespace,
            serviceaccount=self.serviceaccount,
            node=node,
            since_ms=self.since_ms,
            index=self.index,
            placed=dict(self.placed),
            error=self.error,
            mode=self.mode,
            agent=self.agent,
            at_ms=self.at_ms,
            want=self.want,
            optional=self.optional,
            excluded=self.excluded,
            report=report,
            pinned=self.pinned,
            named=self.named,
            denied=dict(self.denied) if self.denied else None,
            former=self.kept,
            pod_uid=self.pod_uid,
            tries_at_startup=self.tries_at_startup,
            notify_kind=self.notify_kind,
            verifies=self.verifies,
            holds=self.holds,
            trial_indexes=self.trial_indexes,
        )
