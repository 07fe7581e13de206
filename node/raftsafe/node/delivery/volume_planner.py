"""Plans which foreign secrets a pod loses and gets in its next pass, so that its own secrets always fit. Pure.

The foreign secrets in the pod's share are "admitted". Planning only withholds secrets, and grants none.

A full pass sends a "full set". The hub limits the effort of the passes in each iteration of the event loop.
"""

import functools
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

from raftsafe.node.delivery import policy
from raftsafe.node.delivery.footprints import UNLIMITED, volume_bytes
from raftsafe.node.delivery.ranking import NO_SHARE, Share
from raftsafe.node.delivery.shares import Shares
from raftsafe.node.delivery.subscriber import Subscriber
from raftsafe.node.delivery.volume_budget import SPARE_SLOTS, VolumeBudget
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.sidecar.wire import names, reasons

THROTTLE_MIN_SECRETS: Final = 256
THROTTLE_INTERVAL_MS: Final = 250
"""A pod with at least THROTTLE_MIN_SECRETS gets foreign changes only this often, and its own at once. Each SYNC costs
the pod a new generation of files, and the node a receipt that lists them all."""
MAX_NEW_BYTES_IN_FULL_SET: Final = 4 * names.MAX_SECRET_BYTES
"""How much new foreign data a sidecar that reconnects may get with its full set."""
ENTRIES_PER_UNIT: Final = 8
"""How many visited index entries count as one unit of the hub's work."""


class VolumePlan(NamedTuple):
    """What one pass does with the foreign secrets of a pod."""

    to_remove: list[str]
    """Removed before anything is sent."""
    sync_after_removals: bool
    """Whether the removals need a SYNC of their own, because their files take space until the next generation."""
    to_offer: list[str]
    """Offered after the pod's own secrets, in this order."""


NO_PLAN: Final = VolumePlan([], False, [])
"""The plan for a pod that neither has foreign secrets nor is granted any."""


