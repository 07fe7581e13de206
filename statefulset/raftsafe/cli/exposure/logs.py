"""Reads the audit lines of log files and pipes, for both `safe audit exposure` and `safe audit verify`.

A log is UTF-8 text of any size. These sources are understood: text from kubectl logs,
SAFE_AUDIT_FILE, containerd, CRI-O and logcli; and JSON lines, arrays or API responses from Docker, Fluent Bit, Vector,
Loki, Elasticsearch, Splunk, Datadog, CloudWatch, Cloud Logging and Azure Monitor.

A CSV file must have each whole audit line in one column. For `safe audit verify`, the lines of a text log must be in
order, or exactly reversed.
"""

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftsafe.cli.exposure.decoding import LogText
from raftsafe.cli.exposure.entries import LogEntry
from raftsafe.cli.exposure.extractor import Extractor
from raftsafe.cli.exposure.scanner import Scanner
from raftsafe.client.errors import REFUSED, ClientError, usage
from raftsafe.terminal import reader

MAX_IDLE_LINES: Final = 1_000_000
MAX_IDLE_CHARS: Final = 256 << 20
"""How much of a pipe is read without progress. A log can have any length, so this is what ends an endless pipe."""
EXPORT_HINT: Final = (
    "pass the standard output of the store's pods or the file in SAFE_AUDIT_FILE; from a collector, export JSON or CSV "
    "with each original, unparsed line in one field"
)


class LogReader:
    """Reads logs one after another, and counts their lines.

    `awaited` describes what counts as progress in a pipe. It appears in the error for an endless one.
    """

    def __init__(self, awaited: str = "an audit line") -> None:
        self._awaited = awaited
        self._extractor = Extractor()
        self._scanner = Scanner(())
        self._progress_line = 0
        """The number of the line at which the caller last noted progress."""
        self._idle_chars = 0
        """The characters that were read from a pipe since then."""
        self.other = 0
        """How many lines and records contained no audit line."""
        self.line_number = 0
        """Where the line or record that is being read begins in its file."""
        self.damaged = False
        """Whether the last file was gzip data that is truncated or corrupt."""

    @property
    def unfinished(self) -> int:
        return self._extractor.unfinished

    def read(self, log: Path, description: str) -> Iterator[LogEntry]:
        """Yield the audit lines of a log. Call `note_progress` for each useful one.

        `description` names the log in errors. Raises ReadError or ClientError.
        """
        may_be_endless = not reader.is_file(log)
        with reader.opened(log, description) as file:
            text = LogText(reader.pieces(file, sys.maxsize, description), description)
            scanner = self._scanner = Scanner(self._limit_idle_text(text) if may_be_endless else text)
            self.note_progress()
            while not scanner.at_end():
                self.line_number = scanner.line_number
                # Count the line as "other" unless it is empty or contains an audit line.
                is_other = scanner.peek_line() != ""
                for entry in self._extractor.read_line(scanner):
                    is_other = False
                    yield entry
                self.other += is_other
                if may_be_endless and scanner.line_number - self._progress_line > MAX_IDLE_LINES:
                    raise self._endless_pipe()
        self.damaged = text.damaged

    def note_progress(self) -> None:
        """Reset the limits on how much of a pipe is read without a useful line."""
        self._progress_line = self._scanner.line_number
        self._idle_chars = 0

    def _limit_idle_text(self, text: LogText) -> Iterator[str]:
        """Pass the text through, and raise ClientError after too many characters without progress."""
        for piece in text:
            self._idle_chars += len(piece)
            if self._idle_chars > MAX_IDLE_CHARS:
                raise self._endless_pipe()
            yield piece

    def _endless_pipe(self) -> ClientError:
        limit = f"{MAX_IDLE_LINES} lines or {MAX_IDLE_CHARS} characters without {self._awaited}"
        hint = "save the log to a file, which may have any number of other lines"
        return usage(f"the pipe is longer than {limit}", hint)


def no_audit_line(unreadable: int) -> ClientError:
    message = "the input has no audit line"
    if unreadable:
        message += f" that can be read, and {count_lines(unreadable)} with parts of one"
    return ClientError(message, code="audit_empty", exit_code=REFUSED, hint=EXPORT_HINT)


def rewritten(message: str) -> ClientError:
    """Build the error for a log whose lines a collector has changed without keeping the originals."""
    return ClientError(message, code="audit_rewritten", exit_code=REFUSED, hint=EXPORT_HINT)


def count_lines(count: int) -> str:
    return "1 line" if count == 1 else f"{count} lines"
