"""Reads YAML as kubectl does, within limits, and with errors that never quote it.

libyaml parses the text. Its events are collected here in one pass, because PyYAML's own loaders take three times as
long, have no limits, and drop repeated keys without a word. In an event, `style` is a scalar's quote or block
indicator, and is empty for a plain scalar. Its marks count lines from 0.

A limit on bytes is not enough: two bytes make a node (a key, a value, a list or a mapping) that takes a hundred in
memory, and an alias stands for any number of nodes.
"""

import base64
import contextlib
import math
import re
from collections.abc import Callable, Collection, Iterator
from typing import Any, Final, NamedTuple

lazy import yaml

from raftsafe.sidecar.settings import saved_text
from raftsafe.terminal import structure

MAX_DEPTH: Final = 100
MAX_ENTRIES: Final = 100_000
"""The limit for one list or mapping, and for the documents of a file. A store can have this many secrets."""
QUOTE_HINT: Final = "use quotes if a string contains ': ' or ' #', or starts with one of @ ` % & * ! [ {"
_CHARS_PER_NODE: Final = 64
"""A long text that an alias repeats counts as several nodes."""
_TAG: Final = "tag:yaml.org,2002:"
_TEXT_TAGS: Final = ("!", f"{_TAG}str", f"{_TAG}timestamp")
_VALUE_TAGS: Final = (f"{_TAG}null", f"{_TAG}bool", f"{_TAG}int", f"{_TAG}float")
_COLLECTION_TAGS: Final = (None, "!", f"{_TAG}map", f"{_TAG}seq")
_WORDS: Final = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL")),
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "on", "On", "ON", "true", "True", "TRUE"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "off", "Off", "OFF", "false", "False", "FALSE"), False),
}
_NUMBER_STARTS: Final = frozenset("0123456789+-.")
_INTEGER: Final = r"[-+]?(?:(0[0-7]+)|0[xX][0-9a-fA-F]+|0[oO][0-7]+|0[bB][01]+|[1-9][0-9]{0,19}|0)"
_FLOAT: Final = r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?"
_CONTROL_CHARACTER: Final = "[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x84\x86-\x9f\ufffe\uffff]"
_PLACEHOLDER: Final = r"\{\{-?\s*(\.[A-Za-z_][\w.]*)?"
"""Matches a Go template action, as in Helm. Only a name that starts with a dot is captured: others may be values."""


class ParseError(Exception):
    """The text cannot be read. The message names the line and the cause, and never quotes a value."""

    def __init__(self, cause: str, hint: str = "") -> None:
        super().__init__(cause)
        self.hint = hint


class Doubt(NamedTuple):
    """A place that kubectl reads, but that other readers refuse or read differently."""

    cause: str
    hint: str


class LocatedMapping(dict[str, Any]):
    __slots__ = ("__dict__", "lines")  # few mappings have the other attributes
    lines: dict[str, int]
    """The line of each key, counted from 1."""
    doubt: Doubt | None = None
    """The first one among its own keys and values, and those that it merges."""
    renamed_line: int = 0
    """The first line with a key that kubectl spells differently, as `true` for `on`, or `7` for `007`."""
    anchor_holders: Collection[str] = ()
    """The keys whose values define an anchor. Only a document's root has them."""


class LocatedList(list[Any]):
    __slots__ = ("lines",)
    lines: list[int]


class Document(NamedTuple):
    value: Any
    line: int
    doubts: list[Doubt]

    def __repr__(self) -> str:
        return "Document()"


Scalar = Callable[[Any, bool], Any]
"""Returns the value of a scalar's event. The flag says that YAML resolves its type from its text."""


def resolve(text: str) -> Any:
    """Return what kubectl makes of a scalar without quotes. Unlike in PyYAML, dates, `=` and 12:30 are strings."""
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in _NUMBER_STARTS:
        return text
    digits = text.replace("_", "")
    if integer := re.fullmatch(_INTEGER, digits):
        number = int(digits, 8 if integer[1] else 0)
        if -(1 << 63) <= number < 1 << 64:
            return number
    return float(digits) if re.fullmatch(_FLOAT, digits) and math.isfinite(float(digits)) else text