class VolumePlanner:
    """Plans the foreign secrets of all subscribers, and updates their budgets from their receipts."""

    def __init__(self, source: Store, shares: Shares, index_change: Callable[[str, Record], object]) -> None:
        """`index_change(name, record)` tells the hub about a change that the store has not reported yet."""
        self._source = source
        self._shares = shares
        self._index_change = index_change
        self._throttled: set[int] = set()
        """The subscribers whose foreign changes wait for the next tick."""
        self._shrunk: dict[int, VolumeBudget] = {}
        """The budgets that assume a smaller volume than their sidecar has stated, by subscriber."""

    def take_effort(self) -> int:
        """Return the work done since the last call, in the hub's units."""
        return self._shares.take_effort() // ENTRIES_PER_UNIT

    def add_effort(self, units: int) -> None:
        """Count work that the caller has done, in the hub's units."""
        self._shares.add_effort(units * ENTRIES_PER_UNIT)

    def needs_pass(self, subscriber: Subscriber, wall_ms: int) -> bool:
        """Return whether foreign changes alone start a pass now. If they must wait, `pop_due` returns it later."""
        volume = subscriber.volume
        if volume is None or not volume.is_outdated:
            return False
        is_recent = 0 <= wall_ms - volume.planned_at_ms < THROTTLE_INTERVAL_MS
        if is_recent and len(subscriber.versions) >= THROTTLE_MIN_SECRETS and not volume.has_unwritten:
            self._throttled.add(subscriber.id)
            return False
        return True

    def pop_due(self, wall_ms: int) -> set[int]:
        """Return the subscribers that need another turn: the throttled, and those whose stated size applies again."""
        recovered = {subscriber_id for subscriber_id, volume in self._shrunk.items() if volume.recover(wall_ms)}
        for subscriber_id in recovered:
            del self._shrunk[subscriber_id]
        throttled = self._throttled
        self._throttled = set()
        return throttled | recovered

    def plan(self, subscriber: Subscriber, own_names: set[str], wall_ms: int, index: int) -> VolumePlan:
        """Recompute a pod's share as of log index `index`, and return the steps that bring the pod in line with it.

        `own_names` are the secrets of this pass that are not foreign.
        """
        volume = subscriber.volume
        assert volume is not None
        # `has_unwritten` means that the sidecar failed to write an update. begin_plan() resets it.
        previous_share = volume.share
        has_unwritten = volume.has_unwritten
        changed = volume.begin_plan(wall_ms, index)
        if subscriber.is_full_pass:  # it does not rely on recorded changes, and checks every foreign secret of the pod
            changed = set(filter(volume.is_foreign, subscriber.versions))
        if changed:
            self._refresh_sizes(changed, wall_ms)
        elif previous_share is NO_SHARE and not self._is_granted_foreign_secrets(subscriber):
            return NO_PLAN

        old_foreign_bytes = self._outgoing_sizes(subscriber, changed, wall_ms)
        swap_bytes = self._begin_swap(subscriber, volume, own_names, old_foreign_bytes, wall_ms)
        self._recompute_share(subscriber, volume, changed, swap_bytes, wall_ms)
        admitted = volume.share.admitted
        affected = changed | self._moved_by_new_share(subscriber, previous_share, volume.share)

        # Some secrets cannot be replaced in place. They are removed first, and then sent again.
        to_resend = _blocked_by_old_files(volume, old_foreign_bytes, swap_bytes)
        if has_unwritten:
            to_resend |= _unwritten_updates(subscriber, admitted)
        without_space = affected.difference(admitted)
        subscriber.forget_denials(without_space)
        to_remove = to_resend | {name for name in without_space if name in subscriber.versions}
        must_free_first = has_unwritten or bool(to_resend) or _is_tight(volume, previous_share, to_remove, swap_bytes)

        to_offer = sorted((affected | to_resend) - without_space, key=lambda name: admitted[name].rank)
        # Only a sidecar that has reconnected can have secrets that this stream has not sent.
        if subscriber.is_full_pass and (subscriber.is_resumed or subscriber.from_other_store):
            to_offer = _postpone_large_additions(subscriber, volume, to_offer)
        return VolumePlan(sorted(to_remove), bool(to_remove) and must_free_first, to_offer)

    def _refresh_sizes(self, foreign_names: Iterable[str], wall_ms: int) -> None:
        """Update the indexed sizes of these secrets from the store.

        The index may lag behind the store or the clock, and no secret may be evicted because of an outdated size.
        """
        for name in foreign_names:
            record = self._source.get(name)
            if record is not None and self._shares.update(name, record, wall_ms):
                self._index_change(name, record)

    def _is_granted_foreign_secrets(self, subscriber: Subscriber) -> bool:
        return self._shares.ranking(subscriber.namespace, subscriber.serviceaccount) is not None

    def _outgoing_sizes(self, subscriber: Subscriber, changed: Iterable[str], wall_ms: int) -> dict[str, int]:
        """Return the size of the pod's version of each of these secrets that is about to be replaced or removed."""
        sizes = {}
        for name in changed:
            pod_version = subscriber.versions.get(name, 0)
            record = self._source.get(name)
            if not pod_version or record is None:
                continue
            due = subscriber.version_due(record, wall_ms)
            is_replaced = due.version > pod_version
            if is_replaced or not policy.is_allowed(due, subscriber.namespace, subscriber.serviceaccount, wall_ms):
                sizes[name] = version_bytes(record, pod_version)
        return sizes

    def _begin_swap(
        self,
        subscriber: Subscriber,
        volume: VolumeBudget,
        own_names: set[str],
        old_foreign_bytes: Mapping[str, int],
        wall_ms: int,
    ) -> int:
        """Reserve space for the old versions of this pass, and return how many bytes that is.

        A foreign secret that no pod can get any more is only removed, so it needs none.
        """
        largest_foreign = max((size for name, size in old_foreign_bytes.items() if name in self._shares), default=0)
        return volume.begin_swap(self._outgoing_sizes(subscriber, own_names, wall_ms), largest_foreign)

    def _recompute_share(
        self, subscriber: Subscriber, volume: VolumeBudget, changed: set[str], swap_bytes: int, wall_ms: int
    ) -> None:
        """Update the pod's share. In a full pass, `changed` is every foreign secret that the pod has."""
        present_bytes = 0
        if subscriber.is_full_pass:
            present_bytes = self._total_bytes((name, subscriber.versions[name]) for name in changed)
        volume.compute_share(
            self._shares,
            subscriber.serviceaccount,
            wall_ms,
            functools.partial(self._is_in_canary, subscriber, wall_ms),
            swap_bytes=swap_bytes,
            initial_foreign_bytes=present_bytes,
        )
        # Each changed secret counts as four visited index entries.
        self._shares.add_effort(4 * len(changed))

    def _moved_by_new_share(self, subscriber: Subscriber, previous: Share, share: Share) -> set[str]:
        """Return the secrets that have lost their space, and those that have space but are not in the pod."""
        if share.admitted is previous.admitted and not subscriber.is_full_pass:
            return set()
        self._shares.add_effort(len(share.admitted) // 2)
        return (previous.admitted.keys() - share.admitted.keys()) | (share.admitted.keys() - subscriber.versions.keys())

    def _is_in_canary(self, subscriber: Subscriber, wall_ms: int, name: str) -> bool:
        """Return whether the pod gets the newest version of the secret, and not the one from before its canary."""
        record = self._source.get(name)
        return record is not None and subscriber.version_due(record, wall_ms) is record

    def _total_bytes(self, versions: Iterable[tuple[str, int]]) -> int:
        """Return the space that these (name, version) pairs take in a pod."""
        return sum(version_bytes(self._source.get(name), version) for name, version in versions)

    def apply_receipt(self, subscriber: Subscriber, wall_ms: int) -> bool:
        """Update a pod's budget from its latest receipt, and return whether its share must be computed again."""
        volume = subscriber.volume
        in_pod = subscriber.versions
        placed = subscriber.placed
        if volume is None or volume.share is NO_SHARE:
            return False
        if subscriber.error == reasons.NO_SPACE:
            return self._shrink(subscriber, volume, wall_ms)
        volume.record_successful_write()
        if not volume.is_swapping:
            return False
        if any(name in placed and placed[name] != in_pod.get(name) for name in volume.unconfirmed_swaps):
            return False  # an old version is still in the files
        volume.end_swap()
        return volume.is_outdated

    def _shrink(self, subscriber: Subscriber, volume: VolumeBudget, wall_ms: int) -> bool:
        """Assume a smaller volume after a write failed for lack of space, and return whether the budget changed."""
        placed_bytes = self._total_bytes(subscriber.placed.items())
        wanted_bytes = 0  # only matters while the size is unknown
        if volume.limit_bytes == UNLIMITED:
            wanted_bytes = placed_bytes + self._total_bytes(subscriber.versions.items() - subscriber.placed.items())
        if not volume.shrink(placed_bytes, wanted_bytes, wall_ms):
            return False
        if volume.may_recover:
            self._shrunk[subscriber.id] = volume
        return True


def version_bytes(record: Record | None, version: int) -> int:
    """Return the space that a version takes in a pod, or 0 for version 0.

    A version that is no longer in the history is assumed to be as large as the newest.
    """
    if record is None or not version:
        return 0
    return volume_bytes(record.name, (record.find(version) or record).fields)


def _blocked_by_old_files(volume: VolumeBudget, old_foreign_bytes: Mapping[str, int], swap_bytes: int) -> set[str]:
    """Return the foreign secrets that must be removed and sent again, because their old files are in the way.

    The share counts a secret at its new size, so one that shrinks takes more than planned until it is replaced.
    """
    admitted = volume.share.admitted
    excess = {
        name: old_bytes - admitted[name].bytes
        for name, old_bytes in old_foreign_bytes.items()
        if name in admitted and old_bytes > admitted[name].bytes
    }
    return set(excess) if swap_bytes + sum(excess.values()) > volume.spare_bytes else set()


def _unwritten_updates(subscriber: Subscriber, foreign_names: Iterable[str]) -> set[str]:
    """Return those of these secrets whose files have an older version than the pod was sent."""
    return {name for name in foreign_names if 0 < subscriber.placed.get(name, 0) < subscriber.versions.get(name, 0)}


def _is_tight(volume: VolumeBudget, previous: Share, to_remove: Iterable[str], swap_bytes: int) -> bool:
    """Return whether the new files may not fit while the files of the removed secrets still exist."""
    removed_bytes = sum(previous.admitted[name].bytes for name in to_remove if name in previous.admitted)
    return volume.is_crowded or removed_bytes + swap_bytes > volume.spare_bytes


def _postpone_large_additions(subscriber: Subscriber, volume: VolumeBudget, to_offer: list[str]) -> list[str]:
    """Move the foreign secrets that are new to a pod to the next pass if they are many or large, and return the rest.

    A sidecar that reconnects may still have secrets that it could not write, or that are from another store. Only a
    full set makes it drop them, so large additions must follow that set.
    """
    new = {name for name in to_offer if name not in subscriber.versions and name not in subscriber.from_other_store}
    new_bytes = sum(volume.share.admitted[name].bytes for name in new)
    if len(new) <= SPARE_SLOTS and new_bytes <= MAX_NEW_BYTES_IN_FULL_SET:
        return to_offer
    volume.postpone(new)
    return [name for name in to_offer if name not in new]
