"""Parses the YAML or JSON of `safe apply`. Every scalar stays text: 007 is not 7, and yes is not true.

JSON has its own parser, because YAML 1.1 refuses its escapes for characters beyond 16 bits.
"""

import difflib
import json
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Final

from raftsafe.sidecar.settings import saved_text
from raftsafe.terminal import output, structure, yaml_reader
from raftsafe.terminal.yaml_reader import Document, ParseError

MAX_NODES: Final = 1_000_000
"""The limit for the keys and values of one file. A Secret as kubectl prints it has about 25."""
_UNUSUAL_LINE_BREAKS: Final = re.compile("[\r\u0085\u2028\u2029]")
"""Line breaks of YAML 1.1 that are invisible, or ordinary characters in 1.2. Inside a string they become a space."""
_SUSPICIOUS_COMMENT: Final = re.compile(r"[ \t]+#[^\s#!]")
"""Matches a # with text directly after it. YAML reads a comment, but it is often the rest of a password."""
_COMMENT_NOTE: Final = (
    "a comment directly after a value; if the part that starts with # belongs to the value, quote all of it"
)
_NOT_SPACE: Final = re.compile(r"\S")


class Literal(str):
    """A number or a boolean, as it is written."""

    __slots__ = ()


class Null(str):
    """A null with its spelling: nothing at all, or `null` or `~` without quotes."""

    __slots__ = ()


class EmptyBlock(Null):
    """A `|` or `>` without lines, as an unset variable leaves it. For kubectl it is an empty string."""

    __slots__ = ()


def load(text: str, is_skipped: Callable[[Any], bool] = lambda _: False) -> tuple[list[Document], list[str]]:
    """Return the mappings of the text (at least one), and notes about likely mistakes in those that are not skipped.

    Raises ParseError.
    """
    if re.match(r"\s*\{", text) and (documents := _json_documents(text)):
        return documents, []
    try:
        return _yaml_documents(text, is_skipped)
    except ParseError:
        if re.match(r"\s*(?:\{\s*[^{\s]|//|/\*)", text) and (cause := _cause_in_json(text)):
            raise ParseError(cause) from None
        raise


def place_of(mapping: Mapping[str, Any], key: str) -> str:
    """Say where a key is. A JSON object has no lines."""
    lines = getattr(mapping, "lines", None)
    return f"in line {lines[key]}" if lines else f"at position {list(mapping).index(key) + 1}"


def unknown_keys(mapping: Mapping[str, Any], known: Collection[str]) -> Iterator[str]:
    """Describe each key that is not in `known`, with its line.

    A key may be a misplaced value, so it is quoted only if it is a misspelling of a known key."""
    for key in mapping:
        if key in known:
            continue
        spellings = {each.lower(): each for each in known}
        place = place_of(mapping, key)
        similar = difflib.get_close_matches(key.lower(), spellings, 1, 0.75) if key.isidentifier() else []
        yield f"{place} (`{key}`; did you mean `{spellings[similar[0]]}`?)" if similar else place


def json_values(text: str, **options: Any) -> list[Any]:
    """Parse JSON values in a row, as `kubectl -o json` and jq print them, with these options of the decoder.

    Return none if the text is not JSON. Raises ParseError.
    """
    decoder = json.JSONDecoder(**options)
    values = []
    end = 0
    try:
        structure.check_json(text, MAX_NODES)
        while start := _NOT_SPACE.search(text, end):
            value, end = decoder.raw_decode(text, start.start())
            values.append(value)
            if len(values) > yaml_reader.MAX_ENTRIES:
                raise structure.TooComplexError(f"it has more than {yaml_reader.MAX_ENTRIES} documents")
    except structure.TooComplexError as error:
        raise ParseError(str(error), "if it is the right file, split it into several") from None
    except ValueError, RecursionError:
        return []
    return values


def _json_documents(text: str) -> list[Document]:
    """Return none if the text is not JSON objects, because YAML may start with a brace too."""
    has_repeated_key = False

    def build_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        nonlocal has_repeated_key
        mapping = {key: _literals_as_text(value) for key, value in pairs}
        has_repeated_key = has_repeated_key or len(mapping) != len(pairs)
        return mapping

    # Numbers stay text, as in our YAML, and a line break inside a string is kept.
    keep_as_text = dict.fromkeys(("parse_int", "parse_float", "parse_constant"), Literal)
    values = json_values(text, object_pairs_hook=build_object, strict=False, **keep_as_text)
    if not values or not all(isinstance(value, dict) for value in values):
        return []
    if has_repeated_key:
        raise ParseError(next(structure.repeated_json_keys(text)), "delete one of them")
    return [Document(value, 0, []) for value in values]


