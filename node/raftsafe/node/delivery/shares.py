"""Indexes the sizes of shared secrets, from which it computes the share of each pod (ranking.py). Pure.

A secret is shared if it is granted to another namespace. It is foreign to a pod of such a namespace unless the pod
names it. Anybody who may write a secret can grant it to every pod, so foreign secrets get only the space that is left.

No step visits more than a few thousand entries, however many secrets are granted.

A pod's own secrets are those of its namespace and those that it names. Effort is the number of index entries visited,
by which the caller limits its work per iteration of the event loop.

A pod names a secret in `secrets`, `env`, `render`, a template or Vault's annotations. It has room for 2,048 secrets, up
to the size of its volume or 64 MiB. A rendered file omits the foreign secrets that it cannot hold. A new value of a
foreign secret restarts a workload only after the back-off, and its arrival or removal restarts nothing.
"""

import bisect
import itertools
from collections.abc import Iterable
from typing import Final

from raftsafe.model.attributes import NONE
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.footprints import (
    DEFAULT_VOLUME_BYTES,
    PAGE_BYTES,
    UNLIMITED,
    Demand,
    Footprint,
    Size,
    footprint_of,
    volume_bytes,
)
from raftsafe.node.delivery.indexes import GrantIndex
from raftsafe.node.delivery.ranking import (
    BUFFER_FULL,
    MAX_CACHE_ENTRIES,
    MAX_RANKED_SECRETS,
    MIN_CHARGED_BYTES,
    NO_SHARE,
    TOO_MANY_SECRETS,
    VOLUME_FULL,
    Allotment,
    Ranking,
    Share,
)
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.sidecar.wire import names

__all__ = [
    "BUFFER_FULL",
    "DEFAULT_VOLUME_BYTES",
    "MAX_CACHE_ENTRIES",
    "MAX_GROWING_CANARIES",
    "MAX_RANKED_SECRETS",
    "MIN_CHARGED_BYTES",
    "NO_SHARE",
    "PAGE_BYTES",
    "TOO_MANY_SECRETS",
    "UNLIMITED",
    "VOLUME_FULL",
    "Allotment",
    "Demand",
    "Footprint",
    "Ranking",
    "Share",
    "Shares",
    "Size",
    "footprint_of",
    "volume_bytes",
]

MAX_GROWING_CANARIES: Final = 64
"""For this many canaries of one namespace, as many as can run at once, a larger version counts only in their pods."""


def _shape_of(record: Record | None) -> object | None:
    """Return the values that determine a secret's footprint, so that a write that changes none of them can be skipped.

    Return None if the footprint can also depend on the time or on a canary, or if the secret is deleted.
    """
    if record is None or record.attributes is not NONE or record.deleted or record.trying is not None:
        return None
    return record.fields, record.grants, record.created_ms


