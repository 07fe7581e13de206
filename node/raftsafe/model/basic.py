"""Declares the basic value types of requests, responses, commands and records, with their limits.

msgspec checks these limits when it decodes or converts, not when a Struct is constructed.
"""

import re
from typing import Annotated, Final, Literal

from msgspec import Meta

from raftsafe.sidecar.settings import duration
from raftsafe.sidecar.wire import names

# The reason for an undo once its cleanup has ended. It is part of the replicated state.
WHY_NOT_KEPT: Final = "the audit log has the reason"

MAX_INT: Final = (1 << 53) - 1
"""The largest integer that every JSON reader accepts without loss."""
MAX_GRANTS: Final = 4096
MAX_BATCH: Final = 256
"""Secrets in one batch. Applying it blocks the event loop for a few milliseconds."""
MAX_WHY: Final = 1024
"""The maximum number of characters in a reason, which may quote a program's output."""

END: Final = r"$(?!\n)"
"""The end of the text, in Python and in JSON Schema alike. In Python, `$` alone also matches before a last newline."""
LABEL: Final = "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
SUBDOMAIN: Final = r"(?!.*\.\.)[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?"
_GRANT: Final = re.compile(rf"^({LABEL}|\*)/({SUBDOMAIN}|\*){END}")
LINE: Final = rf"^[^\x00-\x1f\x7f]*{END}"
"""No control characters. They are listed, because what counts as printable depends on the version of Python."""

Name = Annotated[str, Meta(max_length=317, pattern=f"^{LABEL}/{SUBDOMAIN}{END}", description="namespace/name")]
Grant = Annotated[
    str,
    Meta(
        max_length=317,
        pattern=_GRANT.pattern,
        description="namespace/serviceaccount; either part may be *",
        examples=["payments/api", "payments/*"],
    ),
]
Workload = Annotated[str, Meta(max_length=317, pattern=f"^{LABEL}/{SUBDOMAIN}{END}", examples=["payments/db-applier"])]
Grants = Annotated[tuple[Grant, ...], Meta(max_length=MAX_GRANTS)]
FieldName = Annotated[str, Meta(max_length=names.MAX_FIELD, pattern=rf"^[.]?[A-Za-z0-9_-][A-Za-z0-9._-]*{END}")]
Why = Annotated[str, Meta(max_length=MAX_WHY, pattern=LINE)]
Count = Annotated[int, Meta(ge=0, le=MAX_INT)]
Positive = Annotated[int, Meta(ge=1, le=MAX_INT)]
"""A version number, or a log index that exists."""
Millis = Annotated[int, Meta(ge=0, le=MAX_INT, description="milliseconds since 1970-01-01 UTC")]
SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800}
"""Seconds in each unit of a stored duration, from the smallest to the largest."""
STORED_DURATION: Final = "[1-9][0-9]{0,5}[smhdw]"
Duration = Annotated[
    str,
    Meta(pattern=f"^{STORED_DURATION}{END}", examples=["30d", "1h30m"]),
    Meta(extra_json_schema={"x-documented": {"pattern": f"^{duration.POSITIVE}$", "maxLength": duration.MAX_LENGTH}}),
]
"""A duration as it is stored. Requests may use the documented forms, which model/durations.py converts."""
KeyKind = Literal["root", "data", "sealing", "peer-ca", "server-ca"]
Mark = Literal["", "untried", "undone", "superseded", "deleted"]
"""What happened to a version; node/store/records.py explains each."""


def is_grant(text: str) -> bool:
    """Return whether the text is namespace/serviceaccount, where either part can be *."""
    return _GRANT.match(text) is not None


def milliseconds(stored: str) -> int:
    """Return the length of a stored duration."""
    return int(stored[:-1]) * SECONDS[stored[-1]] * 1000


def documented(**schema: object) -> Meta:
    """Return an annotation with JSON Schema keywords that OpenAPI states, but that decoding does not enforce."""
    return Meta(extra_json_schema={"x-documented": schema})


def limits_of(name: str) -> Meta:
    """Return an annotation that makes OpenAPI state the limits of the type `name`, as listed in node/api/openapi.py."""
    return Meta(extra_json_schema={"x-limits": name})


def since_level(level: int) -> Meta:
    """Mark a stored field with the storage level that introduced it (a `Level`)."""
    return Meta(extra={"level": level})
