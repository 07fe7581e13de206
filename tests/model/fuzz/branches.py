"""Measures which branches of the product an input takes, with `sys.monitoring`."""

import contextlib
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from types import CodeType
from typing import Final

from raftsafe import node, sidecar

PRODUCT: Final = tuple(f"{Path(folder)}/" for package in (node, sidecar) for folder in package.__path__)
TOOL_ID: Final = 4
"""Python reserves no use for this ID, so a debugger or coverage.py can run at the same time."""
FUNCTION_ENTRY: Final = -1

type Edge = tuple[int, int, int]
"""The ID of a code object, which is slow to hash itself, and the offsets from which and to which it jumped."""
type Feature = tuple[Edge, int]
"""An edge, and the bit length of how often it was taken. So a longer loop is news only if it is about twice as long."""


class Branches:
    """Counts the edges taken in files whose paths start with one of `prefixes`."""

    def __init__(self, prefixes: tuple[str, ...]) -> None:
        self._prefixes = prefixes
        self._taken: Counter[Edge] = Counter()

    def take_features(self) -> set[Feature]:
        """Returns what ran since the last call."""
        taken, self._taken = self._taken, Counter()
        return {(edge, times.bit_length()) for edge, times in taken.items()}

    def on_branch(self, code: CodeType, source: int, destination: int) -> object:
        if not code.co_filename.startswith(self._prefixes):
            return sys.monitoring.DISABLE
        self._taken[id(code), source, destination] += 1
        return None

    def on_start(self, code: CodeType, offset: int) -> object:
        return self.on_branch(code, FUNCTION_ENTRY, offset)


@contextlib.contextmanager
def watching(prefixes: tuple[str, ...]) -> Iterator[Branches]:
    monitoring, events = sys.monitoring, sys.monitoring.events
    branches = Branches(prefixes)
    monitoring.use_tool_id(TOOL_ID, "raftsafe-fuzz")
    try:
        monitoring.register_callback(TOOL_ID, events.PY_START, branches.on_start)
        monitoring.register_callback(TOOL_ID, events.BRANCH_LEFT, branches.on_branch)
        monitoring.register_callback(TOOL_ID, events.BRANCH_RIGHT, branches.on_branch)
        monitoring.set_events(TOOL_ID, events.PY_START | events.BRANCH_LEFT | events.BRANCH_RIGHT)
        # An earlier run with other prefixes may have disabled the events that this one needs.
        monitoring.restart_events()
        yield branches
    finally:
        monitoring.free_tool_id(TOOL_ID)
