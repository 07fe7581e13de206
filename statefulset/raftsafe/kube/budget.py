"""Limits the memory that a command spends on each namespace's objects, and records what it leaves out. Pure.

Any team can create thousands of objects of 1.5 MiB. Each namespace has its own budget, so none can use up another's.
"""

import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

NAMESPACE_BYTES: Final = 128 << 20
"""It holds several thousand ordinary workloads with their pods."""
_OVERHEAD_BYTES: Final = {b"{": 240, b"[": 120, b",": 80}
"""What Python needs beyond the text for a mapping, a list, and each further entry."""


def weight(value: object) -> int:
    """Estimate the memory of a decoded object. With many small fields, it is thirty times the length of its JSON."""
    text = msgspec.json.encode(value)
    characters = len(text) * (1 if text.isascii() else 4)  # one wide character widens its whole string
    return characters + sum(text.count(mark) * cost for mark, cost in _OVERHEAD_BYTES.items())


def why_left_out(namespace: str) -> str:
    return f"the objects in the namespace {namespace} need more than {NAMESPACE_BYTES >> 20} MiB, so some are not read"


class Budget:
    """Decides which objects are kept. Threads may share it."""

    def __init__(self) -> None:
        self._spent: Counter[str] = Counter()
        self._lock = threading.Lock()
        self.left_out: set[tuple[str, str]] = set()
        """The topic and the namespace of each incomplete list. The caller must report them."""

    def admits(self, topic: str, namespace: str, value: object) -> bool:
        """Charge a namespace for a value, or return False if it does not fit. A smaller one may still fit."""
        needed = weight(value)
        with self._lock:
            if self._spent[namespace] + needed > NAMESPACE_BYTES:
                self.left_out.add((topic, namespace))
                return False
            self._spent[namespace] += needed
            return True

    def fitting(self, topic: str, documents: Iterable[dict[str, Any]]) -> Iterator[dict[str, Any]]:
        """Yield the objects that their namespaces' budgets admit."""
        return (each for each in documents if self.admits(topic, each["metadata"].get("namespace", ""), each))
