"""Parses `raftsafe.io/entrypoint`: the images' commands, for containers that need the launcher and set none. Pure.

/run.sh --verbose                                         for the containers of one image
web=/run.sh; worker=["/bin/worker", "--queue", "a;b"]     for these containers
web=["/docker-entrypoint.sh"] ["nginx"]                   the image's Entrypoint and Cmd, either of which may be null
"""

import contextlib
import json
import re
import shlex
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

ANY_CONTAINER: Final = ""
_EXPECTED: Final = 'a command such as /run.sh or ["/run.sh", "--flag"], or CONTAINER=COMMAND; CONTAINER=COMMAND'
_SEPARATORS: Final = re.compile(r"[;\s]*")
_CONTAINER: Final = re.compile(r"([a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?)[ \t]*=[ \t]*")
_JSON_START: Final = re.compile(r"\s*(?=\[|null(?![^\s;\[]))")
_WORDS: Final = re.compile(r"""(?:[^;\n'"\\]|\\\r\n|\\.|'[^']*'|"(?:[^"\\]|\\.)*")*""", re.DOTALL)
"""Matches up to the first semicolon or line break that a shell would not consider quoted."""
_END: Final = re.compile(r"[ \t\r]*(?:[;\n]|\Z)")
_QUOTED: Final = re.compile(r"""\\\r\n|\\.|'[^']*'|"(?:[^"\\]|\\.)*\"""", re.DOTALL)
_ESCAPE: Final = re.compile(r"\\\r?\n|(\\.)", re.DOTALL)
_QUOTED_JSON: Final = re.compile(r"'((?:\[|null\s)[^']*)'(?=[ \t]*(?:[;\n]|\Z))")
"""Matches the output of `docker inspect` in the single quotes that YAML needs only around the whole annotation."""
_NO_PROGRAM: Final = re.compile(r"^[-\[{]|[\s=]|:$|^(?:ENTRYPOINT|CMD|OUTPUT|COMMAND|exec|)$")
_NEAR_MISSES: Final = (
    (
        re.compile(r",(?!\S)|(?<!\s--set)(?<!\s-\w)\s[a-z0-9][a-z0-9-]*=[/\[]"),
        "seems to be a list; separate containers with a semicolon, and arguments with spaces",
    ),
    (re.compile(r"\s(?:\[\s*[_\]]|null\s*$)"), 'mixes words and JSON; write only arrays, as in ["/run.sh"] ["serve"]'),
    (re.compile(r"[&|<>`]|\$[\w({]|\s#"), "has shell syntax, but no shell runs it; write sh -c '...'"),
    (re.compile(r"\s\\ "), "has a backslash that does not end its line; use a YAML block that starts with `|`"),
)
"""What is rarely meant literally, in a command whose quoted parts are replaced with `_`."""


class Entrypoint(NamedTuple):
    """What an image runs."""

    command: tuple[str, ...]
    default_args: tuple[str, ...] = ()
    """The image's Cmd, which a container's `args` replace."""


class _Entry(NamedTuple):
    container: str
    entrypoint: Entrypoint
    shell_text: str
    """Empty for JSON."""
    is_indented: bool


def parse(text: str) -> dict[str, Entrypoint]:
    """Map each container, or ANY_CONTAINER, to its entrypoint.

    Raises ValueError with a text that completes "annotation NAME must be".
    """
    entrypoints: dict[str, Entrypoint] = {}
    for container, entrypoint, _, _ in _entries(text):
        if container in entrypoints:
            raise ValueError(f"one command for each container, but there are two for {container or 'all of them'}")
        entrypoints[container] = entrypoint
    return entrypoints


def mistakes(text: str, containers: Collection[str]) -> Iterator[str]:
    """Yield what is wrong with each command that can be parsed, but would run something else. Call parse() first."""
    for position, entry in enumerate(_entries(text)):
        subject = f"the command for {entry.container}" if entry.container else "the command"
        program = (*entry.entrypoint.command, *entry.entrypoint.default_args)[0]
        unquoted = _QUOTED.sub(lambda match: match[0] if match[0] == "\\ " else "_", entry.shell_text)
        if position and (not entry.container or (entry.is_indented and entry.container not in containers)):
            yield (
                f"`{(entry.container or program)[:40]}` is not a part of the command before it; end a continued line "
                "with a backslash, and put a command for all other containers first"
            )
        elif problem := next((problem for pattern, problem in _NEAR_MISSES if pattern.search(unquoted)), ""):
            yield f"{subject} {problem}, or quote what is meant literally"
        elif _NO_PROGRAM.search(program):
            yield (
                f"{subject} starts with `{program.partition('=')[0][:40]}`, which is probably not a program; write "
                '/run.sh --flag, ["/run.sh", "--flag"] or CONTAINER=/run.sh'
            )


def _entries(text: str) -> Iterator[_Entry]:
    """Yield the commands in their order. Raises ValueError."""
    end = 0
    while (separators := _SEPARATORS.match(text, end)) and separators.end() < len(text):
        named = _CONTAINER.match(text, separators.end())
        entrypoint, shell_text, end = _parse_command(text, (named or separators).end())
        words = (*entrypoint.command, *entrypoint.default_args)
        if not _END.match(text, end) or not any(words) or any("\0" in word for word in words):
            raise ValueError(_EXPECTED)
        yield _Entry(named[1] if named else ANY_CONTAINER, entrypoint, shell_text, "\n " in separators[0])


def _parse_command(text: str, start: int) -> tuple[Entrypoint, str, int]:
    """Return the command at a position, its text unless that is JSON, and where it ends."""
    if quoted := _QUOTED_JSON.match(text, start):
        with contextlib.suppress(ValueError):
            entrypoint, end = _parse_json(quoted[1], 0)
            if end == len(quoted[1]):
                return entrypoint, "", quoted.end()
    if _JSON_START.match(text, start):
        entrypoint, end = _parse_json(text, start)
        return entrypoint, "", end
    words = _WORDS.match(text, start)
    assert words is not None  # it also matches nothing
    joined = _QUOTED.sub(_join_lines, words[0])
    return Entrypoint(tuple(shlex.split(joined))), joined, words.end()


def _join_lines(quoted: re.Match[str]) -> str:
    """Remove each backslash that ends a line, and that line break, as a shell does and shlex does not."""
    return quoted[0] if quoted[0].startswith("'") else _ESCAPE.sub(r"\1", quoted[0])


def _parse_json(text: str, end: int) -> tuple[Entrypoint, int]:
    """Parse an image's Entrypoint after the position `end`, and its Cmd if that follows. Return them and their end."""
    parts: list[tuple[str, ...]] = []
    while len(parts) < 2 and (start := _JSON_START.match(text, end)):
        try:
            words, end = json.JSONDecoder().raw_decode(text, start.end())
        except ValueError, RecursionError:
            raise ValueError(f"{_EXPECTED}; in an array, each word needs double quotes") from None
        if not all(isinstance(word, str) for word in words or ()):
            raise ValueError(_EXPECTED)
        is_reset = not parts and words == [""]  # how an image removes the Entrypoint of its base
        parts.append(() if is_reset else tuple(words or ()))
    return Entrypoint(*parts), end
