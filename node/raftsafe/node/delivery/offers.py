"""Offers one secret to one subscriber: checks access, and sends what the pod lacks. Pure.

The frames are SECRET (a value), GONE (remove the file) and DENIED (why a secret is not sent). A pass
(subscriber_sync.py) chooses the names. Costs are in the hub's units.

The version that is `due` is the one meant for a pod. It is older than the newest if the pod is outside a canary, or
while the applier has not confirmed the newest. A slot is one place within the limit on a pod's number of secrets.
"""

import functools
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from msgspec import Struct

from raftsafe.node.delivery import policy, reused, trials
from raftsafe.node.delivery.actions import Action, DecryptionFailed, Send, Withheld
from raftsafe.node.delivery.indexes import GrantIndex, WideGrants
from raftsafe.node.delivery.secret_frames import FrameFailure, SecretFrames
from raftsafe.node.delivery.subscriber import Subscriber
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names, reasons

CHECK_COST: Final = 1
"""The cost of checking one name, which is the unit of work."""
SEND_COST: Final = 8
"""The cost of one frame, here and in the server (TLS record, system call)."""
BYTES_PER_UNIT: Final = 16 << 10
"""A value costs one more unit for each this many bytes."""
COUNTERS: Final = ("secrets_sent", "gone_sent", "denied_sent", "syncs_sent", "passes_full", "blocked", "ahead")


class Moment(Struct, frozen=True):
    """The state of the node during one slice of the hub's work."""

    wall_ms: int
    index: int
    """The log index that this node has applied."""
    stale: bool
    """Whether this node has no quorum or is lagging."""


@dataclass(frozen=True, slots=True)
class SyncContext:
    """The parts of the hub that passes use."""

    source: Store
    grants: GrantIndex
    wide_grants: WideGrants
    frames: SecretFrames
    """The frames of the newest versions."""
    former_frames: SecretFrames
    """The frames of older versions, for the pods that do not get the newest yet."""
    queue_limit: int
    """How many bytes may wait for one stream."""
    enqueue: Callable[[Subscriber], None]
    """Gives a subscriber another turn."""
    index_change: Callable[[str, Record], object]
    """Tells the hub about a change that the store has not reported yet."""
    counters: dict[str, int] = field(default_factory=lambda: dict.fromkeys(COUNTERS, 0))
    cleared: dict[str, int] = field(default_factory=dict)
    """The provisional version of each secret that its applier may have."""


@functools.lru_cache(maxsize=2)
def _sync_frame(index: int, stale: bool, full: bool) -> bytes:
    """Return an encoded SYNC. It is cached, because thousands of streams get the same one."""
    return m.pack(m.Sync(index, stale, full))


def _awaits_restore(due: Record, newest: Record) -> bool:
    """Return whether a pod keeps a lost store's value instead of `due`, because a restore will bring it back.

    A provisional value was generated when the secret was recreated. It must not replace the one in use, unless the
    applier has ended that one.
    """
    return (due.provisional or newest.provisional) and not newest.is_applied


