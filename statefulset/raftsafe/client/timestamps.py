"""Parses points in time in the form of ISO 8601, such as 2027-01-31T12:00:00Z.

A time needs Z or a numeric offset. Without one, it would depend on where the command runs.
"""

import contextlib
from datetime import date, datetime
from typing import Final

ZONE_HINT: Final = "use Z for UTC or a numeric offset, as in 2027-01-31T12:00:00Z or 2027-01-31T13:00:00+01:00"


def milliseconds(text: str) -> int | None:
    """Parse a time with a zone into milliseconds since the epoch. Return None for any other text."""
    moment = _parse(text)
    return round(moment.timestamp() * 1000) if moment and moment.tzinfo else None


def lacks_zone(text: str) -> bool:
    """Return whether the text is a day and a time of day without a zone. A date alone needs none."""
    with contextlib.suppress(ValueError):
        date.fromisoformat(text)
        return False
    moment = _parse(text)
    return moment is not None and moment.tzinfo is None


def _parse(text: str) -> datetime | None:
    try:
        return datetime.fromisoformat(text.upper())  # RFC 3339 also allows a lowercase z
    except ValueError:
        return None
