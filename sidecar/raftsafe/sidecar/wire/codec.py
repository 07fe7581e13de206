"""Converts a message to and from the body of its frame, using only the declaration of its fields.

A field is declared as `Annotated[type, check]`, with OPTIONAL or OMIT_EMPTY added if a peer may omit it. Its
name is its key in the body. A check takes the key and the received value, and returns the value for the field. Its
ProtocolError names the key and the rule, never the value.
"""

import dataclasses
import functools
import socket
from collections.abc import Callable, Container, Mapping, Sequence
from typing import Any, Final, Self

from raftsafe.sidecar.wire import names
from raftsafe.sidecar.wire.frames import ProtocolError

MAX_NUMBER: Final = (1 << 63) - 1
MAX_VERSIONS: Final = 16
MAX_ADDRESSES: Final = 16

OPTIONAL: Final = "optional"
"""If the key is absent, the field has its default. None is sent by omitting the key."""
OMIT_EMPTY: Final = "omit empty"
"""Like OPTIONAL, and an empty or false value is omitted too."""

Body = Mapping[str, Any]
Check = Callable[[str, Any], Any]


class Declared:
    """Base of the dataclasses that are sent. Unknown keys are ignored, because a newer peer may add some."""

    __slots__ = ()

    def to_body(self) -> dict[str, Any]:
        return encode(self)

    @classmethod
    def from_body(cls, body: Body) -> Self:
        """Validate a received body, and build the message. Raises ProtocolError."""
        return cls(*decode(cls, body))


@functools.cache
def _layout(kind: Any) -> tuple[tuple[str, Check, bool, bool, Any], ...]:
    """Return (key, check, may be absent, omitted if empty, default) for each field of a class that has a check."""
    layout = []
    for field in dataclasses.fields(kind):
        # `__metadata__` has the arguments of Annotated that follow the type.
        if hasattr(field.type, "__metadata__"):
            check, *marks = field.type.__metadata__
            default = field.default if field.default_factory is dataclasses.MISSING else field.default_factory()
            layout.append((field.name, check, bool(marks), OMIT_EMPTY in marks, default))
    return tuple(layout)


def encode(message: Declared) -> dict[str, Any]:
    """Convert a message to a body, omitting None and the empty values of OMIT_EMPTY fields."""
    body: dict[str, Any] = {}
    kind: type = type(message)
    for key, _, _, omit_empty, _ in _layout(kind):
        value = getattr(message, key)
        if value is None or (omit_empty and not value):
            continue
        if isinstance(value, (int, str)):
            body[key] = value
        elif isinstance(value, tuple):
            body[key] = list(value)
        else:
            body[key] = dict(value) if isinstance(value, Mapping) else value
    return body


def decode(kind: type, body: Body) -> list[Any]:
    """Validate a body, and return its values in the order of the fields of the class `kind`. Raises ProtocolError."""
    return [
        default if optional and key not in body else check(key, body.get(key))
        for key, check, optional, _, default in _layout(kind)
    ]


# -- checks ------------------------------------------------------------------------------------------------------
def number(low: int = 0, high: int = MAX_NUMBER) -> Check:
    """Build a check for an integer from `low` to `high`."""

    def check(key: str, value: Any) -> int:
        if type(value) is not int or not low <= value <= high:  # isinstance would accept a bool
            raise ProtocolError(f"{key} is not an integer from {low} to {high}")
        return value

    return check


def text(low: int, high: int) -> Check:
    """Build a check for a string of `low` to `high` characters."""

    def check(key: str, value: Any) -> str:
        if type(value) is not str or not low <= len(value) <= high:
            raise ProtocolError(f"{key} is not a string of {low} to {high} characters")
        return value

    return check


def one_of(known: Container[str], otherwise: str) -> Check:
    """Build a check for one of the `known` strings. `otherwise` describes any other value in the error."""

    def check(key: str, value: Any) -> str:
        if type(value) is not str or value not in known:
            raise ProtocolError(f"{key} is {otherwise}")
        return value

    return check


def secret_versions(low: int) -> Check:
    """Build a check for a map from secret names to versions of at least `low`."""

    def check(key: str, value: Any) -> dict[str, int]:
        if type(value) is not dict or len(value) > names.MAX_SECRETS:
            raise ProtocolError(f"{key} is not a map of at most {names.MAX_SECRETS} names")
        for name, version in value.items():
            named = type(name) is str and names.is_secret(name)
            if not named or type(version) is not int or not low <= version <= MAX_NUMBER:
                raise ProtocolError(f"{key} is not a map of namespace/name to version")
        return value

    return check


