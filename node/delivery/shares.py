"""Computes a pod's share: the foreign secrets that fit into its volume beside its own. Pure.

A secret is shared if it is granted to another namespace. It is foreign to a pod of such a namespace unless the pod
names it. Anybody who may write a secret can grant it to every pod, so foreign secrets get only the space that is left.
If they do not all fit, their namespaces get equal parts, and within a namespace the oldest secret comes first. The
result depends on the store's state and the pod's volume, not on the order of events or on the node.

No step visits more than a few thousand entries, however many secrets are granted.

A pod's own secrets are those of its namespace and those that it names. A footprint is the space that one secret takes.
A swap is the moment in which the old and the new files both exist. During a canary, only some pods get the version "on
trial". Effort is the number of index entries visited, by which the caller limits its work per iteration of the event
loop.
"""

from __future__ import annotations

import bisect
import heapq
import itertools
import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from node.delivery import policy
from node.delivery.indexes import GrantIndex
from node.model.attributes import NONE
from node.store.records import Record
from node.store.store import Store
from sidecar.wire import messages as m
from sidecar.wire import names

PAGE_BYTES: Final = 4096
"""A file in a memory volume takes whole pages."""
DEFAULT_VOLUME_BYTES: Final = 16 << 20
"""The volume of a pod without the annotation `raftsafe.io/size`."""
UNLIMITED: Final = 1 << 62
"""Stands for an unknown number of bytes or inodes."""
MAX_RANKED_SECRETS: Final = 2 * names.MAX_SECRETS
"""How many foreign secrets are considered for a pod: more than it can hold, because some may be too large."""
MIN_CHARGED_BYTES: Final = DEFAULT_VOLUME_BYTES // names.MAX_SECRETS
"""The least that a secret counts toward its namespace's part: tiny secrets use up the count before the bytes."""
MAX_CACHE_ENTRIES: Final = 256
"""How many rankings are cached, and how many shares for each of them."""
MAX_GROWING_CANARIES: Final = 64
"""For this many canaries of one namespace, as many as can run at once, a larger version counts only in their pods."""

TOO_MANY_SECRETS: Final = f"a pod holds at most {names.MAX_SECRETS} secrets"
VOLUME_FULL: Final = "the pod's volume has no room for it"
BUFFER_FULL: Final = f"a sidecar receives at most {names.MAX_PENDING >> 20} MiB"


class Size(NamedTuple):
    """An amount of each resource that secrets take in a pod."""

    secrets: int = 0
    bytes: int = 0
    inodes: int = 0


class Footprint(Struct, frozen=True, order=True, gc=False):
    """The space that a currently valid secret takes in a pod. Footprints sort by age, oldest first."""

    created_ms: int
    name: str
    bytes: int
    inodes: int
    grants: tuple[str, ...]
    before_canary: tuple[int, int] | None = None
    """The bytes and inodes in the pods outside its canary, if the version on trial takes more."""

    def outside_canary(self) -> Footprint:
        """Return the footprint in a pod that keeps the version from before the canary."""
        if self.before_canary is None:
            return self
        size, inodes = self.before_canary
        return replace(self, bytes=size, inodes=inodes)


def volume_bytes(name: str, fields: Iterable[tuple[str, int]]) -> int:
    """Return the bytes that a secret with these (key, size) fields takes in a pod's volume.

    That is its files, and its lines in the manifest and the status file, each of which exists twice during a swap.
    """
    total = 8 * len(name) + 160
    for key, size in fields:
        pages = math.ceil(size / PAGE_BYTES) or 1
        total += pages * PAGE_BYTES + 2 * len(key) + 6
    return total


def _bytes_and_inodes(record: Record) -> tuple[int, int]:
    """Return the space that one version takes in a pod's volume.

    The inodes are its files and its directory in two generations, a link, and the directories of its namespace.
    """
    return volume_bytes(record.name, record.fields), 2 * len(record.fields) + 5


def footprint_of(record: Record | None, wall_ms: int) -> Footprint | None:
    """Return the space that a secret takes, or None if no pod can get it. During a canary the larger version counts."""
    if record is None or not record.grants:
        return None
    size, inodes = _bytes_and_inodes(record)
    is_valid, before_canary = policy.is_valid(record, wall_ms), None
    if record.differs_by_pod:
        released = record.released()
        is_valid = is_valid or policy.is_valid(released, wall_ms)
        old_size, old_inodes = _bytes_and_inodes(released)
        if size > old_size or inodes > old_inodes:
            before_canary = old_size, old_inodes
        size, inodes = max(size, old_size), max(inodes, old_inodes)
    return Footprint(record.created_ms, record.name, size, inodes, record.grants, before_canary) if is_valid else None


def _shape_of(record: Record | None) -> object | None:
    """Return the values that determine a secret's footprint, so that a write that changes none of them can be skipped.

    Return None if the footprint can also depend on the time or on a canary, or if the secret is deleted.
    """
    if record is None or record.attributes is not NONE or record.deleted or record.trying is not None:
        return None
    return record.fields, record.grants, record.created_ms


class Allotment(Struct, frozen=True, gc=False):
    """The space that one foreign secret gets in a pod."""

    rank: int
    """Its position in the ranking. Lower ranks are sent first."""
    bytes: int


