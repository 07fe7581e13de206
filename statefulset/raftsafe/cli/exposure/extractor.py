"""Finds audit lines in whatever a container runtime, `kubectl logs` or a collector has put around them.

An audit line can follow a prefix, be a string in a JSON record or a CSV cell, have its members merged into a record, or
be split into pieces. These shapes nest, and are recognized by content, not by product. Where a record has both the
original line and members parsed from it, the original is used, because a collector can overwrite members.

An *original* line is the exact text that a store node wrote, which ends with its `mac`. A *piece* is one part of a long
line that a container runtime has split. A *remnant* is what is left of a damaged audit line.

Some text *quotes a client*: it repeats what a caller sent, such as the reason for a change. A client could put a forged
audit line there, so such text is never searched.
"""

import re
from collections.abc import Iterator
from typing import Any, Final

from raftsafe.cli.exposure import entries
from raftsafe.cli.exposure.entries import LINE_START, UNREADABLE, LogEntry
from raftsafe.cli.exposure.pieces import Pieces
from raftsafe.cli.exposure.scanner import Scanner, TokenKind

MAX_DEPTH: Final = 32
"""The most levels of objects, arrays and quoting that are searched for an audit line."""

_REMNANT: Final = re.compile(
    r"""(?:at_ms|chain|mac|prev)\\*+["'][\\"]{0,8}\s?[:=]|event\W{1,12}(?:admin|audit|canary|delivery|rotation)\."""
)
"""Matches a *remnant*: what is left of a damaged audit line, however often it was quoted."""
_HINTS: Final = ("at_ms", "chain", '"event": "', '\\"event', "admin.", "audit.", "canary.", "delivery.")
"""Text without any of these has no audit line, and does not begin one."""
_NODE_LOG: Final = re.compile(r"\d,\d{3} (DEBUG|INFO|WARNING|ERROR|CRITICAL) ")
"""A node's own log line. It can quote a client, so nothing in it is an audit line."""
_QUOTING_MEMBER: Final = re.compile(r'"(why|reason|subject)"\s*:\s*\Z')
"""The start of a member of an audit line whose value a client chooses."""
_MAC_TAIL_CHARS: Final = 64
"""How far from the end of an audit line its last member, `mac`, can start."""
_JSON_ARRAY: Final = re.compile(r'\s*\[\s*["\[]')
_CRI: Final = re.compile(r"\d{4}-\d\d-\d\dT\S+ (stdout|stderr) [PF](?::\S+)? ")
"""Matches the prefix that a container runtime writes before each line, in the CRI log format."""
_TEXT_KEYS: Final = frozenset(
    {"log", "message", "line", "MESSAGE", "@message", "_raw", "textPayload", "LogMessage", "LogEntry", "body"}
)
"""The keys under which collectors store the text of a line."""
_METADATA_KEYS: Final = frozenset({"kubernetes", "labels", "annotations", "attrs"})
"""The keys under which collectors store pod metadata. A pod's author controls it, so it is not searched."""
_STREAM_KEYS: Final = ("pod_name", "pod", "PodName", "ContainerID", "logStreamName", "@logStream", "file", "source")
"""The keys under which collectors name the origin of a line."""
_MAX_STREAM_CHARS: Final = 512