def flag(key: str, value: Any) -> bool:
    if type(value) is not bool:
        raise ProtocolError(f"{key} is not true or false")
    return value


def secret_name(key: str, value: Any) -> str:
    """Check that the value is a valid `namespace/name`."""
    if type(value) is not str or not names.is_secret(value):
        raise ProtocolError(f"{key} is not namespace/name")
    return value


def secret_names(key: str, value: Any) -> tuple[str, ...]:
    """Check that the value is a list of valid `namespace/name`, within the limit for one sidecar."""
    if type(value) is not list or len(value) > names.MAX_SECRETS:
        raise ProtocolError(f"{key} is not a list of at most {names.MAX_SECRETS}")
    if not all(type(name) is str and names.is_secret(name) for name in value):
        raise ProtocolError(f"{key} is not a list of namespace/name")
    return tuple(value)


def versions_by_position(key: str, value: Any, ordered: Sequence[str]) -> dict[str, int]:
    """Decode a list that has a version or nil for each of the `ordered` secrets into a map. Raises ProtocolError."""
    if type(value) is not list or len(value) != len(ordered):
        raise ProtocolError(f"{key} is not a list with one entry for each secret")
    return {name: number()(key, version) for name, version in zip(ordered, value, strict=True) if version is not None}


def secret_fields(key: str, value: Any) -> dict[str, bytes]:
    """Check that the value maps valid field names to bytes, within the limits for one secret."""
    if type(value) is not dict or not 1 <= len(value) <= names.MAX_FIELDS:
        raise ProtocolError(f"{key} is not a map of 1 to {names.MAX_FIELDS} entries")
    total = 0
    for field, data in value.items():
        if type(field) is not str or not names.is_field(field) or type(data) is not bytes:
            raise ProtocolError(f"{key} is not a map of field names to bytes")
        total += len(data)
    if total > names.MAX_SECRET_BYTES:
        raise ProtocolError(f"a secret of {total} bytes is over the limit of {names.MAX_SECRET_BYTES}")
    return value


def pinned_names(key: str, value: Any) -> tuple[str, ...]:
    """Check that the value is a list of secret names, with or without a namespace, or `*`."""
    if type(value) is not list or len(value) > names.MAX_PINNED or not all(type(name) is str for name in value):
        raise ProtocolError(f"{key} is not a list of at most {names.MAX_PINNED} strings")
    # is_secret() needs a namespace, for which "own" is a placeholder.
    if not all(name == names.EVERY or names.is_secret(name) for name in names.qualified(value, "own")):
        raise ProtocolError(f"{key} has an entry that is neither * nor the name of a secret")
    return tuple(value)


def protocol_versions(key: str, value: Any) -> tuple[int, ...]:
    """Check that the value is a short, non-empty list of protocol versions."""
    if type(value) is not list or not 1 <= len(value) <= MAX_VERSIONS:
        raise ProtocolError(f"{key} is not a list of 1 to {MAX_VERSIONS}")
    if not all(type(version) is int and 1 <= version <= MAX_NUMBER for version in value):
        raise ProtocolError(f"{key} is not a list of positive integers")
    return tuple(value)


def addresses(key: str, value: Any) -> tuple[str, ...]:
    """Check that the value is a short list of IP addresses, and return them in canonical form."""
    if type(value) is not list or len(value) > MAX_ADDRESSES:
        raise ProtocolError(f"{key} is not a list of at most {MAX_ADDRESSES}")
    try:
        return tuple(canonical_address(str(address)) for address in value)
    except ValueError:
        raise ProtocolError(f"{key} has an entry that is not an address") from None


def canonical_address(address: str) -> str:
    """Return an IP address in canonical form, keeping any zone (RFC 4007). Raises ValueError.

    The module `ipaddress` is not used, because it would cost every pod 300 KiB.
    """
    host, percent, zone = address.partition("%")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    if percent and (family == socket.AF_INET or not zone or "%" in zone):
        raise ValueError("not an address with its zone")
    try:
        return socket.inet_ntop(family, socket.inet_pton(family, host)) + percent + zone
    except OSError:
        raise ValueError("not an address") from None