def _typed(event: Any, is_resolved: bool) -> Any:
    return resolve(event.value) if is_resolved else event.value


def documents(text: str, max_nodes: int, scalar: Scalar = _typed) -> Iterator[Document]:
    """Yield each document, including the empty ones. `max_nodes` counts what aliases repeat. Raises ParseError."""
    # kubectl ends every line of a manifest, so a block scalar at the end of the file keeps its last line break.
    if not text.endswith("\n") and re.compile("^kind:", re.MULTILINE).search(text, text.rfind("\n---") + 1):
        text += "\n"
    try:
        yield from _Builder(text, max_nodes, scalar).documents()
    except yaml.MarkedYAMLError as error:
        raise _syntax_error(text, error) from None
    except yaml.YAMLError, UnicodeError:
        if not (found := re.search(_CONTROL_CHARACTER, text)):
            raise ParseError("it has an escape or a character that is not Unicode") from None
        line = text.count("\n", 0, found.start()) + 1
        raise ParseError(f"line {line} has a control character (U+{ord(found[0]):04X})", "delete it") from None


def _syntax_error(text: str, error: Any) -> ParseError:
    line = error.problem_mark.line + 1
    if "nesting" in error.problem:  # libyaml looks ahead, and has a limit of its own
        return _too_deep(line)
    # The parser may notice a mistake only on the line after it.
    if visible := mistake_in_line(text, line) or mistake_in_line(text, line - 1):
        return visible
    cause = f"line {line} is not valid YAML"
    if yaml.__with_libyaml__:  # its sentences are constants, while those of PyYAML's own parser quote the text
        cause += f": {error.problem}"
    if error.context_mark and error.context_mark.line + 1 != line:
        cause += f", in the part that starts in line {error.context_mark.line + 1}"
    if re.search("escape|hexa?decimal", error.problem):
        return ParseError(cause, "put a string with a backslash in single quotes")
    return ParseError(cause, f"check the indentation, and {QUOTE_HINT}")


def mistake_in_line(text: str, number: int) -> ParseError | None:
    """Name a cause of an error that the parser cannot: a tab, an invisible character, or a template's placeholder."""
    line = structure.line_of(text, number - 1)
    if "\t" in line[: len(line) - len(line.lstrip())]:
        return ParseError(f"line {number} is indented with a tab", "YAML allows only spaces")
    if character := saved_text.hidden(line):
        return ParseError(f"line {number} has {character}", "replace it with a regular space, or delete it")
    if match := re.search(_PLACEHOLDER, line):
        what = f"the placeholder {{{{ {match[1]} }}}}" if match[1] else "a placeholder in {{ }}"
        hint = "`helm template` fills in those of a chart; to keep it as text, put it in quotes"
        return ParseError(f"line {number} has {what}, which was not filled in", hint)
    return None


def _over_limit(cause: str, line: int) -> ParseError:
    return ParseError(f"{cause} (line {line})", "if it is the right file, split it into several")


def _too_deep(line: int) -> ParseError:
    return _over_limit(f"it is nested more than {MAX_DEPTH} levels deep", line)


def _too_long(line: int) -> ParseError:
    return _over_limit(f"it has a list or mapping of more than {MAX_ENTRIES} entries", line)


def _is_renamed(key: str) -> bool:
    """kubectl resolves a key without quotes as it does a value, and then prints the result."""
    value = resolve(key)
    return value is not key and key != (f"{value:g}" if isinstance(value, float) else str(value).lower())


class _Anchor(NamedTuple):
    value: Any
    weight: int
    """Its nodes, of which a long text counts as several."""
    height: int
    """Its levels of nesting."""


