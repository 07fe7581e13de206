"""Parses durations as Go and kubectl print them, such as 90s, 1.5h, 720h0m0s and 2d3h.

All programs use this module. It is in this package because the sidecar can import neither the others nor a library.
"""

import re
from typing import Final

SECOND: Final = 1_000_000_000
"""Nanoseconds in a second."""
UNITS: Final = {
    "ns": 1,
    "us": 1000,
    "µs": 1000,
    "ms": 1_000_000,
    "s": SECOND,
    "m": 60 * SECOND,
    "h": 3600 * SECOND,
    "d": 86_400 * SECOND,
    "w": 7 * 86_400 * SECOND,
    "y": 365 * 86_400 * SECOND,
}
"""Nanoseconds in each unit. A year has 365 days, as in kubectl."""
MAX_LENGTH: Final = 64
"""Characters in a duration."""

_UNIT: Final = f"({'|'.join(UNITS)})"
_PART: Final = rf"([0-9]*\.)?[0-9]+{_UNIT}"
POSITIVE: Final = rf"(0+[smhdwy])*(0*[1-9][0-9]*(\.[0-9]+)?|0*\.0*[1-9][0-9]*)[smhdwy]({_PART})*"
"""A regular expression for schemas: a duration above zero that starts with seconds or a larger unit. It has the same
meaning in Python, Go and JSON Schema."""


def nanoseconds(text: str) -> int | None:
    """Returns the length of a duration, or None if the text is not one. Every number needs a unit."""
    if len(text) > MAX_LENGTH or not re.fullmatch(f"({_PART})+", text):
        return None
    total = 0
    for number, unit in re.findall("([0-9.]+)([^0-9.]+)", text):
        whole, _, fraction = number.partition(".")
        # Use integers, so that no precision is lost: 1.5h is 15 * h // 10.
        total += int(whole + fraction) * UNITS[unit] // 10 ** len(fraction)
    return total


def seconds(text: str) -> float:
    """Returns the seconds in a duration, or in a number without a unit. Raises ValueError.

    The caller checks the range, because a number can be negative, infinite or NaN."""
    length = nanoseconds(text)
    return float(text) if length is None else length / SECOND
