"""Limits on a user's text and on the structure of JSON, checked before a tree is built.

A limit on bytes is not enough, because two bytes make a value that takes a hundred in memory.
"""

import itertools
import json
import re
import sys
from collections.abc import Iterator
from typing import Final

from raftsafe.sidecar.settings import saved_text

MAX_LINES: Final = 2_000_000
_JSON_TOKEN: Final = re.compile(r'(?>[^"\[{,]++|"(?>[^"\\]++|\\.?)*+"?)*+([\[{,])?', re.S)
"""Up to the next comma or opening bracket outside a string."""
_JSON_BRACKET: Final = re.compile(r'(?>[^"\[\]{}]++|"(?>[^"\\]++|\\.?)*+"?)*+([\[\]{}])?', re.S)
"""Up to the next bracket outside a string."""
_JSON_KEY: Final = re.compile(r'("(?>[^"\\]++|\\.)*+")(\s*+:)?|[{}]', re.S)
"""Matches a brace, or a string (group 1) with the colon that follows it if it is a key (group 2)."""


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
        depth = depth + 1 if token[1] in ("[", "{") else max(depth - 1, 0)
        if depth > sys.getrecursionlimit():
            raise RecursionError


def repeated_json_keys(text: str) -> Iterator[str]:
    """Describe each repeated key of valid JSON by its line."""
    # For each open object: the line of each of its keys so far.
    parents: list[dict[str, int]] = []
    line = 1
    counted_to = 0
    for token in _JSON_KEY.finditer(text):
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
                yield f"line {line} repeats the key of line {parents[-1][key]}"
            parents[-1][key] = line
