"""The values in a template, and how each of them becomes text.

Text and numbers are written as they are, bytes as UTF-8 text, and lists and maps as JSON. Other objects are an error.
Python's own notation, such as `{'a': 1}` or `b'...'`, never reaches a file.
"""

import json
from collections.abc import Callable, ItemsView, Iterator, KeysView, ValuesView
from typing import Any, Final

from raftsafe.sidecar.render import formats
from raftsafe.sidecar.render.formats import RenderError

NOT_TEXT: Final = "a value is not UTF-8 text; use the filter b64encode, or bytes"
NOT_DATA: Final = "only text, numbers, booleans, none, lists and maps can be written"
NOT_SCALAR: Final = "this filter takes text, bytes or a number; apply the filter json to other values first"


class Binary(bytes):
    """Bytes in a template. Converting them to text decodes UTF-8 or raises RenderError, and never gives b'...'.

    Operators on a Binary return a Binary or text, so that the same holds for their results.
    """

    def __str__(self) -> str:
        try:
            return self.decode("utf-8")
        except UnicodeDecodeError:
            raise RenderError(NOT_TEXT) from None

    __repr__ = __str__

    def __add__(self, other: Any) -> Any:
        return str(self) + other if isinstance(other, str) else Binary(bytes(self) + other)

    def __radd__(self, other: Any) -> Any:
        return other + str(self)

    def __mul__(self, count: Any) -> Any:
        return Binary(bytes(self) * count)

    __rmul__ = __mul__

    def __mod__(self, values: Any) -> Any:
        return Binary(bytes(self) % values)

    def __getitem__(self, index: Any) -> Any:
        item = bytes(self)[index]
        return Binary(item) if isinstance(item, bytes) else item


class Verbatim:
    """Bytes that are written unchanged, even if they are not UTF-8. Surrogates represent invalid bytes (PEP 383)."""

    def __init__(self, data: bytes) -> None:
        self._text = data.decode("utf-8", "surrogateescape")

    def __str__(self) -> str:
        return self._text


class Number(float):
    """A JSON number that is written as it was read: 1.10 stays 1.10."""

    def __new__(cls, text: str) -> Number:
        number = super().__new__(cls, text)
        number._text = text
        return number

    _text: str

    def __str__(self) -> str:
        return self._text


class JsonMap(dict[Any, Any]):
    """A map that Python's string formatting writes as JSON."""

    def __repr__(self) -> str:
        return to_json(self)


class JsonList(list[Any]):
    """A list that Python's string formatting writes as JSON."""

    def __repr__(self) -> str:
        return to_json(self)


def printable(value: object) -> object:
    """Returns the value in a form that `str` may be applied to, as a whole or in parts. Raises RenderError."""
    from jinja2.runtime import LoopContext, Undefined

    if value is None or isinstance(value, str | int | float | Verbatim | Undefined):
        return value
    if isinstance(value, bytes | bytearray):
        return Binary(value)
    if isinstance(value, dict):
        return JsonMap({key: printable(item) for key, item in value.items()})
    if isinstance(value, set):
        return JsonList(sorted(map(printable, value), key=str))
    # Jinja2's `loop` variable is an iterator too, but reading it would consume the template's loop.
    if isinstance(value, list | tuple | range | KeysView | ValuesView | ItemsView | Iterator) and not isinstance(
        value, LoopContext
    ):
        return JsonList(map(printable, value))
    raise RenderError(NOT_DATA)


def is_scalar(value: object) -> bool:
    """Returns whether the value is text, bytes or a number. An undefined value counts, and raises when it is used."""
    from jinja2 import Undefined

    return isinstance(value, str | bytes | bytearray | int | float | Undefined) and not isinstance(value, bool)


def text(value: object) -> str:
    """Converts text, bytes or a number to valid Unicode text. Raises RenderError for any other value."""
    if not is_scalar(value):
        raise RenderError(NOT_SCALAR)
    converted = str(printable(value))
    # Surrogates are not characters, and cannot be encoded as UTF-8.
    if not converted.isascii() and any("\ud800" <= char <= "\udfff" for char in converted):
        raise RenderError(NOT_TEXT)
    return converted


def to_json(value: object, quote: Callable[[str], str] = formats.quoted_json) -> str:
    """Writes a value as JSON on one line, with sorted keys. Raises RenderError.

    Unlike `json.dumps`, it keeps the spelling of a Number, and `quote` can write the strings for YAML.
    """
    return _encode(printable(value), quote)


def _encode(value: object, quote: Callable[[str], str]) -> str:
    """Write a result of printable() as JSON, recursively. Keys that are not text are converted to text."""
    if isinstance(value, dict):
        items = {text(key) if is_scalar(key) else to_json(key): item for key, item in value.items()}
        return "{" + ", ".join(f"{quote(key)}: {_encode(items[key], quote)}" for key in sorted(items)) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(_encode(item, quote) for item in value) + "]"
    if isinstance(value, Number):
        return str(value)
    if value is None or isinstance(value, int | float):
        return json.dumps(value)
    if isinstance(value, Verbatim):
        raise RenderError(NOT_TEXT)
    return quote(text(value))
