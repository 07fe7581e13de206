"""Finds texts by their beginnings, without comparing each with all others. Pure."""

import bisect
from collections.abc import Iterable, Iterator


class Prefixes:
    """A set of texts, such as the prefixes of a container's `envFrom` or the paths of its mounts."""

    def __init__(self, texts: Iterable[str] = ()) -> None:
        self._texts = set(texts)
        self._sorted = sorted(self._texts)
        self._lengths = sorted(set(map(len, self._texts)))

    def add(self, text: str) -> None:
        if text in self._texts:
            return
        self._texts.add(text)
        bisect.insort(self._sorted, text)
        position = bisect.bisect_left(self._lengths, len(text))
        if self._lengths[position : position + 1] != [len(text)]:
            self._lengths.insert(position, len(text))

    def of(self, text: str) -> list[str]:
        """Return the members with which the text starts."""
        lengths = self._lengths[: bisect.bisect_right(self._lengths, len(text))]
        return [prefix for length in lengths if (prefix := text[:length]) in self._texts]

    def starting_with(self, prefix: str) -> Iterator[str]:
        """Yield the members that start with the prefix."""
        for position in range(bisect.bisect_left(self._sorted, prefix), len(self._sorted)):
            if not self._sorted[position].startswith(prefix):
                return
            yield self._sorted[position]

    def any_starts_with(self, prefix: str) -> bool:
        return next(self.starting_with(prefix), None) is not None
