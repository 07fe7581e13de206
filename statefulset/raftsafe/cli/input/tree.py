"""Parses YAML or JSON into mappings, lists and strings. Every scalar stays text: 007 is not 7, and yes is not true.

JSON has its own parser, because YAML 1.1 refuses its escapes for characters beyond 16 bits. Valid YAML that is probably
a mistake gets a note.

In a PyYAML event, `style` is a scalar's quote or block indicator, and is empty for a plain scalar. Its marks count
lines from 0. `saved_text` names characters that are invisible or that look like a space or a quote.
"""

import difflib
import json
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

lazy import yaml

from raftsafe.model import blank
from raftsafe.sidecar.settings import saved_text
from raftsafe.terminal import output, structure, yaml_diagnosis

MAX_NODES: Final = 1_000_000
"""The limit for the keys and values of one file. A Secret as kubectl prints it has about 25."""
_UNUSUAL_LINE_BREAKS: Final = re.compile("[\r\u0085\u2028\u2029]")
"""Line breaks of YAML 1.1 that are invisible, or ordinary characters in 1.2. Inside a string they become a space."""
_SUSPICIOUS_COMMENT: Final = re.compile(r"[ \t]+#[^\s#!]")
"""Matches a # with text directly after it. YAML reads a comment, but it is often the rest of a password."""
_COMMENT_NOTE: Final = (
    "a comment directly after a value; if the part that starts with # belongs to the value, quote all of it"
)
_ANCHOR_NOTE: Final = "an anchor, which is not part of the value; quote a string that starts with &"
_PLACEHOLDER: Final = re.compile(r"\{\{-?\s*(\.[A-Za-z_][\w.]*)?")
"""Matches a Go template action, as in Helm. Only a name that starts with a dot is captured: others may be values."""


class Null(str):
    """A YAML null with its spelling: nothing at all, or `null` or `~` without quotes."""

    __slots__ = ()


class LocatedMapping(dict[str, Any]):
    """A YAML mapping that knows where its keys are."""

    __slots__ = ("lines",)
    lines: list[int]
    """The line of each key, in the order of the keys."""


class _DuplicateKeyError(Exception):
    """A JSON object has the same key twice."""


class _NonStringKeyError(Exception):
    """A key is not a string. `args[0]` is its line, counted from 0."""


class TreeError(Exception):
    """The text cannot be parsed. The message names the cause and the line, and never quotes a value."""

    def __init__(self, cause: str, hint: str = "") -> None:
        super().__init__(cause)
        self.hint = hint
        """The remedy, or ""."""


def load(text: str) -> tuple[list[dict[str, Any]], list[str]]:
    """Parse the text, and return its documents (at least one) and notes about likely mistakes. Raises TreeError."""
    try:
        json_document = _parse_json(text) if re.match(r"\s*\{", text) else None
        documents, notes = _parse_yaml(text) if json_document is None else ([json_document], [])
    except structure.TooComplexError as error:
        raise TreeError(str(error), "if it is the right file, split it into several") from None
    if not documents:
        raise TreeError("it is empty")
    return documents, notes


def with_none(node: Any) -> Any:
    """Return a copy in which each Null is None, as Kubernetes reads it."""
    if isinstance(node, dict):
        copy = LocatedMapping((key, with_none(value)) for key, value in node.items())
        copy.lines = getattr(node, "lines", [])
        return copy
    if isinstance(node, list):
        return [with_none(value) for value in node]
    return None if isinstance(node, Null) else node


def unknown_keys(mapping: Mapping[str, Any], known: Collection[str]) -> Iterator[str]:
    """Describe each key that is not in `known`, with its line.

    A key may be a misplaced value, so it is quoted only if it is a misspelling of a known key."""
    lines = getattr(mapping, "lines", [])
    spellings = {key.lower(): key for key in known}
    for position, key in enumerate(mapping):
        if key in known:
            continue
        place = f"in line {lines[position]}" if lines else f"at position {position + 1}"
        similar = difflib.get_close_matches(key.lower(), spellings, 1, 0.75) if key.isidentifier() else []
        yield f"{place} (`{key}`; did you mean `{spellings[similar[0]]}`?)" if similar else place


