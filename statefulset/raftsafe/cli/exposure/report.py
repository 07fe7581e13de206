"""Prints the ledger's exposures, each with a verdict on whether its values are still in use.

Rows are produced and printed incrementally, so memory does not grow with the answer.

The *ledger* has collected the exposures from the logs. A *kept* version is one that the store still has in the secret's
history, which lists the newest first.

The column HOW says how a value was exposed: the store `sent` it, a client `claimed` to have it, a user `read` or
`wrote` it, it was in a `backup`, or a store node ran on the Kubernetes node in question (`replica`). In JSON, `rotate`
lists the secrets to rotate, and `complete` is false if the logs have a gap.
"""

import functools
import itertools
import json
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import asdict

from raftsafe.cli.exposure.coverage import Gap
from raftsafe.cli.exposure.ledger import COPY_KINDS, UNKNOWN_VERSION, Exposure, Holder, Ledger, Question
from raftsafe.cli.exposure.store import StoreLookup
from raftsafe.cli.exposure.verdict import MOST_URGENT_FIRST, ExposureClassifier, State, Verdict
from raftsafe.model.api.answers import History
from raftsafe.model.basic import MAX_INT
from raftsafe.terminal import output

PAGE_ROWS: Final = 1000
"""How many rows are buffered, and aligned together in a table."""
MAX_GAPS_PER_KIND: Final = 20
"""The most gaps of each kind that the table shows."""
_ADVICE: Final = {
    State.CURRENT: "must be rotated",
    State.UNKNOWN: "may still hold such a value, so rotate them too",
    State.UNCHECKED: "were not checked against the store, so treat them as current",
    State.DELETED: "are deleted or not in this store; revoke their values where they are accepted",
    State.OVERWRITTEN: "were overwritten by a put, but the values could not be compared",
}


class Row(NamedTuple):
    exposure: Exposure
    verdict: Verdict


class ExposureReport:
    """Formats the answer to one question. Print the rows first, because the advice depends on them."""

    def __init__(self, question: Question, ledger: Ledger, store: StoreLookup, ignored: frozenset[str]) -> None:
        self._question = question
        self._ledger = ledger
        self._store = store
        self._ignored = ignored
        self.worst: dict[str, State] = {}
        """The most urgent state of each secret, among the rows produced so far."""
        self._named_fields = False
        """Whether any row lists its unchanged fields, so that the advice has to explain them."""

    def rows(self) -> Iterator[Row]:
        """Yield each exposure with its verdict, and update `worst`."""
        for secret, exposures in itertools.groupby(self._ledger.exposures(), lambda exposure: exposure.secret):
            for row in self._rows_of_secret(secret, exposures):
                self.worst[secret] = min(
                    self.worst.get(secret, State.REPLACED), row.verdict.state, key=MOST_URGENT_FIRST.index
                )
                self._named_fields |= row.verdict.fields not in ((), ("value",))
                yield row

    def _rows_of_secret(self, secret: str, exposures: Iterator[Exposure]) -> Iterator[Row]:
        """Yield the rows for one secret's exposures, using the secret's history in the store."""
        history = self._store.history(secret)
        # There is no history, but one state for all versions: deleted or unchecked.
        if not isinstance(history, History):
            yield from (Row(exposure, Verdict(history)) for exposure in exposures)
            return
        classifier = ExposureClassifier(history, functools.partial(self._ledger.write_of, secret), self._ignored)
        for exposure in exposures:
            if exposure.version == UNKNOWN_VERSION and exposure.how[0] in COPY_KINDS:
                yield from self._rows_of_copy(exposure, history, classifier)
            else:
                yield Row(exposure, classifier.verdict(exposure))

    def _rows_of_copy(self, exposure: Exposure, history: History, classifier: ExposureClassifier) -> Iterator[Row]:
        """Expand a backup or replica of an unknown version into a row for each kept version that it may contain.

        Versions whose writes are in the logs are skipped, because the ledger already has them. One more row may stand
        for the versions that the store no longer keeps.
        """
        states = []
        for kept in reversed(history.versions):
            if kept.created_ms <= exposure.last_ms and self._question.version in (0, kept.version):
                exposure_of_kept = exposure._replace(version=kept.version, written_ms=kept.created_ms)
                states.append((verdict := classifier.verdict(exposure_of_kept)).state)
                logged = self._ledger.write_of(exposure.secret, kept.version, kept.created_ms, exposure.last_ms)
                if logged is None or logged.at_ms > exposure.last_ms:
                    yield Row(exposure_of_kept, verdict)
        # The store has dropped older versions, which the copy may contain. They get a row only if no kept version
        # already shows that the secret must be rotated.
        if history.versions[-1].version > 1 and State.CURRENT not in states and not self._question.version:
            verdict = classifier.verdict(exposure)
            if not states or verdict.state in (State.CURRENT, State.UNKNOWN):
                yield Row(exposure, verdict)

    def secrets(self, *states: State) -> list[str]:
        """Return the secrets whose most urgent state is one of these."""
        return [secret for secret, state in self.worst.items() if state in states]

    # -- as JSON ---------------------------------------------------------------------------------------------------

    def print_json(self, gaps: Iterable[Gap], extra: dict[str, Any]) -> None:
        """Print the whole answer as one JSON object, including the keys of `extra`."""
        output.say("{")
        _print_json_array("exposures", map(self._row_json, self.rows()))
        complete = not _print_json_array("gaps", (gap._asdict() for gap in gaps))
        rotate = self.secrets(State.CURRENT, State.UNKNOWN, State.UNCHECKED)
        rest = {"complete": complete, "rotate": rotate, "store_not_checked": self._store.trouble or None, **extra}
        output.say(json.dumps(rest, indent=2).removeprefix("{\n"))

    def _row_json(self, row: Row) -> dict[str, Any]:
        exposure = row.exposure
        return {
            "secret": exposure.secret,
            "version": exposure.version or None,
            "written_ms": exposure.written_ms,
            "state": row.verdict.state,
            "current_fields": row.verdict.fields,
            "how": exposure.how,
            "first_ms": exposure.first_ms,
            "last_ms": exposure.last_ms,
            "before_range": exposure.first_ms < self._question.since,
            **asdict(exposure.holder),
        }

    # -- as text ---------------------------------------------------------------------------------------------------

    def print_versions(self) -> None:
        """Print a table with one row for each version, naming its first holder and counting the others."""

        def merged() -> Iterator[Sequence[str]]:
            for (secret, version, verdict), rows in itertools.groupby(self.rows(), _version_key):
                who = ""
                count = 0
                how = set[str]()
                earliest = MAX_INT
                for exposure, _ in rows:
                    who = who or _describe_holder(exposure.holder)
                    count += 1
                    earliest = min(earliest, exposure.first_ms)
                    how.update(exposure.how)
                who += f" and {count - 1} more" if count > 1 else ""
                yield (
                    secret,
                    str(version or "?"),
                    _format_verdict(verdict),
                    ",".join(sorted(how)),
                    self._format_time(earliest),
                    who,
                )

        _print_table(("SECRET", "VERSION", "STATE", "HOW", "FIRST", "WHO"), merged())

    def print_holders(self) -> None:
        """Print a table with one row for each holder of each version."""
        rows = (
            (
                str(exposure.version or "?"),
                _format_verdict(verdict),
                ",".join(exposure.how),
                self._format_time(exposure.first_ms),
                _describe_holder(exposure.holder),
                exposure.holder.serviceaccount or "-",
                exposure.holder.machine or "-",
                exposure.holder.address or "-",
            )
            for exposure, verdict in self.rows()
        )
        _print_table(("VERSION", "STATE", "HOW", "FIRST", "WHO", "SERVICE ACCOUNT", "MACHINE", "ADDRESS"), rows)

    def _format_time(self, at_ms: int) -> str:
        return output.when(at_ms) + (" (before the range)" if at_ms < self._question.since else "")

    def print_advice(self, gap_count: int) -> None:
        """Print which secrets to rotate or revoke, and what limits the answer."""
        if self._store.trouble:
            print_line(f"The store was not checked: {self._store.trouble}")
        for state, advice in _ADVICE.items():
            if secrets := self.secrets(state):
                print_line(f"Secrets that {advice} ({len(secrets)}): {output.few(secrets, 50)}")
        if self._named_fields:
            print_line("The fields in parentheses are unchanged. Pass --ignore-field for each one that is not secret.")
        if self._store.not_compared and self.secrets(State.UNKNOWN, State.OVERWRITTEN):
            print_line(f"Values were not compared: {self._store.not_compared}")
        if self.worst and set(self.worst.values()) == {State.REPLACED}:
            print_line(
                "Every version listed has been replaced in the store. Revoke the old values where they are accepted."
            )
        if gap_count:
            print_line("The logs have gaps, so this list may be incomplete.")


