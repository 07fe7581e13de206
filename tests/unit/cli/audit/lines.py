"""Verifies audit lines that a test holds in memory."""

from collections.abc import Iterable, Sequence

from raftsafe.cli.audit.chain import LogSummary, parse_link, verify_links


def verify_lines(lines: Iterable[str], keys: Sequence[bytes] = (), *, rotated: bool = False) -> LogSummary:
    """Parse and verify lines of text that are in order, and return the counts. Raises BrokenError."""
    links = [parse_link(number, line, keys) for number, line in enumerate(lines, 1)]
    summary = LogSummary(other=links.count(None))
    verify_links(filter(None, links), summary, needs_key=bool(keys), rotated=rotated)
    return summary
