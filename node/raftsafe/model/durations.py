"""Converts the durations that users write into the form that is stored: up to six digits and one unit.

Nodes of every release read the stored form (`raftsafe.model.basic.Duration`), so requests are converted before anything
is proposed. Clients convert too.

The units are ns, us, ms, s, m, h, d, w and y (365 days), as in `1.5h` or `720h0m0s`. A period or an overlap must be at
least a second. It is shown in its stored form, so `1h30m` becomes `90m`.
"""

import contextlib
import re
from typing import Any, Final

from msgspec.structs import replace

from raftsafe.model.attributes import Attributes
from raftsafe.model.basic import SECONDS, STORED_DURATION, milliseconds
from raftsafe.sidecar.settings import duration

ATTRIBUTES: Final = ("rotate_every", "overlap")
"""The attributes that hold a duration."""
MAX_COUNT: Final = 999_999
"""The largest number in a stored duration."""
EXPECTED: Final = "expected a duration of at least 1s, such as 30d, 1h30m or 720h0m0s"


def to_stored(text: str) -> str:
    """Return the stored form of a duration. Raises ValueError, without quoting the text.

    A duration that is already in that form keeps its spelling. One that the form cannot express, such as 1.5s or
    30d1s, is rounded up, so that an overlap is never shorter than requested."""
    if re.fullmatch(STORED_DURATION, text):
        return text
    length = duration.nanoseconds(text)
    if length is None or length < duration.SECOND:
        raise ValueError(EXPECTED)
    for unit, unit_seconds in SECONDS.items():
        count = -(-length // (unit_seconds * duration.SECOND))  # rounded up
        if count <= MAX_COUNT:
            return _in_largest_unit(count, unit)
    raise ValueError(EXPECTED)


def _in_largest_unit(count: int, unit: str) -> str:
    """Format a duration in the largest unit, up to days, that divides it."""
    total = count * SECONDS[unit]
    for larger in "dhm":
        if SECONDS[larger] > SECONDS[unit] and total % SECONDS[larger] == 0:
            return f"{total // SECONDS[larger]}{larger}"
    return f"{count}{unit}"


def normalize_body(body: dict[str, Any]) -> None:
    """Convert the durations in the JSON of a put, patch or apply, in place. Invalid ones are left to validation."""
    batch = body.get("secrets")
    for secret in batch if isinstance(batch, list) else [body]:
        for name in ATTRIBUTES:
            if isinstance(secret, dict) and isinstance(secret.get(name), str):
                with contextlib.suppress(ValueError):
                    secret[name] = to_stored(secret[name])


def spelled_like[AnyAttributes: Attributes](change: AnyAttributes, current: Attributes) -> AnyAttributes:
    """Return `change`, but with the stored spelling of each duration whose length it does not change.

    A request for 720h therefore does not count as a change of a stored 30d.
    """
    for name in ATTRIBUTES:
        wanted = getattr(change, name)
        stored = getattr(current, name)
        if wanted and stored and milliseconds(wanted) == milliseconds(stored):
            change = replace(change, **{name: stored})
    return change
