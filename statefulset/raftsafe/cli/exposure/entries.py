"""Decodes an audit line from a log: either its original text, or the JSON members that a collector parsed from it.

A *collector* is a log shipper, such as Fluent Bit. A *member* is one key of a JSON object, with its value. A store node
writes each line with `event` first and `mac` last. The `mac` links the line to the previous one in a hash *chain*, so
it can be verified only with the line's exact text.
"""

import contextlib
import json
import re
from typing import Any, Final

import msgspec

from raftsafe.model.api.audit import Line

LINE_START: Final = '{"event": '
"""How every original line begins."""
_LINE_END: Final = re.compile(r', "seq": \d{1,18}, "prev": "[0-9a-f]*", "mac": "[0-9a-f]+"\}\Z')
_LINE_END_CHARS: Final = 200
_EVENT: Final = re.compile(r"(admin|audit|canary|change|cluster|delivery|keys|node|rotation|volume)\.[a-z_.]+")

_WORKLOAD: Final = ("namespace", "serviceaccount", "pod_uid")
_HOLDER_AND_VERSION: Final = (*_WORKLOAD, "pod", "peer", "subject", "secret", "version")
_NEVER_WRITTEN: Final = {
    "audit.begin": (*_HOLDER_AND_VERSION, "machine"),
    "node.serving": _HOLDER_AND_VERSION,
    "admin.secret.put": _WORKLOAD,
}
"""Members that a node never sets in these events. If one is present, a collector sets it in every line."""


class AuditLine(Line, frozen=True, kw_only=True, gc=False):
    """The members of an audit line that exposure uses."""

    in_progress: Any = None
    """What the command did to a canary or rotation in progress. Only its presence matters here."""
    command: str = ""
    """The log command of a `change.inherited` line."""
    actor: str = ""
    """The user who issued that command, or `node NAME`."""


class LogEntry(msgspec.Struct, frozen=True, gc=False):
    """An audit line as it was found in a log, and how far it can be trusted."""

    line: AuditLine | None = None
    """None if nothing could be decoded."""
    text: str = ""
    """The text that the hash chain covers. Empty if it cannot be rebuilt, as when a collector sorted the members."""
    is_original: bool = False
    """Whether the log contained `text` itself, so that it was not rebuilt from parsed members."""
    is_complete: bool = False
    """Whether every member of `line` could be decoded."""
    is_exported: bool = False
    """Whether it was inside a JSON record or a CSV cell, so that a collector chose the order of the lines."""


UNREADABLE: Final = LogEntry()
"""The entry for text that looks like part of an audit line but cannot be decoded."""

_decode: Final = msgspec.json.Decoder(AuditLine, strict=False).decode  # some collectors turn numbers into text


def has_original_form(text: str) -> bool:
    """Return whether the text begins and ends the way a node writes a line."""
    return text.startswith(LINE_START) and _LINE_END.search(text[-_LINE_END_CHARS:]) is not None


def from_text(text: str, *, is_exported: bool) -> LogEntry | None:
    """Decode an original audit line. Return None for any other text."""
    if not has_original_form(text):
        return None
    try:
        return LogEntry(_decode(text), text, is_original=True, is_complete=True, is_exported=is_exported)
    except ValueError, RecursionError:
        return None


def is_audit_record(record: dict[str, Any]) -> bool:
    """Return whether an object has the members of an audit line. Lines of release 0.1.0 have no chain."""
    event = record.get("event")
    return ("chain" in record and "mac" in record) or (isinstance(event, str) and bool(_EVENT.fullmatch(event)))


def from_record(record: dict[str, Any], source: str, *, is_exported: bool) -> LogEntry:
    """Decode the members of an audit line. `source` is the object's text, or "" if that is unknown."""
    is_original = has_original_form(source)
    try:
        text = source if is_original else _rebuild_text(record)
    except RecursionError:
        return UNREADABLE
    line = _convert(record)
    return LogEntry(line or _convert_valid_members(record), text, is_original, line is not None, is_exported)


def overwritten_members(entry: LogEntry) -> list[str]:
    """Return the members of this line that show that a collector replaces the node's values with its own."""
    if entry.line is None:
        return []
    return [name for name in _NEVER_WRITTEN.get(entry.line.event, ()) if getattr(entry.line, name)]


def _convert(record: dict[str, Any]) -> AuditLine | None:
    """Decode a record as an AuditLine. Return None if that fails."""
    with contextlib.suppress(ValueError, RecursionError):
        return _decode(json.dumps(record, ensure_ascii=False).encode("utf-8", "replace"))
    return None


def _convert_valid_members(record: dict[str, Any]) -> AuditLine | None:
    """Decode a line, leaving out the members whose types are wrong."""
    members = {name: record[name] for name in AuditLine.__struct_fields__ if name in record}
    return _convert({name: value for name, value in members.items() if _convert({"event": "", name: value})})


def _rebuild_text(record: dict[str, Any]) -> str:
    """Encode the members from `event` to `mac` as a node does. Return "" if the result is not an audit line.

    This reproduces the original text if the collector kept the order of the members.
    """
    names = list(record)
    if "event" not in record or "mac" not in record:
        return ""
    text = json.dumps({name: record[name] for name in names[names.index("event") : names.index("mac") + 1]})
    return text if has_original_form(text) else ""
