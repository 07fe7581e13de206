"""Decides in which order foreign secrets get space in a pod, and which of them fit: the pod's share. Pure.

If the foreign secrets do not all fit, their namespaces get equal parts, and within a namespace the oldest secret comes
first. The result depends on the store's state and the pod's volume, not on the order of events or on the node.
"""

import heapq
import itertools
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from msgspec import Struct

from raftsafe.node.delivery.footprints import DEFAULT_VOLUME_BYTES, Footprint, Size, volume_bytes
from raftsafe.node.store.records import Record
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names

MAX_RANKED_SECRETS: Final = 2 * names.MAX_SECRETS
"""How many foreign secrets are considered for a pod: more than it can hold, because some may be too large."""
MIN_CHARGED_BYTES: Final = DEFAULT_VOLUME_BYTES // names.MAX_SECRETS
"""The least that a secret counts toward its namespace's part: tiny secrets use up the count before the bytes."""
MAX_CACHE_ENTRIES: Final = 256
"""How many rankings are cached, and how many shares for each of them."""

TOO_MANY_SECRETS: Final = f"a pod holds at most {names.MAX_SECRETS} secrets"
VOLUME_FULL: Final = "the pod's volume has no room for it"
BUFFER_FULL: Final = f"a sidecar receives at most {names.MAX_PENDING >> 20} MiB"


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
        queues = []
        self._total = 0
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
        size = 0
        inodes = 0
        first_reason = ""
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
                size += footprint.bytes
                inodes += footprint.inodes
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