@dataclass(frozen=True, slots=True)
class Share:
    """The foreign secrets that fit into one pod."""

    admitted: Mapping[str, Allotment] = field(default_factory=dict)
    """The secrets that the pod gets, by name."""
    bytes: int = 0
    """Their total size."""
    left_out: m.LeftOut = field(default_factory=m.LeftOut)
    """How many the pod does not get, the first few of them, and why."""

    def has_space_for(self, record: Record) -> bool:
        """Return whether this version of a foreign secret fits into the space that was planned for it."""
        allotment = self.admitted.get(record.name)
        return allotment is not None and volume_bytes(record.name, record.fields) <= allotment.bytes


NO_SHARE: Final = Share()
"""The share of a pod that no other namespace grants anything."""


class Ranking:
    """The secrets that other namespaces grant to some workloads, in the order in which they get space."""

    __slots__ = ("_footprints", "_shares", "_total")

    def __init__(self, by_namespace: Iterable[list[list[Footprint]]], outside_canaries: frozenset[str]) -> None:
        """Interleave the namespaces, so that the one that has used the least space so far comes next.

        Each namespace has one list per matching grant, oldest first. The secrets in `outside_canaries` count at their
        size from before the canary.
        """
        # `_total` counts all the secrets, including those that are too far back to be ranked.
        queues, self._total = [], 0
        for lists in by_namespace:
            oldest_first = (
                footprint.outside_canary() if footprint.name in outside_canaries else footprint
                for footprint in heapq.merge(*lists)
            )
            queues.append(_with_running_total(oldest_first))
            self._total += _count_distinct(lists)
        self._footprints = [footprint for _, footprint in itertools.islice(heapq.merge(*queues), MAX_RANKED_SECRETS)]
        """The first MAX_RANKED_SECRETS secrets, in the order in which they get space."""
        self._shares: dict[tuple[object, ...], Share] = {}
        """The cached results of `fit`, by its arguments."""

    def __len__(self) -> int:
        return len(self._footprints)

    def fit(self, space: Size, buffer_bytes: int, named: frozenset[str]) -> tuple[Share, int]:
        """Admit each secret in turn if it still fits, and return the share and the number of entries visited.

        `buffer_bytes` is how much foreign data the sidecar can receive. The secrets in `named` are skipped, because
        they already count as the pod's own.
        """
        key = space, buffer_bytes, named
        if (cached := self._shares.get(key)) is not None:
            return cached, 0
        admitted: dict[str, Allotment] = {}
        examples: list[str] = []
        size, inodes, first_reason = 0, 0, ""
        for rank, footprint in enumerate(self._footprints):
            if footprint.name in named:
                continue
            if len(admitted) >= space.secrets:
                reason = TOO_MANY_SECRETS
            elif size + footprint.bytes > space.bytes or inodes + footprint.inodes > space.inodes:
                reason = VOLUME_FULL
            elif size + footprint.bytes > buffer_bytes:
                reason = BUFFER_FULL
            else:
                admitted[footprint.name] = Allotment(rank, footprint.bytes)
                size, inodes = size + footprint.bytes, inodes + footprint.inodes
                continue
            first_reason = first_reason or reason
            if len(examples) < m.MAX_EXAMPLES:
                examples.append(footprint.name)
            elif len(admitted) >= space.secrets:
                break
        # The secrets beyond MAX_RANKED_SECRETS were not visited, and count as left out too.
        count = self._total - len(named) - len(admitted)
        if len(self._shares) >= MAX_CACHE_ENTRIES:
            self._shares.clear()
        left_out = m.LeftOut(count, tuple(examples), first_reason or TOO_MANY_SECRETS) if count else m.LeftOut()
        share = self._shares[key] = Share(admitted, size, left_out)
        return share, len(self._footprints)


def _count_distinct(lists: list[list[Footprint]]) -> int:
    """Count the secrets in these lists. One with several matching grants is in several of them."""
    if len(lists) == 1:
        return len(lists[0])
    return len({footprint.name for footprints in lists for footprint in footprints})


def _with_running_total(footprints: Iterable[Footprint]) -> Iterator[tuple[int, Footprint]]:
    """Yield each of a namespace's sorted secrets once, with the bytes that the namespace has used up to it."""
    used_bytes = 0
    for footprint, _duplicates in itertools.groupby(footprints):
        used_bytes += max(footprint.bytes, MIN_CHARGED_BYTES)
        yield used_bytes, footprint


class Demand(NamedTuple):
    """The space that a pod's own and named secrets take."""

    size: Size
    largest_bytes: int
    """The size of the largest of them."""
    named: frozenset[str] = frozenset()
    """Those of them that belong to other namespaces."""

    def plus(self, footprints: list[Footprint]) -> Demand:
        """Return this demand with these secrets added, and with `named` empty."""
        sizes = [footprint.bytes for footprint in footprints]
        inodes = sum(footprint.inodes for footprint in footprints)
        total = Size(self.size.secrets + len(footprints), self.size.bytes + sum(sizes), self.size.inodes + inodes)
        return Demand(total, max([self.largest_bytes, *sizes]))


class Shares:
    """An index of the sizes of all shared secrets, and of the own secrets of the pods that get any."""

    def __init__(self, source: Store, grants: GrantIndex) -> None:
        self._source, self._grants = source, grants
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
        effort, self._effort = self._effort, 0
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
