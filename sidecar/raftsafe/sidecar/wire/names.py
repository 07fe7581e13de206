"""Validates the names of secrets, fields and namespaces, and defines their limits.

A name becomes a path in the pod, so an invalid one is refused and never repaired.
"""

import re
from collections.abc import Container, Iterable, Iterator
from typing import Final

_LABEL: Final = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_NAMESPACE = re.compile(_LABEL)
_SECRET = re.compile(rf"{_LABEL}/[a-z0-9](?:[a-z0-9.-]{{0,251}}[a-z0-9])?")
_FIELD = re.compile(r"\.?[A-Za-z0-9_-][A-Za-z0-9._-]*")
_FIRST_FIELD = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,252}")
_QUOTED = re.compile(r"""(?=["']([a-z0-9./-]{1,317})["'])""")
"""Matches quoted text that is short enough for a secret's name. The lookahead lets matches overlap."""

MAX_SECRETS: Final = 2048
"""The secrets that one sidecar may hold. 2048 of the longest names (317 bytes) with versions fit one HELLO frame."""
MAX_PENDING: Final = 64 << 20
"""The maximum bytes of values that a sidecar has received but not yet written."""
MAX_FIELDS: Final = 64
MAX_FIELD: Final = 253
"""The maximum characters in a field's name."""
MAX_SECRET_BYTES: Final = 1 << 20
"""The store's limit for all values of one secret together."""
OVERLAP_SUFFIXES: Final = (".previous", ".next")
"""The endings of the fields that a rotation with overlap adds."""
PLAIN_FIELD: Final = "value"
"""A secret whose only field has this name is written as one file instead of a directory."""
EVERY: Final = "*"
"""Stands for all secrets in a list of pinned ones, which an application reads only at startup."""
ALL_PINNED: Final = (EVERY,)
MAX_PINNED: Final = 256
"""A sidecar with more pinned secrets sends ALL_PINNED, so that HELLO fits into one frame."""


def is_namespace(text: str) -> bool:
    """Return whether the text is a DNS label: 1 to 63 of [a-z0-9-], with a letter or digit at both ends."""
    return _NAMESPACE.fullmatch(text) is not None


def is_secret(text: str) -> bool:
    """Return whether the text is a valid `namespace/name`, of at most 63 + 1 + 253 characters and without `..`."""
    return _SECRET.fullmatch(text) is not None and ".." not in text


def is_field(text: str) -> bool:
    """Return whether the text is a valid field name, by the rules for a key of a Kubernetes Secret.

    That is 1 to 253 of [A-Za-z0-9._-], except `.` and names that start with `..`, which the sidecar's own files use.
    """
    return len(text) <= MAX_FIELD and _FIELD.fullmatch(text) is not None


def is_first_field(text: str) -> bool:
    """Return whether the first storage format allows this field name too.

    It requires that the name starts with a letter or digit, and has no `..`.
    """
    return _FIRST_FIELD.fullmatch(text) is not None and ".." not in text


def quoted_in(template: str) -> Iterator[str]:
    """Yield the string literals of a template that could be a secret's name, with or without a namespace."""
    # is_secret() needs a namespace, for which `own` is a placeholder.
    return (text for text in _QUOTED.findall(template) if is_secret(text if "/" in text else f"own/{text}"))


def qualified(names: Iterable[str], namespace: str) -> frozenset[str]:
    """Adds `namespace` to each name that has none."""
    return frozenset(name if "/" in name or name == EVERY else f"{namespace}/{name}" for name in names)


def is_pinned(pinned: Container[str], name: str) -> bool:
    """Return whether `pinned`, a result of qualified(), includes the secret by name or through EVERY."""
    return EVERY in pinned or name in pinned
