"""Explains why YAML cannot be parsed, and what a parser would silently drop from it.

PyYAML's own messages quote the file, which may contain secrets. These name only lines and causes.
"""

import dataclasses
import json
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

lazy import yaml

from raftsafe.sidecar.settings import saved_text
from raftsafe.terminal.structure import line_of

_CAUSES: Final = {
    "mapping (values|keys) are not allowed": "it is indented too far, has a second ': ', or follows a key without ': '",
    "could not find expected ':'": "the key in line {start} has no ': ' after it",
    "expected key|expected '-'|<block end>": "it is indented differently from its block, or has text after a quote",
    "sequence entries are not allowed": "a list item must start its own line",
    "end of stream|document (indicator|separator)": "the quote in line {start} is not closed",
    "expected ',' or": "the [ or {{ in line {start} is not closed, or a comma is missing",
    "node content": "a value is missing, or a bracket is not closed",
    "cannot start any token": "a value starts with a reserved character such as @, ` or %",
    "tab character": "it is indented with a tab",
    "escape|hexa?decimal": "it has an invalid backslash escape in double quotes",
    "alias|anchor|alphabetic or numeric": "a value starts with * or &, and is no valid alias or anchor",
    "constructor|tag": "a value starts with !, and is no supported tag",
    "unhashable": "a key is not a string",
    "merging": "the value of << is not a mapping",
    "another document": "a second document starts there",
    "document start": "it has text after the end of the document",
    "comment or|line break": "it has text after | or >",
}
"""A pattern for the `problem` of a YAML error -> the cause. {start}: the line where the construct starts."""
_CONTROL_CHARACTER: Final = "[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x84\x86-\x9f\ufffe\uffff]"  # slow to compile
_JSON_TOKEN: Final = re.compile(r'("(?>[^"\\]++|\\.)*+")(\s*+:)?|[{}]', re.S)
"""Matches a brace, or a string (group 1) with the colon that follows it if it is a key (group 2)."""


def explain(text: str, error: Exception) -> tuple[str, str]:
    """Return the line and the cause of an error that PyYAML raised, and the remedy or ""."""
    mark = getattr(error, "problem_mark", None)
    if mark is None:
        return _without_position(text), ""
    for number in (mark.line, mark.line - 1):  # a wrong character may show only on the next line
        if found := odd_whitespace(text, number):
            return found
    start = getattr(error, "context_mark", None) or mark
    problem = getattr(error, "problem", None) or ""
    cause = next((cause for pattern, cause in _CAUSES.items() if re.search(pattern, problem)), "a syntax error")
    return f"line {mark.line + 1} is not valid YAML: {cause.format(start=start.line + 1)}", ""


def odd_whitespace(text: str, number: int) -> tuple[str, str] | None:
    """Describe a tab or an invisible character in a line (counted from 0), with the remedy."""
    line = line_of(text, number)
    if "\t" in line[: len(line) - len(line.lstrip())]:
        return f"line {number + 1} is indented with a tab", "YAML allows only spaces"
    if character := saved_text.hidden(line):
        return f"line {number + 1} has {character}", "replace it with a regular space, or delete it"
    return None


def _without_position(text: str) -> str:
    """Describe the likely cause of an error for which PyYAML gives no line."""
    if found := re.search(_CONTROL_CHARACTER, text):
        return f"line {_line_at(text, found.start())} has a control character (U+{ord(found[0]):04X})"
    return "it is not valid YAML: a value does not fit its type, or is nested too deeply"


def _line_at(text: str, position: int) -> int:
    return text.count("\n", 0, position) + 1


@dataclasses.dataclass
class _Collection:
    """A list or mapping whose end the parser has not reached yet."""

    is_mapping: bool
    children: int = 0
    """Keys and values so far. In a mapping, an even number means that a key comes next."""
    key_lines: dict[str, int] = dataclasses.field(default_factory=dict)
    """The line of each key so far."""


def dropped(events: Iterable[Any]) -> Iterator[str]:
    """Describe what a reader of one document loses: values of repeated keys, and later documents."""
    parents: list[_Collection] = []
    documents = 0
    for event in events:
        if isinstance(event, yaml.CollectionEndEvent):
            parents.pop()
        if not isinstance(event, yaml.NodeEvent):
            continue
        assert event.start_mark is not None
        line = event.start_mark.line + 1
        if parents:
            yield from _count_child(parents[-1], getattr(event, "value", None), line)
        # A node without a parent is the root of a document. An empty document, as after a final `---`, loses nothing.
        elif (documents := documents + 1) > 1 and getattr(event, "value", None) != "":
            yield f"line {line} starts another document, which is ignored"
        if isinstance(event, yaml.CollectionStartEvent):
            parents.append(_Collection(isinstance(event, yaml.MappingStartEvent)))


def _count_child(parent: _Collection, scalar: str | None, line: int) -> Iterator[str]:
    """Count a node in its parent, and yield a description if it is a key that the mapping already has. `scalar` is the
    node's text, or None if it is not a scalar. The merge key `<<` may be repeated.
    """
    if parent.is_mapping and parent.children % 2 == 0 and scalar not in (None, "<<"):
        if scalar in parent.key_lines:
            yield _repeated(line, parent.key_lines[scalar])
        parent.key_lines[str(scalar)] = line
    parent.children += 1


def repeated_json_keys(text: str) -> Iterator[tuple[int, int]]:
    """Find the repeated keys of valid JSON: the line of each, and that of the key which it repeats."""
    # For each open object: the line of each of its keys so far.
    parents: list[dict[str, int]] = []
    line = 1
    counted_to = 0
    for token in _JSON_TOKEN.finditer(text):
        if token[0] == "{":
            parents.append({})
        elif token[0] == "}":
            parents.pop()
        # A string that is followed by a colon is a key.
        elif token[2]:
            line += text.count("\n", counted_to, token.start())
            counted_to = token.start()
            key = json.loads(token[1], strict=False)
            if key in parents[-1]:
                yield line, parents[-1][key]
            parents[-1][key] = line


def dropped_from_json(text: str) -> Iterator[str]:
    """Describe the values of repeated keys, which a reader of valid JSON loses."""
    return (_repeated(line, earlier) for line, earlier in repeated_json_keys(text))


def _repeated(line: int, earlier: int) -> str:
    return f"line {line} repeats the key of line {earlier}; only the last value is used"
