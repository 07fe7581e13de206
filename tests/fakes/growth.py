"""Checks how work grows with its input. It counts steps, which a busy machine does not change."""

import sys
from collections.abc import Callable


def steps(action: Callable[[], object]) -> int:
    """Count the calls and the lines that run. Calls alone would miss a loop that makes none."""
    count, earlier = 0, sys.gettrace()

    def note(*_: object) -> Callable[..., object]:
        nonlocal count
        count += 1
        return note

    sys.settrace(note)
    try:
        action()
    finally:
        sys.settrace(earlier)
    return count


def assert_linear(build: Callable[[int], object], read: Callable[[object], object]) -> None:
    """Each further entry must cost as much as an earlier one. Differences leave out what every input costs."""
    read(build(39))  # imports, and patterns that are compiled once
    small, medium, large = (steps(lambda each=each: read(each)) for each in map(build, (40, 80, 160)))
    assert large - medium <= 2.15 * (medium - small) + 100
