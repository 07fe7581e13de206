"""Verifies one audit log, in any form that the log reader accepts, and explains why it cannot be verified.

audit_chain.py defines chains and links. Hashes cover a line's exact text, so a line cannot be verified if a log
collector has kept only its parsed fields.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

from raftsafe.cli.audit import chain as audit_chain
from raftsafe.cli.audit.chain import Link, LogSummary
from raftsafe.cli.audit.order import in_chain_order
from raftsafe.cli.exposure import logs
from raftsafe.client.errors import REFUSED, ClientError

_COMPARE_HINT = "compare it with another copy: standard output, the file, or the log collector"


class Verifier:
    """Verifies one audit log. An instance accumulates counts, so call `verify` only once."""

    def __init__(self, keys: Sequence[bytes], *, rotated: bool) -> None:
        self._keys = keys
        """The audit keys to try. Without any, lines are not checked for forgery."""
        self._rotated = rotated
        """Whether a chain may begin in an older log file that was rotated away."""
        self._reader = logs.LogReader("a new audit line")
        self._summary = LogSummary()
        self._linked: defaultdict[str, set[int]] = defaultdict(set)
        """The sequence numbers of each chain whose text is known."""
        self._parsed: set[tuple[str, int]] = set()
        """The chain and sequence number of each line whose text a collector has not kept."""
        self._has_rebuilt_text = False
        """The text of at least one line was rebuilt from a collector's record, and is not the original."""

    def verify(self, log: Path) -> LogSummary:
        """Verify the log, and return its counts. Raises ClientError, ReadError."""
        summary = self._summary
        try:
            links = in_chain_order(self._read_links(log))
            audit_chain.verify_links(links, summary, needs_key=bool(self._keys), rotated=self._rotated)
        except audit_chain.BrokenError as broken:
            hint = _COMPARE_HINT
            if self._has_rebuilt_text or self._parsed:
                hint = f"a collector has parsed its lines, and may have changed them: {logs.EXPORT_HINT}"
            raise _broken_log_error(f"the audit log is broken at {broken}", hint) from None
        summary.other += self._reader.other
        summary.unreadable += self._reader.unfinished
        if not summary.lines:
            raise logs.no_audit_line(summary.unreadable)
        return summary

    def _read_links(self, log: Path) -> Iterator[tuple[Link, bool]]:
        """Yield the link of each audit line, and whether it came from a collector's record. Count the other lines.

        Raises ClientError at the end if the file is corrupt, or a collector dropped the original text of a line.
        """
        for entry in self._reader.read(log, "the audit log"):
            if link := audit_chain.parse_link(self._reader.line_number, entry.text, self._keys):
                self._has_rebuilt_text |= not entry.is_original
                if link.seq not in self._linked[link.chain]:
                    self._linked[link.chain].add(link.seq)
                    self._reader.note_progress()
                yield link, entry.is_exported
            elif entry.line is None:
                self._summary.unreadable += 1
            elif entry.line.chain:
                self._parsed.add((entry.line.chain, entry.line.seq))
            else:
                self._summary.other += 1  # release 0.1.0 wrote no chains
        if self._reader.damaged:
            raise _broken_log_error("the audit log is broken: its gzip data is truncated or corrupt", _COMPARE_HINT)
        # A line without its text does no harm if the log has another copy of it with the text.
        if missing := sum(seq not in self._linked[chain] for chain, seq in self._parsed):
            raise logs.rewritten(
                f"a collector has parsed {logs.count_lines(missing)} and dropped the original text, "
                "which is needed to verify the hashes"
            )


def _broken_log_error(message: str, hint: str) -> ClientError:
    return ClientError(message, code="audit_broken", exit_code=REFUSED, hint=hint)