def _parse_json(text: str) -> Any:
    """Parse the text as JSON. Return None if it is not JSON, because YAML may start with a brace too."""
    try:
        structure.check_json(text, MAX_NODES)
        # Numbers stay text, as in our YAML, and a line break inside a string is kept.
        keep_as_text: dict[str, Any] = dict.fromkeys(("parse_int", "parse_float", "parse_constant"), str)
        return _literals_as_text(json.loads(text, object_pairs_hook=_build_object, strict=False, **keep_as_text))
    except json.JSONDecodeError, RecursionError:
        return None
    except _DuplicateKeyError:
        line, _ = next(yaml_diagnosis.repeated_json_keys(text))
        raise TreeError(f"line {line} has a duplicate key") from None


def _build_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object from its pairs. Raises _DuplicateKeyError."""
    mapping = {key: _literals_as_text(value) for key, value in pairs}
    if len(mapping) != len(pairs):
        raise _DuplicateKeyError
    return mapping


def _literals_as_text(value: Any) -> Any:
    """Replace JSON's null, true and false with their spellings, also inside lists."""
    if value is None:
        return Null("null")
    if isinstance(value, bool):
        return "true" if value else "false"
    return [_literals_as_text(item) for item in value] if isinstance(value, list) else value


def _parse_yaml(text: str) -> tuple[list[dict[str, Any]], list[str]]:
    """Parse the text as YAML, and return its non-empty documents and notes. Raises TreeError."""
    problem: TreeError
    try:
        builder = _DocumentBuilder(text)
        return builder.documents(), builder.notes()
    except _NonStringKeyError as error:
        line = error.args[0]
        problem = _placeholder_error(text, line) or TreeError(f"line {line + 1} has a key that is not a string")
    except yaml.MarkedYAMLError as error:
        if re.search("escape|hexa?decimal", error.problem or "") and error.problem_mark is not None:
            cause = f"line {error.problem_mark.line + 1} has an invalid backslash escape in double quotes"
            problem = TreeError(cause, "put the string in single quotes, or write two backslashes")
        elif "nesting" in (error.problem or ""):  # libyaml looks ahead, and has a limit of its own
            problem = TreeError(f"it is nested more than {structure.MAX_DEPTH} levels deep")
        else:
            problem = _explain_syntax_error(text, error)
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        problem = TreeError(*yaml_diagnosis.explain(text, error))
    raise problem


def _explain_syntax_error(text: str, error: Any) -> TreeError:
    """Explain a syntax error that PyYAML raised, which may come from a template or from JSON."""
    line = error.problem_mark.line if error.problem_mark is not None else 0
    # The parser may notice a placeholder only on the line after it.
    if unfilled := _placeholder_error(text, line) or _placeholder_error(text, line - 1):
        return unfilled
    if cause := _cause_if_json(text):
        return TreeError(cause)
    cause, hint = yaml_diagnosis.explain(text, error)
    return TreeError(
        cause, hint or "use quotes if a string contains ': ' or ' #', or starts with one of @ ` % & * ! [ {"
    )


def _cause_if_json(text: str) -> str:
    """Return the JSON syntax error of a text that looks like JSON; otherwise ""."""
    return json_cause(text) if re.match(r"\s*(?:\{|//|/\*)", text) else ""


def _placeholder_error(text: str, line: int) -> TreeError | None:
    """Return an error if this line (counted from 0) has a template placeholder; otherwise None."""
    match = _PLACEHOLDER.search(structure.line_of(text, line))
    if match is None:
        return None
    what = f"the placeholder {{{{ {match[1]} }}}}" if match[1] else "a placeholder in {{ }}"
    hint = "`helm template` fills in those of a chart; to keep it as text, put it in quotes"
    return TreeError(f"line {line + 1} has {what}, which was not filled in", hint)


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