class Extractor:
    """Extracts audit lines. Use one instance for all files, because log rotation can split a line between two.

    In its methods, `stream` identifies the container whose split lines are joined, and `depth` is the nesting level.
    """

    def __init__(self) -> None:
        self._pieces = Pieces()
        """The split lines that are waiting for their last piece."""

    @property
    def unfinished(self) -> int:
        """The number of split lines whose last piece has not been read."""
        return len(self._pieces)

    def read_line(self, scanner: Scanner, stream: str = "", depth: int = 0) -> Iterator[LogEntry]:
        """Consume one line, or one record that spans several, and yield the audit lines in it."""
        line = scanner.peek_line()
        if line is None:
            # The line is too long to read as a whole, but the values in it can still be read one by one.
            yield from self._scan_line(scanner, "", stream, depth)
        elif entry := _plain_entry(line, depth):
            scanner.skip_line()
            yield entry
        elif _CRI.match(line):
            scanner.skip_line()
            yield from self._from_text(line, stream, depth, may_be_piece=False)
        elif ("{" not in line and not _has_remnant(line)) or _is_node_log(line):
            scanner.skip_line()
        else:
            yield from self._scan_line(scanner, line, stream, depth)

    def _scan_line(self, scanner: Scanner, line: str, stream: str, depth: int) -> Iterator[LogEntry]:
        """Search the JSON values and CSV cells of the current line. Yield an extra entry for a remnant.

        `line` is the line's text, or "" if it is too long to read as a whole.
        """
        trusts_strings = _may_search_strings(line, depth)
        has_remnant = False  # whether text that is not searched looks like a damaged audit line
        has_entry = False  # whether an audit line was found
        for token in scanner.scan_line():
            if token.kind is TokenKind.SKIPPED or (token.kind is TokenKind.STRING and not trusts_strings):
                has_remnant = has_remnant or _has_remnant(token.source)
                # After a remnant, or after a key such as "reason" whose value a client chooses, the following strings
                # may quote a client.
                if trusts_strings and (has_remnant or _QUOTING_MEMBER.search(token.source)):
                    trusts_strings = False
            elif self._may_hold_audit_text(token.source):
                if token.kind is TokenKind.OBJECT:
                    extracted = self._from_record(token.value, token.source, stream, depth)
                else:
                    extracted = self._from_value(token.value, stream, depth + 1)
                has_entry = has_entry or bool(extracted)
                yield from extracted
        if has_remnant:
            yield UNREADABLE if has_entry else _damaged_entry(line, depth)

    def _may_hold_audit_text(self, text: str) -> bool:
        """Return whether text may contain an audit line or continue a split one. This is a quick filter."""
        return bool(self._pieces) or any(hint in text for hint in _HINTS) or _has_remnant(text)

    def _from_text(self, text: str, stream: str, depth: int, *, may_be_piece: bool) -> list[LogEntry]:
        """Return the audit lines in a string. With `may_be_piece`, join it with earlier pieces first."""
        if cri := _CRI.match(text):
            # A node writes audit lines only to standard output.
            if cri[1] == "stderr":
                return []
            text = text[cri.end() :]
            may_be_piece = True
        extracted = []
        for joined in self._pieces.add(f"{depth} {stream}", text) if may_be_piece else (text,):
            if entry := _plain_entry(joined, depth):
                extracted.append(entry)
            elif depth > MAX_DEPTH:
                extracted.append(UNREADABLE)
            elif self._may_hold_audit_text(joined):
                # The string may itself contain lines, records or cells, so search it like a file.
                scanner = Scanner((joined,))
                while not scanner.at_end():
                    extracted += self.read_line(scanner, stream, depth + 1)
        return extracted

    def _from_value(self, value: Any, stream: str, depth: int) -> list[LogEntry]:
        """Return the audit lines in a decoded JSON value of any type."""
        if not value or not isinstance(value, (str, list, dict)):
            return []
        if depth > MAX_DEPTH:
            return [UNREADABLE]
        if isinstance(value, str):
            return self._from_text(value, stream, depth, may_be_piece=False) if self._may_hold_audit_text(value) else []
        if isinstance(value, list):
            return [entry for item in value for entry in self._from_value(item, stream, depth + 1)]
        return self._from_record(value, "", stream, depth)

    def _from_record(self, record: dict[str, Any], source: str, stream: str, depth: int) -> list[LogEntry]:
        """Return a JSON object as an audit line if it is one, and otherwise the audit lines in its members.

        `source` is the object's text in the log, or "" if it was nested in another value.
        """
        if entries.is_audit_record(record):
            original = self._find_original(record, depth)
            is_exported = depth > 0 or not entries.has_original_form(source)
            return [original or entries.from_record(record, source, is_exported=is_exported)]
        # A node writes audit lines only to standard output.
        if record.get("stream") == "stderr":
            return []
        stream += _stream_name(record)
        by_member = []
        for key, value in record.items():
            if key in _TEXT_KEYS and isinstance(value, str):
                by_member.append(self._from_text(value, f"{stream} {key}", depth + 1, may_be_piece=True))
            elif key not in _METADATA_KEYS:
                by_member.append(self._from_value(value, stream, depth + 1))
        return _without_copies([extracted for extracted in by_member if extracted])

    def _find_original(self, record: dict[str, Any], depth: int) -> LogEntry | None:
        """Return the original line from which a collector parsed this record, if the record includes it."""
        ending = f'"mac": "{record.get("mac")}"}}'
        for key, value in record.items():
            # Skip the members that cannot contain a JSON object.
            if not isinstance(value, (str, list, dict)) or (isinstance(value, str) and "{" not in value):
                continue
            # Use a new extractor, so that this search does not affect the buffered pieces.
            for entry in Extractor()._from_value(value, "", depth + 1):
                # Other members can quote a client, who cannot know the `mac` of this line.
                if entry.is_complete and (key in _TEXT_KEYS or (entry.is_original and entry.text.endswith(ending))):
                    return entry
        return None


