"""Computes the space that secrets take in a pod's volume. Pure."""

import math
from collections.abc import Iterable
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from raftsafe.node.delivery import policy
from raftsafe.node.store.records import Record

PAGE_BYTES: Final = 4096
"""A file in a memory volume takes whole pages."""
DEFAULT_VOLUME_BYTES: Final = 16 << 20
"""The volume of a pod without the annotation `raftsafe.io/size`."""
UNLIMITED: Final = 1 << 62
"""Stands for an unknown number of bytes or inodes."""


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
    is_valid = policy.is_valid(record, wall_ms)
    before_canary = None
    if record.differs_by_pod:
        released = record.released()
        is_valid = is_valid or policy.is_valid(released, wall_ms)
        old_size, old_inodes = _bytes_and_inodes(released)
        if size > old_size or inodes > old_inodes:
            before_canary = old_size, old_inodes
        size = max(size, old_size)
        inodes = max(inodes, old_inodes)
    return Footprint(record.created_ms, record.name, size, inodes, record.grants, before_canary) if is_valid else None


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