class _Builder:
    """Builds the documents of one text. `owner` is the nearest mapping around a node, which takes its doubts."""

    def __init__(self, text: str, max_nodes: int, scalar: Scalar) -> None:
        self._text = text
        self._next_event = getattr(yaml, "CBaseLoader", yaml.BaseLoader)(text).get_event
        self._scalar = scalar
        self._max_nodes = max_nodes
        self._nodes = 0
        self._long_texts = 0
        """What long texts weigh beyond one node each. It counts toward the limit only if an alias repeats them."""
        self._deepest = 0
        self._anchors: dict[str, _Anchor] = {}
        self._anchor_holders: set[str] = set()
        self._doubts: list[Doubt] = []

    def documents(self) -> Iterator[Document]:
        self._next_event()  # the start of the stream
        count = 0
        while type(self._next_event()) is yaml.DocumentStartEvent:
            self._anchors = {}
            self._anchor_holders = set()
            self._doubts = []
            first = self._next_event()
            line = first.start_mark.line + 1
            if (count := count + 1) > MAX_ENTRIES:
                raise _over_limit(f"it has more than {MAX_ENTRIES} documents", line)
            value = self._node(first, 0, LocatedMapping())
            self._next_event()  # the end of the document
            yield Document(value, line, self._doubts)

    def _doubt(self, owner: LocatedMapping, line: int, cause: str, hint: str) -> None:
        doubt = Doubt(f"line {line} {cause}", hint)
        self._doubts.append(doubt)
        owner.doubt = owner.doubt or doubt

    def _too_many(self, event: Any) -> ParseError:
        cause = f"it has more than {self._max_nodes} keys and values, counting what aliases repeat"
        return _over_limit(cause, event.start_mark.line + 1)

    def _reach(self, depth: int, event: Any) -> None:
        if depth > MAX_DEPTH:
            raise _too_deep(event.start_mark.line + 1)
        self._deepest = max(self._deepest, depth)

    def _node(self, event: Any, depth: int, owner: LocatedMapping) -> Any:
        """Build the value that starts with this event, within `depth` collections."""
        kind = type(event)
        if event.anchor is not None:
            return self._alias(event, depth) if kind is yaml.AliasEvent else self._anchored(event, depth, owner)
        self._nodes += 1
        if self._nodes > self._max_nodes:
            raise self._too_many(event)
        if kind is yaml.ScalarEvent:
            self._long_texts += len(event.value) // _CHARS_PER_NODE
            return self._tagged(event, owner) if event.tag else self._scalar(event, not event.style)
        if depth >= self._deepest:
            self._reach(depth + 1, event)
        if event.tag not in _COLLECTION_TAGS:
            self._doubt(owner, event.start_mark.line + 1, "has an unknown tag", QUOTE_HINT)
        return self._mapping(depth + 1) if kind is yaml.MappingStartEvent else self._list(depth + 1, owner)

    def _anchored(self, event: Any, depth: int, owner: LocatedMapping) -> Any:
        name = event.anchor
        event.anchor = None
        weight_before = self._nodes + self._long_texts
        deepest_before = self._deepest
        self._deepest = depth
        value = self._node(event, depth, owner)
        self._anchors[name] = _Anchor(value, self._nodes + self._long_texts - weight_before, self._deepest - depth)
        self._deepest = max(self._deepest, deepest_before)
        return value

    def _alias(self, event: Any, depth: int) -> Any:
        if (anchor := self._anchors.get(event.anchor)) is None:
            raise ParseError(f"line {event.start_mark.line + 1} has an alias without an anchor before it", QUOTE_HINT)
        self._nodes += anchor.weight
        if self._nodes > self._max_nodes:
            raise self._too_many(event)
        self._reach(depth + anchor.height, event)
        return anchor.value

    def _tagged(self, event: Any, owner: LocatedMapping) -> Any:
        line = event.start_mark.line + 1
        if event.tag == f"{_TAG}binary":
            with contextlib.suppress(ValueError):
                return base64.b64decode("".join(event.value.split()), validate=True).decode()
            self._doubt(owner, line, "has a !!binary value that is not UTF-8 text", "write it as base64 without a tag")
        elif event.tag not in (*_TEXT_TAGS, *_VALUE_TAGS):
            self._doubt(owner, line, "has an unknown tag", QUOTE_HINT)
        return self._scalar(event, event.tag in _VALUE_TAGS)

    def _list(self, depth: int, owner: LocatedMapping) -> LocatedList:
        items = LocatedList()
        items.lines = []
        while type(event := self._next_event()) is not yaml.SequenceEndEvent:
            if len(items) == MAX_ENTRIES:
                raise _too_long(event.start_mark.line + 1)
            items.lines.append(event.start_mark.line + 1)
            items.append(self._node(event, depth, owner))
        return items

    def _mapping(self, depth: int) -> LocatedMapping:
        mapping = LocatedMapping()
        lines = mapping.lines = {}
        merged: set[str] = set()  # a key may replace one of these
        next_event = self._next_event
        while type(event := next_event()) is not yaml.MappingEndEvent:
            line = event.start_mark.line + 1
            if len(lines) >= MAX_ENTRIES:
                raise _too_long(line)
            key = self._key(event, line, depth, mapping)
            anchors_before = len(self._anchors)
            value = self._node(next_event(), depth, mapping)
            if key == "<<" and type(event) is yaml.ScalarEvent and not event.style:
                merged.update(self._merge(mapping, value, line))
                continue
            if key in merged:
                merged.remove(key)
            elif key in lines:
                self._doubt(mapping, line, f"repeats the key of line {lines[key]}", "delete one of them")
            if depth == 1 and len(self._anchors) > anchors_before:
                self._anchor_holders.add(key)
            mapping[key] = value
            lines[key] = line
        if depth == 1:
            mapping.anchor_holders = self._anchor_holders
        return mapping

    def _key(self, event: Any, line: int, depth: int, mapping: LocatedMapping) -> str:
        """Return a key as it is written."""
        if type(event) is not yaml.ScalarEvent:
            if type(event) is yaml.AliasEvent and type(aliased := self._alias(event, depth)) is str:
                return aliased
            raise mistake_in_line(self._text, line) or ParseError(f"line {line} has a key that is not a string")
        key: str = event.value
        if event.anchor or event.tag:
            self._node(event, depth, mapping)
        else:
            self._nodes += 1  # its value checks the limit
            self._long_texts += len(key) // _CHARS_PER_NODE
        if event.style or event.tag:
            return key
        if (key in _WORDS or key[0] in _NUMBER_STARTS) and _is_renamed(key):
            mapping.renamed_line = mapping.renamed_line or line
        if not key.isascii() and (character := saved_text.doubtful(key)):
            hint = "replace it with a regular space or delete it, and use plain quotes"
            self._doubt(mapping, line, f"has {character} next to a key", hint)
        return key

    def _merge(self, mapping: LocatedMapping, value: Any, line: int) -> Collection[str]:
        """Apply the merge key `<<`, and return the keys that it sets. The first mapping of a list takes precedence."""
        merged: dict[str, Any] = {}
        for source in value if isinstance(value, list) else [value]:
            if not isinstance(source, LocatedMapping):
                raise ParseError(f"line {line} merges something that is not a mapping", "write <<: *ANCHOR")
            for key, item in source.items():
                merged.setdefault(key, item)
            mapping.doubt = mapping.doubt or source.doubt
            mapping.renamed_line = mapping.renamed_line or source.renamed_line
        # In kubectl, a merge replaces the keys above it. In YAML's specification, they stay.
        if replaced := [key for key, item in merged.items() if mapping.get(key, item) != item]:
            cause = f"merges another value for the key of line {mapping.lines[replaced[0]]}"
            self._doubt(mapping, line, cause, "write one << as the first key, so that all YAML readers agree")
        mapping.update(merged)
        mapping.lines.update(dict.fromkeys(merged, line))
        return merged.keys()