class Shares:
    """An index of the sizes of all shared secrets, and of the own secrets of the pods that get any."""

    def __init__(self, source: Store, grants: GrantIndex) -> None:
        self._source = source
        self._grants = grants
        self._shared: dict[str, Footprint] = {}
        """The shared secrets that are valid now, by name."""
        self._shapes: dict[str, object] = {}
        """The values that determine the footprint of each shared secret, unless time or a canary also affects it."""
        self._by_grant: dict[str, dict[str, list[Footprint]]] = {}
        """The same secrets by grant and then by their own namespace, oldest first. Nothing in it is empty."""
        self._growing: dict[str, dict[str, None]] = {}
        """Those whose version on trial takes more space than the one before, by namespace and oldest first."""
        self._rankings: dict[tuple[object, ...], Ranking] = {}
        """A cache, keyed by the canaries that the pod is outside of, the namespace to skip, and each matching grant."""
        self._demands: dict[str, dict[str, Demand]] = {}
        """A cache of what own secrets take, by namespace and service account."""
        self._own: dict[str, Footprint | None] = {}
        """A cache of the footprints of the secrets in the namespaces of `_demands`."""
        self._effort = 0
        """The number of entries visited since `take_effort`. The hub uses it to limit its work per loop iteration."""

    def __contains__(self, name: str) -> bool:
        """Return whether pods in other namespaces can get this secret now."""
        return name in self._shared

    def add_effort(self, entries: int) -> None:
        """Count visited entries, so that the hub can limit its work in one loop iteration."""
        self._effort += entries

    def take_effort(self) -> int:
        """Return the number of entries visited since the last call."""
        effort = self._effort
        self._effort = 0
        return effort

    def update(self, name: str, record: Record | None, wall_ms: int) -> bool:
        """Index a secret that may have changed, and return whether that changes what other namespaces can get."""
        namespace = name.partition("/")[0]
        has_demands = namespace in self._demands
        shape = _shape_of(record)
        if shape is not None and not has_demands and self._shapes.get(name) == shape:
            return False  # only its value is new, as with most writes
        old = self._shared.get(name)
        sharing_grants = () if record is None else policy.cross_namespace_grants(namespace, record.grants)
        if old is None and not sharing_grants and not has_demands:
            return False
        footprint = footprint_of(record, wall_ms)
        self._update_own(namespace, name, footprint)
        new = footprint if sharing_grants else None
        self._remember_shape(name, None if new is None else shape)
        if old == new:
            return False
        if old is not None:
            self._remove_shared(namespace, old)
        if new is not None:
            self._add_shared(namespace, new, sharing_grants)
        return True

    def _update_own(self, namespace: str, name: str, footprint: Footprint | None) -> None:
        """Update the cached footprint of a secret for the pods of its own namespace.

        If it has changed, drop that namespace's cached demands, which are sums of these footprints.
        """
        if namespace in self._demands and self._own.get(name) != footprint:
            self._demands[namespace].clear()
            self._own[name] = footprint
        if footprint is None:
            self._own.pop(name, None)

    def _remember_shape(self, name: str, shape: object | None) -> None:
        if shape is None:
            self._shapes.pop(name, None)
        else:
            self._shapes[name] = shape

    def _add_shared(self, namespace: str, new: Footprint, sharing_grants: Iterable[str]) -> None:
        """Add a shared secret of this namespace to every index."""
        self._shared[new.name] = new
        if new.before_canary is not None:
            self._growing.setdefault(namespace, {})[new.name] = None
        for grant in sharing_grants:
            bisect.insort(self._by_grant.setdefault(grant, {}).setdefault(namespace, []), new)
        self._drop_rankings(new.grants)

    def _remove_shared(self, namespace: str, old: Footprint) -> None:
        """Remove a shared secret of this namespace from every index, and leave no empty entry behind."""
        del self._shared[old.name]
        if old.before_canary is not None:
            del self._growing[namespace][old.name]
            if not self._growing[namespace]:
                del self._growing[namespace]
        for grant in policy.cross_namespace_grants(namespace, old.grants):
            by_namespace = self._by_grant[grant]
            footprints = by_namespace[namespace]
            del footprints[bisect.bisect_left(footprints, old)]
            if not footprints:
                del by_namespace[namespace]
            if not by_namespace:
                del self._by_grant[grant]
        self._drop_rankings(old.grants)

    def _drop_rankings(self, grants: Iterable[str]) -> None:
        """Drop the cached rankings that were built from any of these grants."""
        if self._rankings:
            outdated = set(grants)
            self._rankings = {key: ranking for key, ranking in self._rankings.items() if outdated.isdisjoint(key)}

    def growing_canaries(self, namespace: str, serviceaccount: str) -> frozenset[str]:
        """Return the shared secrets of this workload whose version on trial takes more space than the one before.

        Only the oldest MAX_GROWING_CANARIES of each namespace are considered.

        The caller uses the result to count the larger size only in the pods that are in the canary.
        """
        growing = [name for group in self._growing.values() for name in itertools.islice(group, MAX_GROWING_CANARIES)]
        self._effort += len(growing)
        return frozenset(
            name for name in growing if policy.is_granted(self._shared[name].grants, namespace, serviceaccount)
        )

    def ranking(
        self, namespace: str, serviceaccount: str, outside_canaries: frozenset[str] = frozenset()
    ) -> Ranking | None:
        """Return the ranking of what other namespaces grant to this workload, or None if they grant nothing.

        The secrets in `outside_canaries` count at their size from before the canary.
        """
        matching = policy.matching_grants(namespace, serviceaccount)
        if self._by_grant.keys().isdisjoint(matching):
            return None
        grants = [grant for grant in dict.fromkeys(matching) if grant in self._by_grant]
        # Namespaces that own none of these secrets have nothing to skip, so they can share one cached ranking.
        skipped = namespace if any(namespace in self._by_grant[grant] for grant in grants) else ""
        key = (outside_canaries, skipped, *grants)
        if (cached := self._rankings.get(key)) is not None:
            return cached
        by_namespace: dict[str, list[list[Footprint]]] = {}
        for grant in grants:
            for owner, footprints in self._by_grant[grant].items():
                if owner != namespace:
                    by_namespace.setdefault(owner, []).append(footprints)
        if not by_namespace:
            return None
        if len(self._rankings) >= MAX_CACHE_ENTRIES:
            del self._rankings[next(iter(self._rankings))]
        ranking = self._rankings[key] = Ranking(by_namespace.values(), outside_canaries)
        # Ranking an entry counts as four visits.
        self._effort += 4 * len(ranking)
        return ranking

    def own_demand(self, namespace: str, serviceaccount: str, named: Iterable[str], wall_ms: int) -> Demand:
        """Return the space that a pod needs for the secrets of its own namespace and for those that it names."""
        local = self._local_demand(namespace, serviceaccount, wall_ms)
        shared = (self._shared[name] for name in named if name in self._shared and not name.startswith(f"{namespace}/"))
        granted = [footprint for footprint in shared if policy.is_granted(footprint.grants, namespace, serviceaccount)]
        if not granted:
            return local
        return local.plus(granted)._replace(named=frozenset(footprint.name for footprint in granted))

    def _local_demand(self, namespace: str, serviceaccount: str, wall_ms: int) -> Demand:
        """Return the space that a workload needs for the secrets of its own namespace. The result is cached."""
        demands = self._demands.setdefault(namespace, {})
        if serviceaccount not in demands:
            footprints = []
            for name in self._grants.own_names(namespace, serviceaccount):
                footprint = self._own.get(name) or footprint_of(self._source.get(name), wall_ms)
                if footprint is not None:
                    self._own[name] = footprint
                    footprints.append(footprint)
            demands[serviceaccount] = Demand(Size(), 0).plus(footprints)
            self._effort += len(footprints)
        return demands[serviceaccount]

    def fit(
        self,
        ranking: Ranking,
        *,
        own: Demand,
        volume: Size,
        swap_bytes: int,
        initial_foreign_bytes: int,
        spare_slots: int,
        min_bytes: int,
    ) -> Share:
        """Return the share of a pod whose `volume` has this total size, of which its own secrets take `own`.

        `swap_bytes` stay free for old versions until the new ones are written. Foreign secrets get `min_bytes` in any
        case. The sidecar has already received `initial_foreign_bytes` of them, so its buffer is assumed to hold at
        least that.

        If all foreign secrets fit, the pod gets all. If not, some space stays free, so that a later change rarely has
        to evict a secret. That is room for `spare_slots` more secrets, and enough bytes to swap the largest own secret.
        """
        free = Size(volume.secrets - own.size.secrets, volume.bytes - own.size.bytes, volume.inodes - own.size.inodes)
        buffer_bytes = max(names.MAX_PENDING - own.size.bytes - own.largest_bytes, initial_foreign_bytes)

        def fit_with_reserve(reserved_slots: int, reserved_bytes: int) -> Share:
            space = Size(free.secrets - reserved_slots, max(free.bytes - reserved_bytes, min_bytes), free.inodes)
            share, visited = ranking.fit(space, buffer_bytes, own.named)
            self._effort += visited
            return share

        share = fit_with_reserve(0, swap_bytes)
        if not share.left_out.count:
            return share
        # Also leave room for one new secret of the maximum size, but at most an eighth of the volume.
        headroom_bytes = min(volume.bytes // 8, names.MAX_SECRET_BYTES + 16 * PAGE_BYTES)
        return fit_with_reserve(spare_slots, max(swap_bytes, own.largest_bytes, headroom_bytes))
