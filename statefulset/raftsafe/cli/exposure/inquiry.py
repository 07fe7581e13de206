"""Runs one exposure query: reads the log files, consults the store, and prints the answer."""

import sqlite3
import time
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Final

from raftsafe.cli.exposure import entries, logs
from raftsafe.cli.exposure.coverage import MAX_CHAINS, Coverage, Gap, TooManyChainsError
from raftsafe.cli.exposure.ledger import Ledger, Question, ScratchDatabase
from raftsafe.cli.exposure.report import ExposureReport, print_gaps, print_line
from raftsafe.cli.exposure.store import StoreLookup
from raftsafe.client.errors import usage
from raftsafe.terminal import output, reader

__all__ = ["Inquiry", "Question", "ScratchError", "StoreLookup"]

ScratchError: Final = sqlite3.OperationalError
"""Raised if the temporary database cannot be written."""


class Inquiry:
    """One query. Call `read`, then `answer`, then `close`. The first two can raise ScratchError."""

    def __init__(self, question: Question) -> None:
        self._question = question
        self._scratch = ScratchDatabase()
        self._reader = logs.LogReader()
        self._audit_lines = self._unreadable_lines = 0
        self._ledger = Ledger(question, self._scratch)
        self._coverage = Coverage(question, self._scratch)
        self._file_gaps: list[Gap] = []
        """A gap for each file that has unreadable lines, or no audit line."""
        self._now_ms = round(time.time() * 1000)

    def close(self) -> None:
        self._scratch.close()

    def read(self, paths: Sequence[Path]) -> None:
        """Read all logs into the ledger and the coverage. Raises ReadError or ClientError."""
        inputs = [
            (log, "the audit log" if len(paths) == 1 else f"audit log {position}")
            for position, log in enumerate(paths, 1)
        ]
        reader.require_distinct(list(inputs))
        try:
            for number, (log, description) in enumerate(inputs, 1):
                self._read_log(log, description, is_last=number == len(paths))
        except TooManyChainsError:
            raise usage(f"the logs cover more than {MAX_CHAINS} node starts", "pass fewer logs") from None
        if not self._audit_lines:
            raise logs.no_audit_line(self._unreadable_lines)

    def _read_log(self, log: Path, description: str, *, is_last: bool) -> None:
        """Read one log, and record a gap if it has unreadable lines or no audit line.

        A split line may continue in the next file, so it counts as unreadable only if it is unfinished after the last
        one.
        """
        audit_lines = unreadable = first_unreadable = 0
        for entry in self._reader.read(log, description):
            if members := entries.overwritten_members(entry):
                raise logs.rewritten(f"a collector has overwritten {', '.join(members)} in the lines of {description}")
            if entry.line is not None and entry.is_complete:
                audit_lines += 1
                self._coverage.add(entry.line)
                self._ledger.add(entry.line)
                self._reader.note_progress()
                continue
            unreadable += 1
            first_unreadable = first_unreadable or self._reader.line_number
            if entry.line is not None:
                self._ledger.add_incomplete(entry.line)
        # Damaged gzip data counts as one unreadable line.
        unreadable += self._reader.damaged + (self._reader.unfinished if is_last else 0)
        self._audit_lines += audit_lines
        self._unreadable_lines += unreadable
        if unreadable:
            first = first_unreadable or self._reader.line_number
            detail = f"{log}: {logs.count_lines(unreadable)} cannot be read; the first is at line {first}"
            self._file_gaps.append(Gap("unreadable", None, None, None, detail))
        elif not audit_lines:
            self._file_gaps.append(Gap("unreadable", None, None, None, f"{log} has no audit line; {logs.EXPORT_HINT}"))

    def answer(self, store: StoreLookup, ignored: frozenset[str], *, as_json: bool) -> None:
        """Complete the ledger with the store's data, and print the exposures, the gaps and the advice.

        `ignored` names the fields that are not secret.
        """
        question = self._question
        ledger = self._ledger
        coverage = self._coverage
        audit_lines = self._audit_lines
        unreadable_lines = self._unreadable_lines
        other_lines = self._reader.other
        members = store.members()
        coverage.close()
        # A store node that ran on the queried Kubernetes node had a replica there. That matters only if the question
        # names no other holder.
        if not (question.pod or question.account or question.user or question.address):
            for member in coverage.hosted(self._now_ms):
                ledger.add_replica(*member)
        # A copy also holds the secrets that the logs never mention, so ask the store for their names.
        for secret in store.secrets() if ledger.copies else ():
            ledger.add_to_copies(secret.name, secret.created_ms)
        ledger.close()
        report = ExposureReport(question, ledger, store, ignored)
        gaps = self._gaps(store, members)
        if as_json:
            spans = {node: {"from_ms": first, "to_ms": last} for node, (first, last) in coverage.spans().items()}
            lines = {"audit": audit_lines, "unreadable": unreadable_lines, "other": other_lines}
            report.print_json(gaps, {"seen": ledger.seen, "covered": spans, "lines": lines})
            return
        about_holder = question.pod or question.account or question.machine or question.user or question.address
        if question.secret:
            report.print_holders()
        else:
            report.print_versions()
        gap_count = print_gaps(gaps)
        lines_read = f"{output.counted(audit_lines, 'audit line')} and {output.counted(other_lines, 'other line')}"
        print_line(f"Read {lines_read}; {output.counted(unreadable_lines, 'was', 'were')} unreadable.")
        for node, (first, last) in coverage.spans().items():
            print_line(f"  {node}: {output.when(first)} to {output.when(last)}")
        if about_holder and not ledger.seen:
            print_line("No line names this pod, service account, machine, user or address. Check the spelling.")
        # `worst` has an entry for each secret that was printed.
        elif not report.worst:
            print_line("These logs show no version that matches.")
        if ledger.given_up:
            print_line("Versions that were replaced, and pods that terminated, before --since are omitted.")
        report.print_advice(gap_count)

    def _gaps(self, store: StoreLookup, members: Collection[str]) -> Iterator[Gap]:
        """Yield every reason why the list of exposures may be incomplete."""
        for node in sorted({node for node, _, _ in self._coverage.hosted(self._now_ms)}):
            detail = (
                "this member ran on that Kubernetes node, so the keys and every secret are exposed; rotate the keys "
                "first"
            )
            yield Gap("store", node, None, None, detail)
        if self._ledger.copies and not store.listed:
            detail = "a backup or replica holds every secret, but only those written in these logs are listed"
            yield Gap("copy", None, None, None, detail)
        # These tokens may have been used on the queried Kubernetes node, but the logs cannot tell.
        for account, (first, last) in sorted(self._ledger.unplaced.items()):
            detail = f"tokens of {account} that name no Kubernetes node received secrets; query with --service-account"
            yield Gap("machine", None, first, last, detail)
        yield from self._file_gaps
        yield from self._coverage.gaps(members, store.last_exposures(), self._now_ms)
