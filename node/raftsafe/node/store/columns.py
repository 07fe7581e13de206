"""Derives the flat form in which commands and records are stored from their fields.

A stored Struct is a list of columns: its fields in order, with `attributes` replaced by one column for each attribute.
A column that is marked `since_level(LEVEL)` is written only by a store that has reached that level.

NAMES lists all attributes of a secret, and RECIPE those about rotation. NONE stands for a secret without attributes,
and for the change that clears all of them. WINDOW_KEPT is the change that clears only the rotation settings.
"""

import functools
import operator
from collections.abc import Callable
from typing import Annotated, Any, Final, NamedTuple

import msgspec
from msgspec import UNSET, Meta, Struct

from raftsafe.model.attributes import NAMES, NONE, RECIPE, WINDOW_KEPT, Attributes
from raftsafe.model.basic import Count, FieldName
from raftsafe.model.levels import Level
from raftsafe.sidecar.wire import names

KEEP: Final = "keep"
"""The stored form of an attribute that a command leaves unchanged."""
MAX_SEALED_BYTES: Final = names.MAX_SECRET_BYTES + (32 << 10)
"""1 MiB of values, 64 field names of 253 characters, and the overhead of encryption."""
MAX_WRAPPED_BYTES: Final = 1024
"""The key has 32 bytes, and the rest is room for headers."""
RETIRED_KEY_BYTES: Final = 16
"""The length of the placeholder that replaces a retired data key. The store's identity is derived from it."""

Sizes = Annotated[tuple[tuple[FieldName, Count], ...], Meta(min_length=1, max_length=names.MAX_FIELDS)]
"""Name and size in bytes of each field, sorted by name."""
FieldBits = Annotated[int, Meta(ge=0)]
"""Some fields of a version: bit N stands for the field at position N of its Sizes."""
Generation = Annotated[int, Meta(ge=0, le=(1 << 31) - 1)]
"""The number of a data key."""
WriteId = Annotated[bytes, Meta(min_length=1, max_length=64)]
Sealed = Annotated[bytes, Meta(min_length=1, max_length=MAX_SEALED_BYTES)]
Wrapped = Annotated[bytes, Meta(min_length=1, max_length=MAX_WRAPPED_BYTES)]

_DERIVED: Final = ("history", "weight")
_WINDOW_KEPT: Final = {name: KEEP for name in NAMES if name not in RECIPE}


class Stored(Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    """The base of all stored types. They are immutable, so another thread can write a snapshot without a lock."""

    def __repr__(self) -> str:
        """Show only numbers and names, never ciphertext or keys."""
        fields = msgspec.structs.asdict(self).items()
        shown = ", ".join(f"{name}={value!r}" for name, value in fields if isinstance(value, int | str | Attributes))
        return f"{type(self).__name__}({shown})"


class Column(NamedTuple):
    name: str
    get: Callable[[Any], Any]
    """Reads the column's value from a Struct."""
    default: Any
    level: int
    """The storage level that introduced the column."""


@functools.cache
def columns(kind: type[Struct]) -> tuple[Column, ...]:
    """Return the columns of a stored type in order. Fields that are derived or stored separately have none."""
    result: list[Column] = []
    for field in msgspec.structs.fields(kind):
        if field.type is Attributes:
            for column in columns(Attributes):
                get = operator.attrgetter(f"{field.name}.{column.name}")
                result.append(column._replace(get=get, default=getattr(field.default, column.name, UNSET)))
        elif field.name not in _DERIVED:
            # `since_level(LEVEL)` stores the level in the metadata of the field's annotation.
            levels = [meta.extra["level"] for meta in getattr(field.type, "__metadata__", ()) if meta.extra]
            result.append(
                Column(field.name, operator.attrgetter(field.name), field.default, max(levels, default=Level.FIRST))
            )
    return tuple(result)


def nest_attributes(flat: dict[str, Any], omitted: Attributes = NONE) -> None:
    """Replace the attribute columns in `flat` with one `attributes` entry, in place.

    An attribute without a column gets its value from `omitted`. One whose column is KEEP is left unset.
    """
    # The stored form has only one column for each attribute, so this key is invalid in the input.
    if "attributes" in flat:
        raise msgspec.ValidationError("not a column")
    attribute_columns = {name: flat.pop(name) for name in NAMES if name in flat}
    if attribute_columns == _WINDOW_KEPT and omitted is NONE:  # the common case in an apply
        flat["attributes"] = WINDOW_KEPT
    elif attribute_columns and attribute_columns != (defaults := omitted.given()):
        flat["attributes"] = {name: value for name, value in (defaults | attribute_columns).items() if value != KEEP}
    else:
        flat["attributes"] = omitted


def validate[T](value: object, kind: type[T]) -> T:
    """Validate `value` and convert it to `kind`.

    Raises msgspec.ValidationError, whose text may quote the value. Show only `invalid_field` of it.
    """
    return msgspec.convert(value, kind, builtin_types=(bytes,))


def invalid_field(error: msgspec.ValidationError) -> str:
    """Return the path of the invalid field, such as `grants[2]`, or "" if the error concerns the whole value."""
    # msgspec ends its message with " - at `$.<path>`". An unknown key is an error of the whole value.
    _, separator, path = str(error).rpartition(" - at `$.")
    return path.rstrip("`") if separator and not str(error).startswith("Object contains unknown") else ""
