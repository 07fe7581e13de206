"""HELLO's `pinned`: the secrets that an application reads only when it starts.

A name without a namespace is of the pod's own namespace.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final

from sidecar.wire import checks, names
from sidecar.wire.frames import ProtocolError

EVERY: Final = "*"
ALL: Final = (EVERY,)
MAX_NAMES: Final = 256
"""A sidecar with more sends ALL, so that HELLO stays one frame."""


def qualified(pinned: Iterable[str], namespace: str) -> frozenset[str]:
    return frozenset(name if "/" in name or name == EVERY else f"{namespace}/{name}" for name in pinned)


def covers(pinned: Container[str], name: str) -> bool:
    """`pinned`: as qualified() returns it."""
    return EVERY in pinned or name in pinned


def checked(body: checks.Body, key: str) -> tuple[str, ...]:
    """Empty if the key is absent. Raises ProtocolError."""
    value = body.get(key, [])
    if type(value) is not list or len(value) > MAX_NAMES or not all(type(name) is str for name in value):
        raise ProtocolError(f"{key} is not a list of at most {MAX_NAMES} strings")
    if not all(name == EVERY or names.is_secret(name) for name in qualified(value, "own")):
        raise ProtocolError(f"{key} has an entry that is neither * nor the name of a secret")
    return tuple(value)
