"""Declares and parses the quotas of namespaces. A limit's *scope* is a namespace, DEFAULT or INSTALLED."""

import re
from typing import Annotated, Final, Literal, get_args

from msgspec import Meta

from raftsafe.model import quantity
from raftsafe.model.basic import END, LABEL, MAX_INT, Count

Resource = Literal["secrets", "bytes"]
"""`secrets` counts deleted ones until they are purged. `bytes` counts older versions, field names and grants too."""
RESOURCES: Final[tuple[Resource, ...]] = get_args(Resource)
UNLIMITED: Final = "unlimited"
Limit = Count | Literal["unlimited"]

DEFAULT: Final = "*"
"""The scope of the limits for every namespace without limits of its own."""
INSTALLED: Final = ""
"""The scope of the default from the nodes' settings. It applies where DEFAULT has no limit."""
Scope = Annotated[str, Meta(pattern=rf"^({LABEL}|\*|){END}")]
OWN: Final = "raftsafe"
"""The namespace of the secrets about the store itself, such as the recovery key. No default applies to it."""

MAX_LIMITS: Final = 4096
NEARLY_FULL: Final = 0.8
"""The fraction of a limit at which doctor and the alerts start to warn."""

_LIMIT: Final = f"([0-9]{{1,16}}([kMG]|[KMG]i)?|{UNLIMITED})"
QUOTA: Final = re.compile(f",*(secrets={_LIMIT}(,+bytes={_LIMIT})?|bytes={_LIMIT}(,+secrets={_LIMIT})?)?,*")
"""The syntax that parse_quota accepts, for the Helm chart's schema."""


def parse_limit(text: str) -> Limit:
    """Parse a limit such as `500`, `64Mi` or `unlimited`. Raises ValueError."""
    if text == UNLIMITED:
        return UNLIMITED
    limit = quantity.parse(text) if re.fullmatch(_LIMIT, text) else None
    if limit is None or limit > MAX_INT:
        raise ValueError("expected an integer such as 500 or 64Mi, or unlimited")
    return int(limit)


def parse_quota(text: str) -> dict[Resource, Limit]:
    """Parse a quota such as `secrets=500,bytes=64Mi`. Raises ValueError."""
    limits: dict[Resource, Limit] = {}
    for part in filter(None, text.split(",")):
        name, _, limit = part.partition("=")
        resource = next((known for known in RESOURCES if known == name and known not in limits), None)
        if resource is None:
            raise ValueError("expected secrets=NUMBER, bytes=SIZE or both, such as secrets=500,bytes=64Mi")
        limits[resource] = parse_limit(limit)
    return limits
