"""Decodes and validates the body and the query of a request, using the types in model.

Invalid input is never quoted, because it may be a secret in the wrong place. The errors of json and msgspec do quote
it, so they are neither shown nor chained as a cause. Instead, a second pass compares invalid input with the declared
types and builds a message that names only a known key, a well-formed field name or a position.

A *shape* is a `_DeclaredType`. Its *notes* are the type's limits, such as "ge" and "max_length", and the wording that
`about` in model/api/requests.py gives it: "wrong" for an invalid value, "missing" for a missing key, "too_many" for
too many entries, "within" for the prefix of errors in a nested object, and "hint".
"""

import binascii
import functools
import json
import types
import typing
from collections.abc import Iterator
from typing import Annotated, Any, Final, NamedTuple, NoReturn

import msgspec
from aiohttp import web

from raftsafe.model import durations
from raftsafe.model.api.requests import Ignored, Request
from raftsafe.model.attributes import NAMES
from raftsafe.model.basic import MAX_INT
from raftsafe.model.errors import UNKNOWN_KEY, UNKNOWN_QUERY, Rejected

STRINGS_PER_CHECK: Final = 64
"""While searching a list of strings for the invalid one, this many are validated in one call."""


def body[R: Request](kind: type[R], data: bytes) -> R:
    """Decode a JSON body as the request type `kind`. Raises Rejected if it is invalid or too large."""
    value = _parse_json(data)
    if not isinstance(value, dict):
        raise Rejected("the body is not a JSON object", hint="a JSON object starts with { and ends with }")
    durations.normalize_body(value)
    return _decode(kind, value, "the body")


def query[R: Request](kind: type[R], request: web.BaseRequest) -> R:
    """Decode the query string as the request type `kind`. Raises Rejected if it is invalid."""
    if not request.rel_url.raw_query_string or kind is Ignored:
        return kind()
    given = dict(request.query)
    fields = _field_types(kind)
    if len(given) != len(request.query) or not given.keys() <= fields.keys():
        keys = ", ".join(fields) or "none"
        raise Rejected(
            "the query has a key that does not exist, or one twice", hint=f"valid keys: {keys}", subcode=UNKNOWN_QUERY
        )
    if any(len(text) > kind.longest for text in given.values()):
        raise Rejected("a query parameter is too long", hint=f"at most {kind.longest} characters")
    return _decode(kind, {key: _convert_parameter(fields[key], key, text) for key, text in given.items()}, "the query")


def _convert_parameter(shape: _DeclaredType, key: str, text: str) -> str | int | bool:
    """Convert a query parameter to its declared type.

    Only decimal digits, `true` and `false` are converted, whereas msgspec's lax mode would also accept 1e3, TRUE and
    null.
    """
    if shape.base is bool:
        if text not in ("true", "false"):
            raise Rejected(f"{key} is neither true nor false", hint="use lowercase true or false; the default is false")
        return text == "true"
    if shape.base is int:
        low = shape.notes.get("ge", 0)
        high = shape.notes.get("le", MAX_INT)
        # MAX_INT has 16 digits.
        if not (text.isascii() and text.isdigit() and len(text) <= 16 and low <= int(text) <= high):
            raise Rejected(f"{key} is not an integer from {low} to {high}", hint="use decimal digits")
        return int(text)
    return text


# JSON. The standard library parses it, because msgspec accepts duplicate keys.


class _DuplicateKey(Exception):
    pass


def _build_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object, rejecting duplicate keys."""
    if len(members := dict(pairs)) != len(pairs):
        raise _DuplicateKey
    return members


def _parse_number(text: str) -> float:
    """Parse a JSON number with a fraction or an exponent. JSON Schema treats 3.0 as an integer, so this does too."""
    number = float(text)
    return int(number) if number.is_integer() and abs(number) <= MAX_INT else number


def _reject_constant(_: str) -> NoReturn:
    """Reject NaN and Infinity, which Python's parser accepts although they are not JSON."""
    raise ValueError


_decoder: Final = json.JSONDecoder(
    object_pairs_hook=_build_object, parse_float=_parse_number, parse_constant=_reject_constant
)


