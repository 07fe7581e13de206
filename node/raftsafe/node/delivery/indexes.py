"""Indexes secrets by grant and by validity window.

With 100 000 secrets and 10 000 sidecars, neither a new sidecar, a change nor the passing of time may cost a scan. The
indexes only find what may be affected. They decide nothing, because they may lag behind the store.
"""

import heapq
from collections.abc import Hashable, Iterable, Iterator
from typing import Final

from raftsafe.node.delivery.policy import matching_grants

MAX_GRANTS_IN_TUPLE: Final = 16
"""With more grants than this, a frozenset is faster to search than the tuple."""


class MultiMap[Member: Hashable]:
    """Maps each key to a set of members. A key without members is removed."""

    __slots__ = ("_sets",)

    def __init__(self) -> None:
        self._sets: dict[str, set[Member]] = {}

    def add(self, key: str, member: Member) -> None:
        self._sets.setdefault(key, set()).add(member)

    def remove(self, key: str, member: Member) -> None:
        members = self._sets.get(key)
        if members is not None:
            members.discard(member)
            if not members:
                del self._sets[key]

    def members(self, key: str) -> Iterable[Member]:
        """Return the members of one key, without copying them."""
        return self._sets.get(key, ())

    def members_of(self, keys: Iterable[str]) -> set[Member]:
        """Return a new set with the members of all these keys."""
        members: set[Member] = set()
        for key in keys:
            if key in self._sets:
                members |= self._sets[key]
        return members

    def __len__(self) -> int:
        return len(self._sets)


class GrantIndex:
    """The grants of every secret that the hub has seen, including deleted ones, by name and by grant."""

    __slots__ = ("_by_cross_namespace_grant", "_by_local_grant", "_grants")

    def __init__(self) -> None:
        self._grants: dict[str, tuple[str, ...]] = {}
        self._by_local_grant: MultiMap[str] = MultiMap()
        """Names by the grants that match their own namespace, with a `*` namespace replaced by that one."""
        self._by_cross_namespace_grant: MultiMap[str] = MultiMap()
        """Names by the grants that can match other namespaces."""

    def __len__(self) -> int:
        return len(self._grants)

    def __iter__(self) -> Iterator[str]:
        return iter(self._grants)

    def grants_of(self, name: str) -> tuple[str, ...]:
        """Return the indexed grants of a secret, or () if it is unknown."""
        return self._grants.get(name, ())

    def put(self, name: str, grants: tuple[str, ...]) -> None:
        """Replace the grants of a secret. An empty tuple removes it from the index."""
        old = self._grants.get(name, ())
        if old == grants:
            if grants:
                self._grants[name] = grants  # keep the store's own tuple, so that callers can compare by identity
            return
        namespace = name.partition("/")[0]
        for grant in old:
            grant_namespace, _, account = grant.partition("/")
            self._by_cross_namespace_grant.remove(grant, name)
            if grant_namespace in (namespace, "*"):
                self._by_local_grant.remove(f"{namespace}/{account}", name)
        for grant in grants:
            grant_namespace, _, account = grant.partition("/")
            if grant_namespace != namespace:
                self._by_cross_namespace_grant.add(grant, name)
            if grant_namespace in (namespace, "*"):
                self._by_local_grant.add(f"{namespace}/{account}", name)
        if grants:
            self._grants[name] = grants
        else:
            self._grants.pop(name, None)

    def granted_names(self, namespace: str, serviceaccount: str) -> set[str]:
        """Return the secrets that are granted to a workload, whether or not they are valid now."""
        return self._by_cross_namespace_grant.members_of(matching_grants(namespace, serviceaccount)) | self.own_names(
            namespace, serviceaccount
        )

    def own_names(self, namespace: str, serviceaccount: str) -> set[str]:
        """Return the granted secrets in the workload's own namespace, at a cost that does not depend on the others."""
        return self._by_local_grant.members_of((f"{namespace}/{serviceaccount}", f"{namespace}/*"))


class WideGrants:
    """Caches long lists of grants as sets, so that all subscribers of a secret can search them quickly."""

    __slots__ = ("_sets",)

    def __init__(self) -> None:
        self._sets: dict[str, tuple[tuple[str, ...], frozenset[str]]] = {}
        """By secret name: the tuple of grants, and the set that was built from it."""

    def as_set(self, name: str, grants: tuple[str, ...]) -> frozenset[str] | None:
        """Return a secret's grants as a set, or None if the tuple is short enough to search directly.

        A cached set is used only if it was built from this very tuple object.
        """
        if len(grants) <= MAX_GRANTS_IN_TUPLE:
            return None
        cached = self._sets.get(name)
        if cached is None or cached[0] is not grants:
            cached = self._sets[name] = (grants, frozenset(grants))
        return cached[1]

    def drop(self, name: str) -> None:
        self._sets.pop(name, None)


# -- validity periods ----------------------------------------------------------------------------------------------
# The next moment at which time alone changes who gets a secret, so that `not_before` and `expires` take effect on open
# streams within a second.
MAX_CLOCK_SLEW_MS: Final = 1_000
"""A wall clock that goes back further than this was set, not slewed, so all windows are checked again."""


class ValidityTimers:
    """Schedules each secret for the next time at which its validity window opens or closes."""

    __slots__ = ("_heap", "_last_wall_ms", "_next_ms", "_windowed")

    def __init__(self) -> None:
        self._next_ms: dict[str, int] = {}
        """The scheduled time of each secret. An entry of `_heap` that disagrees with it is obsolete."""
        self._heap: list[tuple[int, str]] = []
        """Pairs of a due time and a secret's name, earliest first."""
        self._windowed: set[str] = set()
        """Every secret that has a window, including one that has already closed."""
        self._last_wall_ms: int | None = None
        """The time of the last `pop_due`, to detect that the clock was set back."""

    def __len__(self) -> int:
        return len(self._next_ms)

    def put(self, name: str, at_ms: int | None, windowed: bool) -> None:
        """Schedule a secret for `at_ms`, or unschedule it if that is None. `windowed` says whether it has a window at
        all.
        """
        if windowed:
            self._windowed.add(name)
        else:
            self._windowed.discard(name)
        if self._next_ms.get(name) == at_ms:
            return
        if at_ms is None:
            self._next_ms.pop(name, None)
            return
        self._next_ms[name] = at_ms
        heapq.heappush(self._heap, (at_ms, name))
        if len(self._heap) > 2 * len(self._next_ms) + 64:  # Rebuild the heap once most of its entries are obsolete.
            self._heap = [(due_ms, secret) for secret, due_ms in self._next_ms.items()]
            heapq.heapify(self._heap)

    def pop_due(self, wall_ms: int) -> list[str]:
        """Unschedule and return the secrets whose time has come.

        If the wall clock was set back, return every secret with a window, because any of them may be valid again.
        """
        was_set_back = self._last_wall_ms is not None and wall_ms < self._last_wall_ms - MAX_CLOCK_SLEW_MS
        self._last_wall_ms = wall_ms
        if was_set_back:
            self._next_ms.clear()
            self._heap.clear()
            return sorted(self._windowed)
        names: list[str] = []
        while self._heap and self._heap[0][0] <= wall_ms:
            due_ms, name = heapq.heappop(self._heap)
            if self._next_ms.get(name) == due_ms:
                del self._next_ms[name]
                names.append(name)
        return names
