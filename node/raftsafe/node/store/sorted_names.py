"""Keeps names sorted in blocks. In a single list of 100,000, each insertion would move half of the entries."""

import bisect
import itertools
import operator
from collections.abc import Iterator
from typing import Final

BLOCK_NAMES: Final = 512
"""A block of twice this size is split in two. Moving so few entries is cheap."""
_LAST_NAME: Final = operator.itemgetter(-1)


class SortedNames:
    """A sorted set of names. No block is empty."""

    __slots__ = ("_blocks",)

    def __init__(self) -> None:
        self._blocks: list[list[str]] = []

    def add(self, name: str) -> None:
        """Insert a name, which must not be in the set."""
        blocks = self._blocks
        if not blocks:
            blocks.append([name])
            return
        # Use the first block that ends at or after the name, or the last block if the name is above all others.
        position = min(bisect.bisect_left(blocks, name, key=_LAST_NAME), len(blocks) - 1)
        block = blocks[position]
        bisect.insort(block, name)
        if len(block) >= 2 * BLOCK_NAMES:
            blocks[position : position + 1] = [block[:BLOCK_NAMES], block[BLOCK_NAMES:]]

    def remove(self, name: str) -> None:
        """Remove a name, which must be in the set."""
        position = bisect.bisect_left(self._blocks, name, key=_LAST_NAME)
        block = self._blocks[position]
        del block[bisect.bisect_left(block, name)]
        if not block:
            del self._blocks[position]

    @property
    def last(self) -> str:
        """The highest name, or "" if the set is empty."""
        return self._blocks[-1][-1] if self._blocks else ""

    def __iter__(self) -> Iterator[str]:
        return itertools.chain.from_iterable(self._blocks)

    def starting(self, first: str) -> Iterator[str]:
        """Yield the names that are not below `first`, in order."""
        position = bisect.bisect_left(self._blocks, first, key=_LAST_NAME)
        # Only the first block can contain lower names. The slice is empty if all names are below `first`.
        for block in itertools.islice(self._blocks, position, position + 1):
            yield from itertools.islice(block, bisect.bisect_left(block, first), None)
        for block in itertools.islice(self._blocks, position + 1, None):
            yield from block