def _parse_json(data: bytes) -> object:
    """Parse UTF-8 JSON. Raises Rejected outside the except blocks, so that the parser's error is not chained."""
    try:
        return _decoder.decode(data.decode())
    except _DuplicateKey:
        message = "the body has a duplicate key"
        hint = "each key and each field may appear only once"
    except UnicodeDecodeError:
        message = "the body is not UTF-8"
        hint = "values are base64; everything else is plain text"
    except json.JSONDecodeError as error:
        message = f"the body is not JSON (line {error.lineno}, column {error.colno})"
        hint = "see /v1/openapi.json"
    except ValueError, RecursionError:
        message = "the body has JSON that is nested too deeply or otherwise unsupported"
        hint = "see /v1/openapi.json"
    raise Rejected(message, hint=hint)


# Validation


def _decode[R: Request](kind: type[R], value: dict[str, Any], source: str) -> R:
    """Convert parsed input to `kind`, or raise Rejected for its first error. `source` names the input in messages."""
    decoded: R | None = _convert(kind, value)
    if decoded is not None:
        return decoded
    if not value.keys() <= _field_types(kind).keys():
        raise Rejected(f"{source} has a key that does not exist", hint=_keys_hint(kind), subcode=UNKNOWN_KEY)
    raise next(_object_errors(kind, value), Rejected(f"{source} is not valid", hint="see /v1/openapi.json"))


def _convert(annotation: Any, value: object, invalid: Any = None) -> Any:
    """Return `value` converted to the type `annotation`, or `invalid` if it does not validate."""
    try:
        decoded = msgspec.convert(value, annotation)
        _verify(decoded, value)
    except msgspec.ValidationError, ValueError, Rejected:  # a lone surrogate is a UnicodeEncodeError
        return invalid
    return decoded


def _verify(decoded: Any, raw: Any) -> None:
    """Recursively check what msgspec does not: each `Request.check`, and that base64 is canonical.

    `raw` is the parsed JSON from which `decoded` was converted. If the end of a value does not encode back to the same
    base64 text, it was truncated or altered. Raises ValueError or Rejected.
    """
    kind = type(decoded)
    if kind is bytes:
        last_group = decoded[-(len(decoded) % 3 or 3) :]  # base64 encodes each 3 bytes as 4 characters
        if binascii.b2a_base64(last_group, newline=False) != raw[-4:].encode():
            raise ValueError
    elif kind is dict:
        for key, item in decoded.items():
            _verify(item, raw[key])
    elif kind is tuple:
        # Strings need no further check.
        if decoded and type(decoded[0]) is not str:
            for item, raw_item in zip(decoded, raw, strict=True):
                _verify(item, raw_item)
    elif isinstance(decoded, Request):
        for key, raw_item in raw.items():
            _verify(getattr(decoded, key), raw_item)
        decoded.check()


# Error messages. Only invalid requests get here, and callers read each generator only up to its first error.


class _DeclaredType(NamedTuple):
    """A declared type, taken apart for building error messages."""

    annotation: Any
    base: Any
    """The annotation without its metadata, None and UNSET."""
    notes: dict[str, Any]
    """The type's limits, and the messages and hints that raftsafe.model attaches to it."""

    def accepts(self, value: object) -> bool:
        # None can be a valid result, so NotImplemented marks a failure.
        return _convert(self.annotation, value, invalid=NotImplemented) is not NotImplemented


@functools.cache
def _inspect_type(annotation: Any) -> _DeclaredType:
    """Strip the Annotated and Union layers of a type, and collect their limits and messages.

    If several layers set the same note, the outermost one wins. Of a union, only the first member is followed.
    """
    base = annotation
    notes = dict[str, Any]()
    while (origin := typing.get_origin(base)) in (Annotated, typing.Union, types.UnionType):
        base, *rest = typing.get_args(base)
        for meta in reversed(rest) if origin is Annotated else ():
            limits = {key: limit for key in ("ge", "le", "max_length") if (limit := getattr(meta, key)) is not None}
            notes = limits | (meta.extra or {}) | notes
    return _DeclaredType(annotation, base, notes)


@functools.cache
def _field_types(kind: type[Request]) -> dict[str, _DeclaredType]:
    """Return the declared type of each field, by name.

    The fields that are inherited from `Attributes` (NAMES) come last, so that hints and errors name the request's own
    fields first.
    """
    shapes = {}
    for field in sorted(msgspec.structs.fields(kind), key=lambda field: field.name in NAMES):
        shape = _inspect_type(field.type)
        shapes[field.name] = shape._replace(notes=shape.notes | {"required": field.required})
    return shapes


