"""Limits on the structure of YAML and JSON, checked before a tree is built.

A node is a key, a value, a list or a mapping in the parsed tree. In YAML, an anchor (`&name`) names a node, and an
alias (`*name`) repeats it.

A limit on bytes is not enough: two bytes make a node that takes a hundred in memory, an alias stands for any number of
nodes, and libyaml's composer overflows the C stack on deep nesting.
"""

import itertools
import re
import sys
from collections.abc import Iterator
from typing import Any, Final

lazy import yaml

from raftsafe.sidecar.settings import saved_text

MAX_DEPTH: Final = 100
MAX_ENTRIES: Final = 100_000
"""The limit for one YAML list or mapping, and for the documents of a file. A store can have this many secrets."""
MAX_LINES: Final = 2_000_000
_CHARS_PER_NODE: Final = 64
"""A long text that an alias repeats counts as several nodes."""
_JSON_TOKEN: Final = re.compile(r'(?>[^"\[{,]++|"(?>[^"\\]++|\\.?)*+"?)*+([\[{,])?', re.S)
"""Up to the next comma or opening bracket outside a string."""
_JSON_BRACKET: Final = re.compile(r'(?>[^"\[\]{}]++|"(?>[^"\\]++|\\.?)*+"?)*+([\[\]{}])?', re.S)
"""Up to the next bracket outside a string."""


class TooComplexError(Exception):
    """The message is a clause that begins with "it", and repeats nothing of the text."""


def text_of(data: bytes) -> str:
    """Decode a file that a user saved, and remove a Markdown fence around it. Raise EncodingError or
    TooComplexError.
    """
    text = saved_text.decode(data)
    if text.count("\n") > MAX_LINES:
        raise TooComplexError(f"it has more than {MAX_LINES} lines")
    return saved_text.unfenced(text) if re.match(r"\s*```", text) else text  # unfenced() is slow for large text


def line_of(text: str, number: int) -> str:
    """Return the line with this number, counted from 0, or "" if there is no such line. Only its first 65,536
    characters are returned.
    """
    start = 0
    for _ in range(number):
        if not (start := text.find("\n", start) + 1):
            return ""
    return text[start : start + (64 << 10)].partition("\n")[0] if number >= 0 else ""


def check_json(text: str, nodes: int) -> None:
    """Raises TooComplexError if a JSON parser would build more than about this many values.

    Raises RecursionError beyond the recursion limit, because Python's parser goes deeper than code can follow.
    """
    # Each comma or opening bracket adds about one value. The quick count includes those inside strings, so only if it
    # exceeds the limit are they counted again without the strings.
    if sum(map(text.count, ",[{")) > nodes:
        first_over_limit = next(itertools.islice(_JSON_TOKEN.finditer(text), nodes, None), None)
        if first_over_limit is not None and first_over_limit[1]:
            raise TooComplexError(f"it has more than {nodes} values")
    depth = 0
    for token in _JSON_BRACKET.finditer(text):
        depth += 1 if token[1] in ("[", "{") else -1
        if depth > sys.getrecursionlimit():
            raise RecursionError
        if depth <= 0:  # the parser stops here too
            return


def yaml_events(text: str, nodes: int) -> Iterator[Any]:
    """Yield PyYAML's events, and raise TooComplexError as soon as the document exceeds a limit. `nodes` is the limit on
    keys and values, with aliases expanded.
    """
    # `count` is the number of nodes so far, and is what the limit applies to. `weight` is the same, except that a long
    # text counts as several nodes. `anchors` has the weight of each anchored node, which an alias adds to both.
    anchors: dict[str, int] = {}
    # For each open collection: its anchor, `weight` before it, and `entries_left` of its parent.
    parents: list[tuple[str | None, int, int]] = []
    count = 0
    weight = 0
    entries_left = MAX_ENTRIES
    events: Iterator[Any] = yaml.parse(text, Loader=getattr(yaml, "CBaseLoader", yaml.BaseLoader))
    for event in events:
        kind = type(event)
        weight_before = weight
        if kind is yaml.ScalarEvent:
            count += 1
            weight += 1 + len(event.value) // _CHARS_PER_NODE
            entries_left -= 1
            if event.anchor:
                anchors[event.anchor] = weight - weight_before
        elif kind is yaml.MappingStartEvent or kind is yaml.SequenceStartEvent:
            parents.append((event.anchor, weight_before, entries_left - 1))
            count += 1
            weight += 1
            # An entry of a mapping is two nodes: its key and its value.
            entries_left = MAX_ENTRIES * (2 if kind is yaml.MappingStartEvent else 1)
        elif kind is yaml.MappingEndEvent or kind is yaml.SequenceEndEvent:
            anchor, weight_before, entries_left = parents.pop()
            if anchor:
                anchors[anchor] = weight - weight_before
        elif kind is yaml.AliasEvent:
            size = anchors.get(event.anchor, 1)
            count += size
            weight += size
            entries_left -= 1
        if count > nodes or entries_left < 0 or len(parents) > MAX_DEPTH:
            raise TooComplexError(
                f"{_exceeded(count > nodes, entries_left < 0, nodes)} (line {event.start_mark.line + 1})"
            )
        yield event


def _exceeded(too_many: bool, too_long: bool, nodes: int) -> str:
    """Describe which limit was exceeded: that on all nodes, that on one collection, or else that on depth."""
    if too_many:
        return f"it has more than {nodes} keys and values, counting what aliases repeat"
    if too_long:
        return f"it has a list or mapping of more than {MAX_ENTRIES} entries"
    return f"it is nested more than {MAX_DEPTH} levels deep"