def print_gaps(gaps: Iterable[Gap]) -> int:
    """Print a table of the first gaps of each kind, and return the total number of gaps."""
    counts: Counter[str] = Counter()
    rows = []
    for gap in gaps:
        counts[gap.kind] += 1
        if counts[gap.kind] <= MAX_GAPS_PER_KIND:
            rows.append((gap.kind, gap.node or "-", output.when(gap.from_ms), output.when(gap.to_ms), gap.detail))
    _print_table(("GAP", "STORE NODE", "FROM", "TO", "DETAIL"), iter(rows))
    if counts.total() > len(rows):
        print_line(
            f"{output.counted(counts.total() - len(rows), 'more gap is', 'more gaps are')} not shown; --json lists all."
        )
    return counts.total()


def print_line(line: str) -> None:
    """Print one line, replacing line feeds so that text from a log cannot start a line of its own."""
    output.say(line.replace("\n", "?"))


def _version_key(row: Row) -> tuple[str, int, Verdict]:
    return row.exposure.secret, row.exposure.version, row.verdict


def _format_verdict(verdict: Verdict) -> str:
    """Format a verdict, with the fields that are still in use unless the only one is the default field, `value`."""
    return verdict.state + (f" ({', '.join(verdict.fields)})" if verdict.fields not in ((), ("value",)) else "")


def _describe_holder(holder: Holder) -> str:
    if holder.user is not None:
        return f"user {holder.user}"
    if holder.pod_bound:
        return f"pod {holder.pod}"
    return f"unbound token of {holder.serviceaccount}" + (f", claims to be {holder.pod}" if holder.pod else "")


def _print_table(head: Sequence[str], rows: Iterator[Sequence[str]]) -> None:
    """Print rows as a table, page by page. Cells come from logs, so they are truncated and kept to one line."""
    while page := [[cell.replace("\n", "?")[:1024] for cell in row] for row in itertools.islice(rows, PAGE_ROWS)]:
        output.say(output.table(head, page) + "\n")


def _print_json_array(name: str, items: Iterator[dict[str, Any]]) -> bool:
    """Print one array member of the JSON answer, page by page. Return whether it has any items."""
    text = f'  "{name}": ['
    has_items = False
    while page := list(itertools.islice(items, PAGE_ROWS)):
        text += ("," if has_items else "") + ",".join(f"\n    {json.dumps(item)}" for item in page)
        output.say_bytes(text.encode())
        text = ""
        has_items = True
    output.say(text + ("\n  ]," if has_items else "],"))
    return has_items