def _keys_hint(kind: type[Request]) -> str:
    return f"valid keys: {', '.join(_field_types(kind))}"


def _object_errors(kind: type[Request], value: dict[str, Any]) -> Iterator[Rejected]:
    """Yield the errors in a JSON object: first those of its fields, then that of the type's own `check`."""
    for key, shape in _field_types(kind).items():
        if key in value:
            yield from _value_errors(shape, value[key], key)
        elif shape.notes["required"]:
            yield Rejected(shape.notes.get("missing", f"{key} is missing"), hint=shape.notes.get("hint", ""))
    try:
        msgspec.convert(value, kind).check()
    except Rejected as error:
        yield error


def _value_errors(shape: _DeclaredType, value: Any, key: str, number: int = 0, name: str = "") -> Iterator[Rejected]:
    """Yield the errors in the value of `key`, which is a nested object, a non-empty list or map, or a single value.

    For an item of a list or map, `number` is its position and `name` its key.
    """
    container = typing.get_origin(shape.base)
    type_arguments = typing.get_args(shape.base)
    if container is None and issubclass(shape.base, Request):
        within = shape.notes.get("within", key).format(number=number)
        if not isinstance(value, dict) or not value.keys() <= _field_types(shape.base).keys():
            yield Rejected(
                f"{within}: expected an object with known keys", hint=_keys_hint(shape.base), subcode=UNKNOWN_KEY
            )
        for fault in _object_errors(shape.base, value):
            yield Rejected(f"{within}: {fault.message}", code=fault.code, hint=fault.hint, subcode=fault.subcode)
    elif (container, type(value)) in ((dict, dict), (tuple, list)) and value:
        if len(value) > shape.notes.get("max_length", len(value)):
            message = shape.notes.get("too_many", f"{key} has too many entries")
            yield Rejected(message, code="too_large", hint=shape.notes.get("too_many_hint", ""))
        yield from _list_errors(shape, value, key) if container is tuple else _map_errors(shape, value, key)
    # A single value, an empty container, or a container of the wrong type.
    elif not shape.accepts(value):
        wrong = (
            shape.notes.get("wrong") or f"{key} is {_describe_mismatch(shape, container or shape.base, type_arguments)}"
        )
        hint = shape.notes.get("hint", "times are milliseconds since 1970 (UTC)" if shape.base is int else "")
        yield Rejected(wrong.format(key=key, number=number, name=name), hint=hint)


def _list_errors(shape: _DeclaredType, items: list[Any], key: str) -> Iterator[Rejected]:
    """Yield the errors in a list's items. Strings are validated in chunks first, to skip valid ones quickly."""
    item_shape = _inspect_type(typing.get_args(shape.base)[0])
    for start in range(0, len(items), STRINGS_PER_CHECK):
        chunk = items[start : start + STRINGS_PER_CHECK]
        if item_shape.base is not str or not shape.accepts(chunk):
            for number, item in enumerate(chunk, start=start + 1):
                yield from _value_errors(item_shape, item, key, number)


def _map_errors(shape: _DeclaredType, items: dict[str, Any], key: str) -> Iterator[Rejected]:
    """Yield the errors in a map's keys, and then those in its values."""
    if not shape.accepts(items):
        name_shape, item_shape = map(_inspect_type, typing.get_args(shape.base))
        for number, name in enumerate(items, start=1):
            yield from _value_errors(name_shape, name, key, number)
        for number, (name, item) in enumerate(items.items(), start=1):  # the keys are valid, so they can be shown
            yield from _value_errors(item_shape, item, key, number, name)


def _describe_mismatch(shape: _DeclaredType, kind: Any, parts: tuple[Any, ...]) -> str:
    """Return the end of the sentence "KEY is ...", for a value that does not have the declared type.

    `kind` is that type without its arguments. For a Literal, `parts` has the allowed values.
    """
    if kind is typing.Literal:
        return f"neither {parts[0]} nor {parts[1]}" if len(parts) == 2 else f"not one of {', '.join(parts)}"
    return {
        bool: "neither true nor false",
        int: f"not an integer of at least {shape.notes.get('ge', 0)}",
        tuple: "not a list",
    }.get(kind, "malformed")
