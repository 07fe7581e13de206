"""Parses `raftsafe.io/entrypoint`: the images' commands, for containers that need the launcher and set none. Pure.

/run.sh --verbose                                         for the containers of one image
web=/run.sh; worker=["/bin/worker", "--queue", "a;b"]     for these containers
web=["/docker-entrypoint.sh"] ["nginx"]                   the image's Entrypoint and Cmd, either of which may be null
"""

from __future__ import annotations

import json
import re
import shlex
from typing import Final, NamedTuple

ANY_CONTAINER: Final = ""
_EXPECTED: Final = 'a command such as /run.sh or ["/run.sh", "--flag"], or CONTAINER=COMMAND; CONTAINER=COMMAND'
_SEPARATORS: Final = re.compile(r"[;\s]*")
_CONTAINER: Final = re.compile(r"([a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?)[ \t]*=[ \t]*")
_JSON_START: Final = re.compile(r"\s*(?=\[|null(?![^\s;\[]))")
_WORDS: Final = re.compile(r"""(?:[^;\n'"\\]|\\.|'[^']*'|"(?:[^"\\]|\\.)*")*""", re.DOTALL)
"""Matches up to the first semicolon or line break that a shell would not consider quoted."""
_END: Final = re.compile(r"[ \t\r]*(?:[;\n]|\Z)")


class Entrypoint(NamedTuple):
    """What an image runs."""

    command: tuple[str, ...]
    default_args: tuple[str, ...] = ()
    """The image's Cmd, which a container's `args` replace."""


def parse(text: str) -> dict[str, Entrypoint]:
    """Map each container, or ANY_CONTAINER, to its entrypoint.

    Raises ValueError with a text that completes "annotation NAME must be".
    """
    entrypoints: dict[str, Entrypoint] = {}
    while text := _SEPARATORS.sub("", text, count=1):
        named = _CONTAINER.match(text)
        container, text = (named[1], text[named.end() :]) if named else (ANY_CONTAINER, text)
        if container in entrypoints:
            raise ValueError(f"one command for each container, but there are two for {container or 'all of them'}")
        entrypoint, text = _parse_json(text) if _JSON_START.match(text) else _parse_words(text)
        words = (*entrypoint.command, *entrypoint.default_args)
        if not _END.match(text) or not any(words) or any("\0" in word for word in words):
            raise ValueError(_EXPECTED)
        entrypoints[container] = entrypoint
    return entrypoints


def _parse_words(text: str) -> tuple[Entrypoint, str]:
    """Parse a command that is quoted as in a shell. Return it, and the rest of the text."""
    words = _WORDS.match(text)
    assert words is not None  # it also matches nothing
    return Entrypoint(tuple(shlex.split(words[0]))), text[words.end() :]


def _parse_json(text: str) -> tuple[Entrypoint, str]:
    """Parse an image's Entrypoint, and its Cmd if that follows. Return them, and the rest of the text."""
    parts: list[tuple[str, ...]] = []
    while len(parts) < 2 and (start := _JSON_START.match(text)):
        try:
            words, end = json.JSONDecoder().raw_decode(text, start.end())
        except (ValueError, RecursionError):
            raise ValueError(f"{_EXPECTED}; in an array, each word needs double quotes") from None
        if not all(isinstance(word, str) for word in words or ()):
            raise ValueError(_EXPECTED)
        parts.append(tuple(words or ()))
        text = text[end:]
    return Entrypoint(*parts), text
