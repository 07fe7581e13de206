"""Determines which period the logs cover for each store node, and finds the gaps in it.

Each start of a store node writes its own *chain* of numbered lines. Lines may arrive in any order and more than once,
so each *run* of consecutive numbers is stored in the temporary database; the numbers between runs are missing lines.
Hashes are not checked here, because collectors reformat lines. `safe audit verify` checks them.

A *delivery* is a secret that a store node sent to a pod.
"""

import dataclasses
import itertools
from collections.abc import Collection, Iterator, Mapping
from typing import Final, NamedTuple

from raftsafe.cli.exposure.ledger import Question, ScratchDatabase
from raftsafe.model.api import audit
from raftsafe.model.api.audit import Line
from raftsafe.model.basic import MAX_INT
from raftsafe.terminal import output

MAX_CHAINS: Final = 100_000
"""The most node starts that the logs may cover. A node in a crash loop starts 300 times a day."""
_DELIVERY_EVENTS: Final = frozenset({audit.SERVING, audit.SENT, audit.CONNECTED, audit.DISCONNECTED, audit.REPEATED})
"""Events that only the releases that log deliveries write."""


class TooManyChainsError(Exception):
    """The logs cover more than MAX_CHAINS node starts."""


class Gap(NamedTuple):
    """Something that the logs do not show, which may make the answer incomplete. The fields are JSON keys."""

    kind: str
    """A stable identifier for scripts."""
    node: str | None
    from_ms: int | None
    """When the gap begins. Here and in `to_ms`, None means that the gap is open at that end."""
    to_ms: int | None
    detail: str


@dataclasses.dataclass(slots=True)
class _Chain:
    """What is known about the lines from one start of a store node. Times are in ms since the epoch."""

    name: str
    node: str
    low: int
    """The lowest line number of the current run, which ends at `high`."""
    high: int
    low_at: int
    """The time of line `low`. `high_at` is that of line `high`."""
    high_at: int
    first_at: int = MAX_INT
    last_at: int = 0
    last_seq: int = 0
    """The highest line number of all stored runs."""
    begun: bool = False
    """Whether the chain's opening line was found."""
    ended: bool = False
    """Whether its closing line was found, which means that the node stopped cleanly."""
    logs_deliveries: bool = False
    """Whether the node's release is known to log deliveries."""
    machine: str | None = None
    """The Kubernetes node that the store node ran on."""
    after: tuple[object, object] | None = None
    """The chain and number of the preceding line in the audit file, according to the opening line."""


