"""Parses points in time as Kubernetes' tools print them.

A time needs a numeric offset, or the zone UTC or GMT. Without a zone it would depend on where the command runs, and
abbreviations such as CST are ambiguous.
"""

import re
from datetime import datetime
from typing import Final

_MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_WEEKDAY: Final = "(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)"
_YEAR: Final = "(?P<year>[0-9]{4})"
_MONTH: Final = f"(?P<month>{'|'.join(_MONTHS)})"
_DAY: Final = "(?P<day>[0-9]{1,2})"
_DATE: Final = f"{_YEAR}-(?P<month>[0-9]{{2}})-(?P<day>[0-9]{{2}})"
_CLOCK: Final = r"(?P<clock>[0-9]{2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]{1,9})?)"
_OFFSET: Final = "[+-][0-9]{2}:?[0-9]{2}"
_ZONE: Final = f"(?P<zone>UTC|GMT|{_OFFSET})"
_FORMS: Final = (
    # RFC 3339, as in API objects: 2027-01-31T12:00:00Z
    f"{_DATE}[Tt ]{_CLOCK}(?P<zone>[Zz]|{_OFFSET})",
    # Go's default, as in `helm list`: 2027-01-31 13:00:00.5 +0100 CET, with an optional monotonic clock reading
    f"{_DATE} {_CLOCK} {_ZONE}(?: [A-Za-z]{{3,5}}| [+-][0-9]{{2,4}})?(?: m=[+-][0-9.]+)?",
    # RFC 1123, as in `kubectl describe`: Sun, 31 Jan 2027 12:00:00 +0000
    f"{_WEEKDAY}, {_DAY} {_MONTH} {_YEAR} {_CLOCK} {_ZONE}",
    # Go's UnixDate, and `date -u`: Sun Jan 31 12:00:00 UTC 2027
    f"{_WEEKDAY} {_MONTH}  ?{_DAY} {_CLOCK} {_ZONE} {_YEAR}",
    # `kubeadm certs check-expiration`: Jan 31, 2027 12:00 UTC
    f"{_MONTH} {_DAY}, {_YEAR} (?P<clock>[0-9]{{2}}:[0-9]{{2}}) {_ZONE}",
    # `openssl x509 -enddate`: Jan 31 12:00:00 2027 GMT
    f"{_MONTH}  ?{_DAY} {_CLOCK} {_YEAR} {_ZONE}",
)
ZONE_HINT: Final = "use Z for UTC or a numeric offset, as in 2027-01-31T12:00:00Z or 2027-01-31T13:00:00+01:00"
_WITHOUT_OFFSET: Final = (
    r"[A-Za-z0-9,/ -]+[Tt ][0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:[.,][0-9]+)?)?(?: [AP]M)?"
    r"(?: [0-9]{4})?(?P<abbreviation> (?!UTC|GMT)[A-Z]{3,5})?(?: [0-9]{4})?"
)
"""A day and a time of day, followed by at most a year and an abbreviation such as CST."""


def zone_problem(text: str) -> str:
    """Return what is wrong with the zone of a time, such as "has no time zone", or "" for any other text."""
    parts = re.fullmatch(_WITHOUT_OFFSET, text)
    if parts is None:
        return ""
    return "has an ambiguous time zone abbreviation" if parts["abbreviation"] else "has no time zone"


def milliseconds(text: str) -> int | None:
    """Parse a time into milliseconds since the epoch. Return None if the text has none of the known forms.

    Raises ValueError if the day or the time does not exist.
    """
    for form in _FORMS:
        if parts := re.fullmatch(form, text):
            month = _MONTHS.index(parts["month"]) + 1 if parts["month"] in _MONTHS else int(parts["month"])
            offset = "Z" if parts["zone"].isalpha() else parts["zone"]
            moment = datetime.fromisoformat(f"{parts['year']}-{month:02}-{parts['day']:0>2}T{parts['clock']}{offset}")
            return round(moment.timestamp() * 1000)
    return None
