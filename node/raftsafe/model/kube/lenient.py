"""Converts a Kubernetes object to a struct, of which one odd field costs only that field. Pure."""

import contextlib
import functools
from collections.abc import Mapping
from types import UnionType
from typing import Any, get_args, get_origin

import msgspec


class Part(msgspec.Struct, frozen=True, rename="camel", gc=False):
    """The fields that are read of an object, or of a part of one. Each needs a default. All others are dropped."""


_fields = functools.cache(msgspec.structs.fields)


def convert[AnyPart: Part](document: object, kind: type[AnyPart]) -> AnyPart:
    """Return the document as a struct, or itself if it is one. A value of the wrong type counts as absent."""
    return _converted(document, kind) or kind()


def _converted(value: object, kind: Any) -> Any:
    """Return as much of the value as has this type, or None."""
    with contextlib.suppress(msgspec.ValidationError, UnicodeError):
        return msgspec.convert(value, kind)
    origin = get_origin(kind)
    arguments = get_args(kind)
    if origin is UnionType:  # with None
        return _converted(value, arguments[0])
    if origin is tuple and isinstance(value, list):
        return tuple(_present({index: _converted(item, arguments[0]) for index, item in enumerate(value)}).values())
    if origin is dict and isinstance(value, Mapping):
        return _present({key: _converted(item, arguments[1]) for key, item in value.items()})
    if isinstance(kind, type) and issubclass(kind, Part) and isinstance(value, Mapping):
        given = (field for field in _fields(kind) if field.encode_name in value)
        return kind(**_present({field.name: _converted(value[field.encode_name], field.type) for field in given}))
    return None


def _present(values: dict[Any, Any]) -> dict[Any, Any]:
    return {key: value for key, value in values.items() if value is not None}