class Offers:
    """Decides as of one moment, in which the store does not change, and collects what the hub must do in `actions`."""

    __slots__ = ("_context", "_has_removed_field", "_missed", "_now", "actions")

    def __init__(self, context: SyncContext, now: Moment) -> None:
        self._context: Final = context
        self._now: Final = now
        self._missed: Final[dict[tuple[str, int, int], policy.Denied | None]] = {}
        """The results of `_missed_withdrawal`, by name, pod's version and due version."""
        self._has_removed_field: Final[dict[tuple[str, int], bool]] = {}
        """The results of `_keeps_removed_field`, by name and pod's version."""
        self.actions: Final[list[Action]] = []

    def offer(self, subscriber: Subscriber, name: str) -> int | None:
        """Check access to one secret, and send the subscriber what differs from the version that it has.

        This is the only path by which a value reaches a pod. Return the cost, or None if the subscriber's queue is
        full and the name must be offered again.
        """
        context = self._context
        due = newest = context.source.get(name)
        if newest is not None and context.grants.grants_of(name) is not newest.grants:
            context.index_change(name, newest)  # the store has not reported this change yet
        if newest is not None and newest.differs_by_pod:
            due = subscriber.version_due(newest, self._now.wall_ms)
        access = self._check_access(subscriber, name, due)
        if access is policy.NOT_YET_VALID and name in subscriber.kept:
            return self._deny(subscriber, name, reasons.APPLIER)  # with any other reason, a restore removes the file
        if not isinstance(access, policy.Allowed):
            return self.withhold(subscriber, name, access.code)
        assert due is not None and newest is not None  # a missing secret is never allowed
        if subscriber.trials and name in subscriber.trials and not trials.has_trial(subscriber, newest):
            subscriber.needs_sync = True  # a promotion sends no value, but it releases a held pod
        if subscriber.verifies and (newest.trying is not None or subscriber.witnessed):
            subscriber.follow_canary(newest)
        return self._offer_allowed(subscriber, due, newest)

    def _offer_allowed(self, subscriber: Subscriber, due: Record, newest: Record) -> int | None:
        """Continue `offer` for a secret that the subscriber may have: send the version `due`, or why it must wait."""
        name = due.name
        pod_version = subscriber.versions.get(name, 0)
        missed = self._missed_withdrawal(due, newest, pod_version)
        has_none_to_keep = not pod_version or missed is not None
        if has_none_to_keep and isinstance(release := policy.check_release(due), policy.Denied):
            return self._deny_version(subscriber, newest, missed, release.code)
        if subscriber.lost and name in subscriber.lost:
            reused.update_placed(subscriber, self._context.source.get)  # the store may have reached its number
        if pod_version >= due.version and not reused.must_replace(subscriber, due):
            # The pod has a version that this node does not know.
            if pod_version > newest.version:
                self._context.counters["ahead"] += 1
            if due.trying is not None and name not in (subscriber.trial_indexes or ()):
                subscriber.record_trial(name, self._now.index)  # it got the version on an earlier stream
            return CHECK_COST
        if not pod_version and name in subscriber.kept and _awaits_restore(due, newest):
            return self._deny(subscriber, name, reasons.APPLIER) if newest.needs_clearance else CHECK_COST
        if has_none_to_keep and self._is_unsafe_to_apply(subscriber, newest):
            return self._deny_version(subscriber, newest, missed, reasons.NOT_CURRENT)
        return self._deliver(subscriber, due, newest, missed)

    def _missed_withdrawal(self, due: Record, newest: Record, pod_version: int) -> policy.Denied | None:
        """Return why a pod must not keep the version that it has, or None. That is the same for most pods."""
        if not 0 < pod_version < (due.version or newest.version):
            return None
        key = due.name, pod_version, due.version
        if key not in self._missed:
            passed = self._context.source.history_from(newest, pod_version)
            self._missed[key] = policy.missed_withdrawal(newest, due, passed)
        return self._missed[key]

    def _is_unsafe_to_apply(self, subscriber: Subscriber, record: Record) -> bool:
        """Return whether an applier's pod must wait for its first version, as applications may use another one."""
        if not policy.is_applier(record, subscriber.namespace, subscriber.serviceaccount):
            return False
        is_cleared = self._context.cleared.get(record.name) == record.version
        return self._now.stale or (record.needs_clearance and not is_cleared)

    def _deliver(self, subscriber: Subscriber, due: Record, newest: Record, missed: policy.Denied | None) -> int | None:
        """Send the version `due` if it fits into the pod and can be decrypted. The caller must have checked access.

        `missed` is why the pod must not keep its version. Return the cost, or None if the subscriber's queue is full.
        """
        context = self._context
        name = due.name
        pod_version = subscriber.versions.get(name, 0)
        if not pod_version and not self._secure_slot(subscriber):
            return self._deny_overflow(subscriber, name)
        frames = context.frames if due is newest else context.former_frames
        frame = frames.get(due, self._now.wall_ms)
        if isinstance(frame, FrameFailure):
            if frame.new_error is not None:
                self.actions.append(DecryptionFailed(name, due.version, frame.new_error))
            if name in subscriber.inherited:  # with this reason, the sidecar keeps its file after a restore
                subscriber.kept |= {name}
            return self._deny_version(subscriber, newest, missed, reasons.SEALED)
        # An empty queue takes a frame of any size, so that the pass always makes progress.
        if subscriber.queued_bytes and subscriber.queued_bytes + len(frame) > context.queue_limit:
            return None
        if missed is not None:  # this takes effect only if the pod fails to write the new version
            self.send(subscriber, m.pack(m.Gone(name, missed.code)))
        elif pod_version == due.version:  # a sidecar accepts the version that it has only after a removal
            self.send(subscriber, m.pack(m.Gone(name, reasons.NOT_FOUND)))
        subscriber.record_delivery(name, due.version)
        reused.record_delivery(subscriber, name, self._now.index)
        if due.trying is not None:
            subscriber.record_trial(name, self._now.index)
        context.counters["secrets_sent"] += 1
        self.send(subscriber, frame, due)
        return SEND_COST + len(frame) // BYTES_PER_UNIT

    def _check_access(self, subscriber: Subscriber, name: str, due: Record | None) -> policy.Access:
        """Decide whether the subscriber may have this version now. It gets no secret that it does not ask for."""
        if due is None or not subscriber.takes(name):
            return policy.NOT_FOUND
        grants = self._context.wide_grants.as_set(name, due.grants)
        return policy.check_access(due, subscriber.namespace, subscriber.serviceaccount, self._now.wall_ms, grants)

    def check_current_access(self, subscriber: Subscriber, name: str) -> policy.Access:
        """Look up the version that is meant for the subscriber, and decide whether it may have it now."""
        record = self._context.source.get(name)
        due = None if record is None else subscriber.version_due(record, self._now.wall_ms)
        return self._check_access(subscriber, name, due)

    def withhold(self, subscriber: Subscriber, name: str, code: str) -> int:
        """Handle a secret that the subscriber may not have, and return the cost.

        It is sent GONE if it has the secret, DENIED if it only asked for it by name, and otherwise nothing.
        """
        was_in_pod = subscriber.withdraw(name, self._context.source.get(name))
        if name not in subscriber.want:
            subscriber.forget_denials((name,))
        elif was_in_pod:
            subscriber.record_denial(name, code)  # the GONE below has the code, so no DENIED needs to follow
        else:
            return self._deny(subscriber, name, code)
        if not was_in_pod:
            return CHECK_COST
        if subscriber.overflow:
            subscriber.pending_full = True  # a secret that exceeded the limit can take the free slot
        self.send_gone(subscriber, name, code)
        return SEND_COST

    def _secure_slot(self, subscriber: Subscriber) -> bool:
        """Try to get a new secret under the limit on a pod's number of secrets, and return whether it can be sent.

        A client may count a removed secret until the next SYNC, so that SYNC is sent first if necessary. The first set
        after a restore must be one batch.
        """
        in_pod = subscriber.versions
        if len(in_pod) < names.MAX_SECRETS <= len(in_pod) + subscriber.batch_removals and not subscriber.inherited:
            self.send_sync(subscriber, ends_pass=False)
        return len(in_pod) < names.MAX_SECRETS

    def _deny(self, subscriber: Subscriber, name: str, code: str) -> int:
        """Send and audit why a secret is not delivered, unless that reason was the last one sent. Return the cost."""
        if not subscriber.record_denial(name, code):
            return CHECK_COST
        self.send_denied(subscriber, name, code)
        self.actions.append(Withheld(subscriber.id, name, code))
        return SEND_COST

    def _deny_version(self, subscriber: Subscriber, newest: Record, missed: policy.Denied | None, code: str) -> int:
        """Deny a version that cannot be sent, and remove the pod's own if it has `missed` a withdrawal.

        No message removes one field, so a pod with a removed field loses the whole secret.
        """
        if missed is not None:
            self.withhold(subscriber, newest.name, missed.code)
        elif self._keeps_removed_field(subscriber, newest):
            self.withhold(subscriber, newest.name, reasons.NOT_FOUND)
        return self._deny(subscriber, newest.name, code)

    def _keeps_removed_field(self, subscriber: Subscriber, newest: Record) -> bool:
        """Return whether a released version has removed a field of the pod's version."""
        pod_version = subscriber.versions.get(newest.name, 0)
        key = newest.name, pod_version
        if key not in self._has_removed_field:
            passed = self._context.source.history_from(newest, pod_version)
            self._has_removed_field[key] = bool(passed and policy.removed_fields(newest, passed))
        return self._has_removed_field[key]

    def _deny_overflow(self, subscriber: Subscriber, name: str) -> int:
        """Deny the first secret beyond a pod's limit, but not the others, which may be 100 000. Return the cost."""
        if subscriber.overflow:
            return CHECK_COST
        subscriber.overflow = True
        return self._deny(subscriber, name, reasons.TOO_LARGE)

    # -- frames ----------------------------------------------------------------------------------------------------

    def send_gone(self, subscriber: Subscriber, name: str, code: str) -> None:
        """Tell the sidecar to remove a secret. The loss of a grant is also audited."""
        subscriber.batch_removals += 1
        self._context.counters["gone_sent"] += 1
        self.send(subscriber, m.pack(m.Gone(name, code)))
        if code == reasons.NOT_GRANTED:
            self.actions.append(Withheld(subscriber.id, name, code))

    def send_denied(self, subscriber: Subscriber, name: str, code: str) -> None:
        self._context.counters["denied_sent"] += 1
        self.send(subscriber, m.pack(m.Denied(name, code, reasons.DENIED[code])))

    def send_sync(self, subscriber: Subscriber, *, ends_pass: bool) -> None:
        """End the current batch with a SYNC, at which the sidecar writes it."""
        now = self._now
        completes_set = ends_pass and subscriber.is_full_pass
        subscriber.end_batch(stale=now.stale, completes_set=completes_set)
        # This SYNC completes the change that the lag metric is timing, so a receipt with this index ends the timing.
        if ends_pass and subscriber.lag_start_ms and not subscriber.lag_index and not subscriber.pending:
            subscriber.lag_index = now.index
        self._context.counters["syncs_sent"] += 1
        if subscriber.wants_trials:
            subscriber.trials = trials.of(subscriber, self._context.source)
        if subscriber.wants_trials or subscriber.witnessed:
            sync = m.Sync(now.index, now.stale, completes_set, subscriber.trials, bool(subscriber.witnessed))
            self.send(subscriber, m.pack(sync))
        else:
            self.send(subscriber, _sync_frame(now.index, now.stale, completes_set))

    def send(self, subscriber: Subscriber, frame: bytes, record: Record | None = None) -> None:
        """Append a frame to the subscriber's stream. `record` is the version whose value it contains, if any."""
        subscriber.needs_sync = True
        subscriber.queued_bytes += len(frame)
        self.actions.append(Send(subscriber.id, frame, record))