class _DocumentBuilder:
    """Builds documents from the YAML events of one text, and collects notes about likely mistakes."""

    def __init__(self, text: str) -> None:
        self._yaml = yaml
        """The PyYAML module, which is imported only when it is needed."""
        self._text = text
        self._events: Iterator[Any] = structure.yaml_events(text, MAX_NODES)
        self._may_have_comments = "#" in text
        self._lines_by_cause: dict[str, list[str]] = {}
        """For each likely mistake, the numbers of the lines that have it, counted from 1."""
        if line_break := _UNUSUAL_LINE_BREAKS.search(text):
            cause = f"{saved_text.odd(line_break[0]) or 'a carriage return'}, which YAML reads as a line break"
            hint = 'to keep it write "\\r", "\\N", "\\L" or "\\P" in double quotes'
            self._note(text.count("\n", 0, line_break.start()), f"{cause}; {hint}")

    def notes(self) -> list[str]:
        """Return one note for each kind of likely mistake that `documents` found, with its first few lines."""
        return [f"line {output.few(lines, 5)} has {cause}" for cause, lines in self._lines_by_cause.items()]

    def documents(self) -> list[dict[str, Any]]:
        """Return the documents that are not empty. Raises TreeError if one is not a mapping."""
        mappings = []
        for event in self._events:
            if isinstance(event, self._yaml.DocumentStartEvent):
                first = next(self._events)
                document = None if isinstance(first, self._yaml.SequenceStartEvent) else self._build_node(first)
                if isinstance(document, dict):
                    mappings.append(document)
                elif not isinstance(document, Null):
                    raise self._not_a_mapping(first.start_mark.line)
        return mappings

    def _not_a_mapping(self, line: int) -> TreeError:
        """Explain a document that starts in this line (counted from 0) with a list or a text."""
        if cause := _cause_if_json(self._text):
            return TreeError(cause)
        if whitespace_problem := yaml_diagnosis.odd_whitespace(self._text, line):
            return TreeError(*whitespace_problem)
        return TreeError(f"it is not a mapping: line {line + 1} does not start with a key and ': '")

    def _note(self, line: int, cause: str) -> None:
        """Record a likely mistake in this line, which is counted from 0."""
        self._lines_by_cause.setdefault(cause, []).append(str(line + 1))

    def _build_node(self, event: Any) -> Any:
        """Build the value that starts with this event, consuming its other events.

        Aliases and tags are refused: an alias may expand to gigabytes, and a tag may change the type.
        """
        yaml = self._yaml
        events = self._events
        if isinstance(event, yaml.AliasEvent) or event.tag:
            line = event.start_mark.line + 1
            raise TreeError(f"line {line} has an alias or a tag", "quote a string that starts with &, * or !")
        if isinstance(event, yaml.ScalarEvent):
            return self._build_scalar(event)
        if isinstance(event, yaml.SequenceStartEvent):
            items = []
            while not isinstance(event := next(events), yaml.SequenceEndEvent):
                items.append(self._build_node(event))
            return items
        # What is left is a mapping. It records the line of each key, for error messages.
        mapping = LocatedMapping()
        mapping.lines = []
        while not isinstance(event := next(events), yaml.MappingEndEvent):
            if not isinstance(event, yaml.ScalarEvent) or event.tag:
                raise _NonStringKeyError(event.start_mark.line)
            if not event.style and not event.value.isascii() and (character := saved_text.doubtful(event.value)):
                where = f"line {event.start_mark.line + 1} has {character} next to a key"
                raise TreeError(where, "replace it with a regular space or delete it, and use plain quotes")
            if event.value in mapping:
                raise TreeError(f"line {event.start_mark.line + 1} has a duplicate key")
            mapping.lines.append(event.start_mark.line + 1)
            mapping[event.value] = self._build_node(next(events))
        return mapping

    def _build_scalar(self, event: Any) -> str:
        """Return a scalar's text, as Null if it is a YAML null. Note what YAML may have read differently than
        intended.
        """
        text: str = event.value
        if event.anchor:
            self._note(event.start_mark.line, _ANCHOR_NOTE)
        if event.style:
            return text if text or event.style in "'\"" else Null()  # an empty block scalar counts as no value
        if self._may_have_comments and _SUSPICIOUS_COMMENT.match(self._text, event.end_mark.index):
            self._note(event.end_mark.line, _COMMENT_NOTE)
        if not text.isascii():
            # If a character that only looks like a space follows a colon, YAML reads `key: value` as one string.
            after_colon = "".join(re.findall(":(.)", text[:1024]))
            if character := saved_text.doubtful(text) or saved_text.hidden(after_colon):
                self._note(
                    event.start_mark.line, f"{character} that is part of the string; if that is intended, use quotes"
                )
        return Null(text) if text in blank.SPELLINGS else text
