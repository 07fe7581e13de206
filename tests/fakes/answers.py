"""Builds admin API responses, for tests that care about only a few of their fields."""

import functools

import msgspec
from msgspec import inspect

from raftsafe.client.decoding import decode, to_json

EMPTY = {inspect.StrType: "", inspect.IntType: 0, inspect.BoolType: False, inspect.DictType: {}}
EMPTY |= {inspect.VarTupleType: [], inspect.UnionType: None}
_type_info = functools.cache(inspect.type_info)


def made(kind, **fields):
    """Return a response as the client decodes it. Required fields that are not given are empty."""
    return decode(_filled(_type_info(kind), fields), kind, "a test")


def _filled(kind, value):
    if isinstance(value, msgspec.Struct):
        return to_json(value)
    kind = _plain(kind)
    if isinstance(kind, inspect.UnionType):
        kind = _plain(kind.types[0])
    if isinstance(kind, inspect.VarTupleType) and value:
        return [_filled(kind.item_type, item) for item in value]
    if isinstance(kind, inspect.StructType) and value is not None:
        types = {field.name: field.type for field in kind.fields}
        empty = {field.name: EMPTY[type(_plain(field.type))] for field in kind.fields if field.required}
        return empty | {name: _filled(types[name], each) for name, each in value.items()}
    return value


def _plain(kind):
    return kind.type if isinstance(kind, inspect.Metadata) else kind