class Coverage:
    """Tracks which lines the logs contain. Call `add` for every line, then `close`, and then the queries."""

    def __init__(self, question: Question, scratch: ScratchDatabase) -> None:
        self._question = question
        self._db = scratch
        self._chains: dict[str, _Chain] = {}
        """Every chain by its name, which is the name of its node, a dot and a suffix."""
        self._by_node: dict[str, list[_Chain]] = {}
        """The chains of each store node, oldest first. `close` fills this."""
        self._members: tuple[int, Collection[str]] = 0, ()
        """The time and the names of the latest list of members."""
        self._all_members: set[str] = set()
        """Every store node that was a member before the end of the queried range."""
        # When the store was created, and the time of the first successful operation on a secret in the logs. Each is
        # MAX_INT until such a line is found.
        self._created_ms = self._first_write_ms = MAX_INT

    def add(self, line: Line) -> None:
        """Add a line to its chain's current run, or start a new run. Raises TooManyChainsError."""
        # Lines of release 0.1.0 have no chain, so the node's name stands for it.
        name = line.chain or line.node
        seq = line.seq
        chain = self._chains.get(name) or self._start_chain(name, line)
        # `low` and `high` are the first and last numbers of the current run, and `low_at` and `high_at` their times.
        at = line.at_ms or chain.high_at
        if seq == chain.high + 1:
            chain.high = seq
            chain.high_at = at
        elif seq == chain.low - 1:  # Loki gives the newest first
            chain.low = seq
            chain.low_at = at
        elif not chain.low <= seq <= chain.high:
            self._store_run(chain)
            chain.low = seq
            chain.high = seq
            chain.low_at = at
            chain.high_at = at
        chain.last_at = max(chain.last_at, at)
        if 0 < at < chain.first_at:
            chain.first_at = at
        if line.event in _DELIVERY_EVENTS:
            chain.logs_deliveries = True
        # A line for a sent secret has nothing more to record.
        if line.event != audit.SENT:
            self._record_event(chain, line, at)

    def _start_chain(self, name: str, line: Line) -> _Chain:
        """Add a chain whose only run is this line. Raises TooManyChainsError."""
        if len(self._chains) >= MAX_CHAINS:
            raise TooManyChainsError
        at = line.at_ms or 0
        node = line.chain.rpartition(".")[0] or line.node
        # The name comes from a log, so limit it to the length of a Kubernetes name.
        chain = self._chains[name] = _Chain(name, node[:253], line.seq, line.seq, at, at)
        return chain

    def _record_event(self, chain: _Chain, line: Line, at: int) -> None:
        """Record what a line says about its chain, dropped lines, the store's creation or the membership."""
        if line.event == audit.BEGIN:
            chain.begun = True
            chain.logs_deliveries = chain.logs_deliveries or line.deliveries
            chain.after = (line.after.get("chain"), line.after.get("seq")) if line.after else None
        elif line.event == audit.END:
            chain.ended = True
        elif line.event == audit.OVERFLOW:
            owners = ", ".join(sorted(line.left_out_of or ()))
            self._db.add("dropped", chain.name, line.seq, line.since_ms, line.at_ms, line.lines_left_out, owners)
        # The first data key is added when the store is created.
        elif line.event == "keys.added" and line.key_id == "1":
            self._created_ms = min(self._created_ms, at)
        elif line.secret is not None and line.result == "ok":
            self._first_write_ms = min(self._first_write_ms, at)
        elif line.event in (audit.SERVING, "cluster.members", "cluster.recovered"):
            chain.machine = line.machine or chain.machine
            # A member is listed by its DNS name, whose first label is the name of the store node.
            if names := {member.partition(".")[0] for member in (*line.voters, *line.learners)}:
                self._members = max(self._members, (at, sorted(names)))
                if at <= self._question.until and len(self._all_members) < MAX_CHAINS:
                    self._all_members |= names

    def _store_run(self, chain: _Chain) -> None:
        """Store the chain's current run in the database."""
        chain.last_seq = max(chain.last_seq, chain.high)
        self._db.add("runs", chain.name, chain.low, chain.high, chain.low_at, chain.high_at)

    def close(self) -> None:
        """Store the open runs, order each node's chains by time, and record when each chain's successor started."""
        for chain in sorted(self._chains.values(), key=lambda candidate: candidate.first_at):
            self._store_run(chain)
            if chain.last_at:
                self._by_node.setdefault(chain.node, []).append(chain)
        for chains in self._by_node.values():
            for chain, following in itertools.pairwise(chains):
                if following.first_at >= chain.last_at:
                    self._db.add("restarted", chain.name, following.first_at)

    def spans(self) -> dict[str, tuple[int, int]]:
        """Return the times of the first and the last line of each store node."""
        return {
            node: (chains[0].first_at, max(chain.last_at for chain in chains))
            for node, chains in sorted(self._by_node.items())
        }

    def hosted(self, now_ms: int) -> Iterator[tuple[str, int, int]]:
        """Yield (store node, start, end) for each period in which one ran on the queried Kubernetes node.

        Without a closing line, a period lasts until the node's next start, or until now.
        """
        for node, chains in sorted(self._by_node.items()):
            for chain in chains:
                if chain.machine == self._question.machine and chain.first_at <= self._question.until:
                    later = (other.first_at for other in chains if other.first_at > chain.last_at)
                    yield node, chain.first_at, chain.last_at if chain.ended else min(later, default=now_ms)

    def gaps(self, members: Collection[str], needed: Mapping[str, int], now_ms: int) -> Iterator[Gap]:
        """Yield the gaps that begin before the end of the queried range.

        A gap before the range counts too, because what was delivered then may still be held. `members` comes from the
        store, and is empty if it was not asked. `needed` has, for each node that reports it, the time up to which its
        log is needed.
        """
        members = members or self._members[1]
        for node in sorted({*members, *self._all_members} - self._by_node.keys()):
            yield Gap("member", node, None, None, "the logs have no lines from this member")
        all_gaps = itertools.chain(
            *(
                self._node_gaps(chains, node in members, needed.get(node, now_ms))
                for node, chains in sorted(self._by_node.items())
            ),
            self._dropped_line_gaps(),
            self._missing_line_gaps(),
        )
        yield from (gap for gap in all_gaps if (gap.from_ms or 0) <= self._question.until)

    def _node_gaps(self, chains: list[_Chain], is_member: bool, needed_ms: int) -> Iterator[Gap]:
        """Yield the gaps before, between and after one node's chains, and the chains that log no deliveries.

        There is no gap before the first chain if the logs include its opening line and go back to the store's creation.

        `chains` are in the order of their start. `needed_ms` is the time up to which the node's log must reach.
        """
        first = chains[0]
        node = chains[0].node
        # The logs must show the store's creation, and this node must have been logging before any secret was used.
        from_creation = self._created_ms < MAX_INT and max(self._created_ms, first.first_at) <= self._first_write_ms
        if not (first.begun and from_creation):
            yield Gap(
                "before",
                node,
                None,
                first.first_at,
                "before its first line; pods may still have what they received then",
            )
        # Chains can overlap, so compare each with the earlier chain that ended last.
        latest = first
        for chain in chains[1:]:
            if chain.first_at >= latest.last_at and (why := _describe_restart_gap(latest, chain)):
                yield Gap("restart", node, latest.last_at, chain.first_at, why)
            latest = max(latest, chain, key=lambda candidate: candidate.last_at)
        # Nothing is missing after a node that stopped cleanly and is no longer a member.
        if (is_member or not latest.ended) and latest.last_at < min(self._question.until, needed_ms):
            yield Gap("after", node, latest.last_at, None, "after its last line")
        for chain in chains:
            if not chain.logs_deliveries:
                release = "ran" if chain.begun else "may have run"
                detail = f"it {release} a release before 0.3.0, which logs no deliveries"
                yield Gap("release", node, chain.first_at, chain.last_at if chain.ended else None, detail)

    def _dropped_line_gaps(self) -> Iterator[Gap]:
        for name, _, since, at, count, owners in self._db.run("SELECT * FROM dropped GROUP BY chain, seq ORDER BY at"):
            detail = f"it dropped {output.counted(count, 'line')} because its output was blocked"
            yield Gap("dropped", self._chains[name].node, since, at, detail + (f", of {owners}" if owners else ""))

    def _missing_line_gaps(self) -> Iterator[Gap]:
        """Yield a gap for each range of line numbers that is missing from a chain.

        The start of a node's first chain is left out, because the "before" gap covers it.
        """
        for name, runs in itertools.groupby(self._db.run("SELECT * FROM runs ORDER BY chain, low"), lambda run: run[0]):
            chain = self._chains[name]
            expected_seq = 0
            previous_at = None
            for _, low, high, low_at, high_at in runs:
                # Lines are missing before this run. While `expected_seq` is 0, they are the start of the chain.
                is_first_chain = self._by_node.get(chain.node, [None])[0] is chain
                if low > expected_seq and (expected_seq or not is_first_chain):
                    lines = (
                        f"line {expected_seq} of"
                        if low == expected_seq + 1
                        else f"lines {expected_seq} to {low - 1} of"
                    )
                    yield Gap("missing", chain.node, previous_at, low_at or None, f"{lines} chain {name} not found")
                if high >= expected_seq:
                    expected_seq = high + 1
                    previous_at = high_at or None


def _describe_restart_gap(before: _Chain, following: _Chain) -> str | None:
    """Describe what may be missing between two consecutive chains of a node. Return None if nothing is."""
    if not before.ended:
        return "it was killed and lost its last lines, or the end of that log is missing"
    # The opening line of the later chain names the last line of the earlier one, so nothing lies between them.
    if following.after == (before.name, before.last_seq):
        return None
    duration = output.lasting((following.first_at - before.last_at) / 1000)
    return f"it was stopped for {duration}, or the log of a start in that time is missing"
