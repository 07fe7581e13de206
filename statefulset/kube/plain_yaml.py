"""The YAML that kubectl writes: block mappings and lists of plain words. For whatever else there is PyYAML, whose
import takes a tenth of the processor time of a whole command."""

from __future__ import annotations

import re
from typing import Any, NamedTuple

from sidecar.settings import saved_text
from statefulset import structure

_LINE = re.compile(r"( *)((?:- )?)(?:([A-Za-z][\w.-]*):(?: +|$))?(\S*)", re.ASCII)
_WORD = re.compile(r"[A-Za-z/][\w+/=.:@-]*", re.ASCII)
_CONSTANTS: dict[str, Any] = {
    "": None,
    "null": None,
    "true": True,
    "false": False,
    "{}": {},
    "[]": [],
    '""': "",
    "''": "",
}
_MAX_LINES = 20_000
"""Longer texts go the way that has limits (statefulset/structure.py)."""
_SPOKEN = frozenset(("null", "true", "false", "yes", "no", "on", "off"))
"""In some spelling no texts."""


class UnusualError(Exception):
    """It is something for PyYAML."""


class _Token(NamedTuple):
    indent: int
    item: bool
    key: str
    value: str


def parse(text: str) -> Any:
    """As yaml.safe_load has it. Raises UnusualError."""
    tokens: list[_Token] = []
    if text.count("\n") > _MAX_LINES:
        raise UnusualError
    for line in text.removesuffix("\n").split("\n"):
        found = _LINE.fullmatch(line)
        if found is None or not line:
            raise UnusualError
        indent, item, key, value = len(found[1]), bool(found[2]), found[3] or "", found[4]
        if item:
            tokens.append(_Token(indent, True, "", "" if key else value))
            indent += 2
        if key:
            tokens.append(_Token(indent, False, key, value))
        elif not item or not value:
            raise UnusualError
    if not tokens:
        raise UnusualError
    tokens.append(_Token(-1, False, "", ""))
    found_value, end = _block(tokens, 0)
    if end != len(tokens) - 1:
        raise UnusualError
    return found_value


def _block(tokens: list[_Token], at: int) -> tuple[Any, int]:
    """The mapping or list that begins there, and where it ends."""
    indent, item = tokens[at].indent, tokens[at].item
    entries: dict[str, Any] = {}
    items: list[Any] = []
    while tokens[at].indent == indent and tokens[at].item == item:
        token, after = tokens[at], tokens[at + 1]
        at += 1
        nested = after.indent > indent or (not item and after.item and after.indent == indent)
        if token.value and nested:
            raise UnusualError
        value, at = _block(tokens, at) if nested else (_scalar(token.value), at)
        if item:
            items.append(value)
        elif token.key.lower() in _SPOKEN:
            raise UnusualError
        else:
            entries[token.key] = value
    if tokens[at].indent > indent:
        raise UnusualError
    return (items if item else entries), at


def _scalar(word: str) -> Any:
    if word in _CONSTANTS:
        found = _CONSTANTS[word]
        return type(found)() if isinstance(found, dict | list) else found
    if _WORD.fullmatch(word) and not word.endswith(":") and word.lower() not in _SPOKEN:
        return word
    raise UnusualError


def why_not(text: str, line: int) -> tuple[str, str]:
    """What is wrong in or before a line (counted from 0) that YAML does not take, and the remedy, "" for none. Repeats
    nothing of the text."""
    for number in (line, line - 1):  # a wrong character may show only on the next line
        one = structure.line_of(text, number)
        if "\t" in one[: len(one) - len(one.lstrip())]:
            return f"line {number + 1} is indented with a tab", "YAML takes spaces only"
        if odd := saved_text.hidden(one):
            return f"line {number + 1} has {odd}", "replace it by a usual space, or delete it"
    return f"line {line + 1} is no YAML", ""