def _literals_as_text(value: Any) -> Any:
    """Replace JSON's null, true and false with their spellings, also inside lists."""
    if value is None:
        return Null("null")
    if isinstance(value, bool):
        return Literal("true" if value else "false")
    return [_literals_as_text(item) for item in value] if isinstance(value, list) else value


def _cause_in_json(text: str) -> str:
    """Parse it only within the limits, which the failure of the YAML may have been about."""
    try:
        structure.check_json(text, MAX_NODES)
    except structure.TooComplexError, RecursionError:
        return ""
    return json_cause(text)


def json_cause(text: str) -> str:
    """Describe a common JSON syntax error in the text, with its line. Return "" if it has none that is recognized."""
    try:
        json.loads(text, strict=False, parse_int=str)
    except json.JSONDecodeError as error:
        position = error.pos
        line = error.lineno
    except RecursionError:
        return ""
    else:
        return ""
    # `char` is the character at the error, and `before` is the last one before it that is not whitespace.
    char = text[position : position + 1]
    before = text[:position].rstrip()[-1:]
    cause = saved_text.odd(char)
    if not text[position:].strip():
        cause = "its end, where something is not closed" if text.strip() else ""
    elif "," in (char, before) and text[position:].lstrip(", \t\n")[:1] in ("}", "]"):
        cause = "a comma after the last member"
    elif char == "'":
        cause = "single quotes instead of double quotes"
    elif text.startswith(("//", "/*", "#"), position):
        cause = "a comment, which JSON does not allow"
    elif before in ("{", ",") and (char.isalpha() or char == "_"):
        cause = "a name without double quotes"
    return f"line {line} has {cause}" if cause else ""


def _yaml_documents(text: str, is_skipped: Callable[[Any], bool]) -> tuple[list[Document], list[str]]:
    scalars = _Scalars(text)
    documents = []
    lines_by_cause: dict[str, list[str]] = {}
    for document in yaml_reader.documents(text, MAX_NODES, scalars.as_text):
        if isinstance(document.value, dict):
            documents.append(document)
        elif not isinstance(document.value, Null):
            cause = f"it is not a mapping: line {document.line} does not start with a key and ': '"
            raise yaml_reader.mistake_in_line(text, document.line) or ParseError(cause)
        if scalars.suspicions and not is_skipped(document.value):
            for line, cause in scalars.suspicions:
                lines_by_cause.setdefault(cause, []).append(str(line))
        scalars.suspicions.clear()
    if not documents:
        raise ParseError("it is empty")
    notes = [f"line {output.few(lines, 5)} has {cause}" for cause, lines in lines_by_cause.items()]
    if line_break := _UNUSUAL_LINE_BREAKS.search(text):
        line = text.count("\n", 0, line_break.start()) + 1
        notes.append(
            f"line {line} has {saved_text.odd(line_break[0]) or 'a carriage return'}, which YAML reads as a line "
            'break; to keep it write "\\r", "\\N", "\\L" or "\\P" in double quotes'
        )
    return documents, notes


class _Scalars:
    """Keeps scalars as text, and collects those that YAML may read differently than their author meant."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._may_have_comments = "#" in text
        self.suspicions: list[tuple[int, str]] = []
        """The line and the cause of each."""

    def as_text(self, event: Any, is_resolved: bool) -> str:
        text: str = event.value
        if not text and event.style in ("|", ">"):
            return EmptyBlock()
        if not is_resolved:
            return text
        if self._may_have_comments and _SUSPICIOUS_COMMENT.match(self._text, event.end_mark.index):
            self.suspicions.append((event.end_mark.line + 1, _COMMENT_NOTE))
        if not text.isascii():
            # If a character that only looks like a space follows a colon, YAML reads `key: value` as one string.
            after_colon = "".join(re.findall(":(.)", text[:1024]))
            if character := saved_text.doubtful(text) or saved_text.hidden(after_colon):
                cause = f"{character} that is part of the string; if that is intended, use quotes"
                self.suspicions.append((event.start_mark.line + 1, cause))
        value = yaml_reader.resolve(text)
        if value is None:
            return Null(text)
        return text if value is text else Literal(text)