def _plain_entry(line: str, depth: int) -> LogEntry | None:
    """Decode the most common shape: an original line, preceded by at most a name, a time or labels.

    Returns None for any other shape.
    """
    start = line.find(LINE_START)
    # An escaped audit line means that this is a record, which needs the full search.
    if start < 0 or '{\\"event' in line:
        return None
    if start > 0:
        prefix = line[:start]
        # The match may be quoted inside another audit line or a diagnostic message, or be one of several lines.
        if "event" in prefix or " stderr " in prefix or "\n" in prefix or _NODE_LOG.search(prefix):
            return None
    return entries.from_text(line[start:].rstrip(), is_exported=depth > 0)


def _may_search_strings(line: str, depth: int) -> bool:
    """Return whether the quoted strings in a line may be searched for audit lines.

    They may not if the line could be a damaged audit line, because its strings can quote a client. That is assumed if
    it ends with a `mac` member, and for text inside another value, unless that text is itself a string or an array.
    """
    ends_like_audit_line = '", "mac": "' in line[-_MAC_TAIL_CHARS:]
    return not ends_like_audit_line and (depth == 0 or line.startswith(('"', "[")))


def _damaged_entry(line: str, depth: int) -> LogEntry:
    """Return the entry for a line that has a remnant and no readable audit line.

    If it still has the form of an original line, it was edited into invalid JSON. Its text is then kept, so that
    `safe audit verify` reports it as changed, and not merely as unreadable.
    """
    text = line[max(line.find(LINE_START), 0) :].rstrip()
    if entries.has_original_form(text):
        return LogEntry(text=text, is_original=True, is_exported=depth > 0)
    return UNREADABLE


def _has_remnant(text: str) -> bool:
    """Return whether `text` contains what is left of a damaged audit line, such as one of its keys."""
    may_match = '"' in text or "'" in text or "event" in text  # much faster than the pattern
    return may_match and bool(_REMNANT.search(text))


def _is_node_log(line: str) -> bool:
    """Return whether a line is a node's diagnostic output, which must not be searched for audit lines."""
    # Look for the time and the log level only before the first JSON object, whether or not it is escaped.
    prefix = line.partition('{"')[0].partition('{\\"')[0]
    return bool(_NODE_LOG.search(prefix)) and not _JSON_ARRAY.match(line)


def _stream_name(record: dict[str, Any]) -> str:
    """Return the pod, container or file that a record came from, to keep different pods' pieces apart."""
    resource = record.get("resource")
    for metadata in (record, resource if isinstance(resource, dict) else {}):
        for place in (metadata.get("kubernetes"), metadata.get("labels"), metadata):
            if not isinstance(place, dict):
                continue
            for key in _STREAM_KEYS:
                if isinstance(name := place.get(key), str):
                    return name[:_MAX_STREAM_CHARS]
    return ""


def _without_copies(by_member: list[list[LogEntry]]) -> list[LogEntry]:
    """Merge the entries found in the members of one record, without duplicates.

    A collector can store one line several times: whole, parsed and truncated. The member with the best copy wins.
    """
    if len(by_member) < 2:
        return by_member[0] if by_member else []
    best, *others = sorted(by_member, key=_quality, reverse=True)
    merged = list(best)
    seen = {_identity(entry) for entry in best}
    is_one_line = len(best) == 1 and best[0].is_complete
    for extracted in others:
        # Add the complete entries that are new. An incomplete one is dropped if the record holds one complete line,
        # because it is then a damaged copy of that line.
        merged += [
            entry for entry in extracted if (_identity(entry) not in seen if entry.is_complete else not is_one_line)
        ]
        seen.update(map(_identity, extracted))
    return merged


def _quality(extracted: list[LogEntry]) -> tuple[bool, bool]:
    """Rank a member's entries: a complete original is best, then any complete entry."""
    return any(entry.is_original and entry.is_complete for entry in extracted), any(
        entry.is_complete for entry in extracted
    )


def _identity(entry: LogEntry) -> object:
    """Return a key that is equal for copies of the same line: its chain and number, or its content without a chain."""
    line = entry.line
    if line is None:
        return None
    return (line.chain, line.seq) if line.chain else (line.event, line.at_ms, line.secret, line.pod)
