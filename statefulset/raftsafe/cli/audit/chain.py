"""Verifies the hash chains of an audit log, to detect lines that are missing, changed, forged or moved.

A chain is the audit lines of one run of a node. Each line has a sequence number and the hash of the line before it
(node/audit/chain.py). Chains may be interleaved with each other and with other output, as `kubectl logs` prints them.
In a file, the first line of a chain also names the last line of the previous chain, so the removal of a whole chain is
detected too.

Only the audit key shows that lines are authentic. Without it, verification shows only that nothing was lost in transit.
"""

import hashlib
import hmac
import json
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

AUDIT_LINE: Final = re.compile(
    r'(\{"event": .*, "chain": "([^"]+)", "seq": (\d{1,18}), "prev": "([0-9a-f]*)"), "mac": "([0-9a-f]+)"\}\s*$'
)
"""Matches an audit line at the end of a line of text. The node writes its keys in this order, the links last."""
HASH_HEX_DIGITS: Final = 32
"""The length to which hashes and MACs are truncated."""


class BrokenError(Exception):
    """Reports the first break in a log, with its line number (from 1), its chain and the reason."""

    def __init__(self, line: int, chain: str, why: str) -> None:
        super().__init__(f"line {line}: chain {chain}: {why}")


class _BreakError(Exception):
    """Carries the reason for a break to the caller, which knows the line and the chain."""


class Link(NamedTuple):
    """What is needed to verify one audit line. It is small, because an export is sorted in memory."""

    number: int
    """The line of the file, counted from 1."""
    chain: str
    seq: int
    prev: str
    """The hash of the previous line, as this line states it."""
    digest: str
    """The hash of this line."""
    key: bytes | None
    """The key under which the line is authentic, if any."""
    text: str
    """The line without its `mac`, if it begins a chain or has an `audit.*` event. Otherwise empty."""


@dataclass(frozen=True)
class _ChainStart:
    line: int
    """Its line number in the log."""
    is_in_file: bool
    """The node wrote it to a file, and not to standard output."""
    after: tuple[str, int, str] | None
    """The chain, sequence number and hash of the line that was the last one in that file, if there was one."""


@dataclass
class _Chain:
    """The part of a chain that has been verified so far."""

    hashes: list[str] = field(default_factory=list)
    """The hashes of its lines, starting with the sequence number `first`."""
    first: int = 0
    """The first sequence number in this log. Above 0 if the beginning was rotated away."""
    key: bytes | None = None
    """The key under which its lines are authentic."""
    ended: bool = False
    """Its `audit.end` line has been read."""
    start: _ChainStart | None = None
    """Its first line, or None if that is not in this log."""


@dataclass
class LogSummary:
    """Counts what an intact log contains. The field names are keys of `safe audit verify --json`."""

    lines: int = 0
    chains: int = 0
    open: int = 0
    """Chains without an end line. Their node is still running or was killed, or else the log was truncated."""
    left_out: int = 0
    """Lines that the nodes report as dropped, because their queue was full."""
    counted: int = 0
    """Refusals that have no line of their own, because their callers were refused repeatedly."""
    repeated: int = 0
    """Exact duplicates of earlier lines."""
    other: int = 0
    """Lines that are not audit lines."""
    begun_before: int = 0
    """Chains whose first line is not in this log."""
    linked: int = 0
    """Chains whose link to the previous chain was verified."""
    unlinked: int = 0
    """Chains that name no previous line (on standard output, or in a new file), or one that was rotated away."""
    unreadable: int = 0
    """Lines with only a part of an audit line, as a node that is killed can leave one."""


def parse_link(number: int, line: str, keys: Sequence[bytes]) -> Link | None:
    """Return the link of the audit line at the end of this text, or None if there is none.

    `number` is the line's position in the file, and `keys` are the audit keys to try. To save memory, the link keeps
    the text only if verification reads it later: for the first line of a chain, and for `audit.*` events.
    """
    start = line.find('{"event": ')  # a search would try again from each later one, in quadratic time
    match = AUDIT_LINE.match(line, start) if start >= 0 else None
    if match is None:
        return None
    text, chain, seq, prev, mac = match.groups()
    digest = hashlib.sha256(f'{text}, "mac": "{mac}"}}'.encode("utf-8", "replace")).hexdigest()[:HASH_HEX_DIGITS]
    keeps_text = int(seq) == 0 or text.startswith('{"event": "audit.')
    key = _signing_key(text, mac, keys)
    return Link(number, sys.intern(chain), int(seq), prev, digest, key, text if keeps_text else "")


def verify_links(links: Iterable[Link], summary: LogSummary, *, needs_key: bool, rotated: bool) -> None:
    """Verify the chains, and add their counts to `summary`. Raises BrokenError at the first break.

    With `needs_key`, every line must be authentic. With `rotated`, a chain can begin at any line.

    A `Link` is one audit line: its line `number` in the log, the name of its `chain`, and its sequence number `seq`.
    """
    chains: dict[str, _Chain] = {}
    for link in links:
        number = link.number
        name = link.chain
        seq = link.seq
        if name not in chains:
            if seq and not rotated:
                why = f"its lines 0 to {seq - 1} are missing; if they were rotated away, pass --rotated"
                raise BrokenError(number, name, why)
            chains[name] = _Chain(first=seq)
        try:
            if seq == 0 and chains[name].start is None:
                chains[name].start = _parse_start(number, link.text)
            if _append_line(chains[name], link, needs_key=needs_key):
                summary.lines += 1
                summary.left_out += _count_in_event(link.text, "audit.overflow", "lines_left_out")
                summary.counted += _count_in_event(link.text, "audit.refusals", "counted")
            else:
                summary.repeated += 1
        except _BreakError as why:
            raise BrokenError(number, name, str(why)) from None
    summary.chains = len(chains)
    summary.open = sum(not chain.ended for chain in chains.values())
    summary.begun_before = sum(chain.first > 0 for chain in chains.values())
    summary.linked = _verify_chain_starts(chains, rotated=rotated)
    summary.unlinked = summary.chains - summary.begun_before - summary.linked


def _parse_start(number: int, text: str) -> _ChainStart:
    """Parse the first line of a chain. Only in a file does it have the key `after`, which may be null."""
    try:
        line = json.loads(text + "}")
        after = line.get("after")
        previous_line = None if after is None else (str(after["chain"]), int(after["seq"]), str(after["hash"]))
        return _ChainStart(number, "after" in line, previous_line)
    except ValueError, TypeError, LookupError, RecursionError:
        raise _BreakError("its first line is malformed") from None


def _verify_chain_starts(chains: Mapping[str, _Chain], *, rotated: bool) -> int:
    """Verify that each chain follows the one that its first line names, and return how many such links were verified.

    With `rotated`, older log files may be gone, so the first chain of each node may name a chain that is not in the
    log. A chain on standard output names no previous chain, and does not count as that first chain. Raises BrokenError.
    """
    linked = 0
    successor_by_chain: dict[str, str] = {}
    nodes_with_earlier_chain: set[str] = set()
    for name, chain in chains.items():
        node = name.rpartition(".")[0]
        # There is no link to verify: the log lacks the chain's first line, or that line names no previous chain.
        if chain.start is None or chain.start.after is None:
            if chain.start is None or chain.start.is_in_file:
                nodes_with_earlier_chain.add(node)
            continue
        previous, seq, digest = chain.start.after
        try:
            if previous in chains:
                _verify_chain_end(previous, chains[previous], seq, digest)
                linked += 1
            elif not rotated or node in nodes_with_earlier_chain:
                advice = "" if rotated else "; if it was rotated away, pass --rotated"
                raise _BreakError(f"the previous chain, {previous}, is missing entirely{advice}")
            # No chain can have two successors.
            if (other := successor_by_chain.setdefault(previous, name)) != name:
                raise _BreakError(
                    f"it follows chain {previous}, as chain {other} does: one of them was removed from its file"
                )
        except _BreakError as error:
            raise BrokenError(chain.start.line, name, str(error)) from None
        nodes_with_earlier_chain.add(node)
    return linked


def _verify_chain_end(name: str, chain: _Chain, seq: int, digest: str) -> None:
    """Raise _BreakError unless the chain has the line `seq` with this digest, as its successor recorded it."""
    if seq >= chain.first + len(chain.hashes):
        raise _BreakError(f"the end of the previous chain is missing: chain {name} had lines up to {seq}")
    if seq < chain.first or chain.hashes[seq - chain.first] != digest:
        raise _BreakError(f"it does not follow line {seq} of chain {name}: that line was different")


def _append_line(chain: _Chain, link: Link, *, needs_key: bool) -> bool:
    """Verify a line and append it to its chain. Return False for an exact duplicate. Raises _BreakError.

    With `needs_key`, the line must be authentic under the same key as the earlier lines of its chain.
    """
    seq = link.seq
    expected = chain.first + len(chain.hashes)
    # The chain already has a line with this number.
    if chain.first <= seq < expected:
        if chain.hashes[seq - chain.first] != link.digest:
            raise _BreakError(f"there are two different lines {seq}")
        return False
    if seq != expected:
        raise _BreakError(_describe_gap(expected, seq, chain.first))
    if chain.hashes and link.prev != chain.hashes[-1]:
        raise _BreakError(f"line {seq} does not follow line {seq - 1}: one of them was changed")
    if needs_key and (link.key is None or chain.key not in (None, link.key)):
        raise _BreakError(f"line {seq} is not authentic under the given key: modified, forged, or from another cluster")
    chain.key = link.key
    if chain.ended:
        raise _BreakError("there are lines after its end")
    chain.hashes.append(link.digest)
    chain.ended = link.text.startswith('{"event": "audit.end"')
    return True


def _count_in_event(text: str, event: str, key: str) -> int:
    """Return the number under `key` if the line has this event, and otherwise 0. Raises _BreakError.

    If the line has a mapping of numbers there, return their sum.
    """
    if not text.startswith(f'{{"event": "{event}"'):
        return 0
    try:
        value = json.loads(text + "}")[key]
        return sum(map(int, value.values())) if isinstance(value, dict) else int(value)
    except ValueError, TypeError, LookupError, RecursionError:
        raise _BreakError("it is malformed") from None


def _describe_gap(expected: int, seq: int, first: int) -> str:
    """Describe finding the sequence number `seq` where `expected` should be, in a chain that starts at `first`."""
    if seq < first:
        return f"line {seq} comes after line {first}"
    return f"line {expected} is missing" if seq == expected + 1 else f"lines {expected} to {seq - 1} are missing"


def _signing_key(text: str, mac: str, keys: Sequence[bytes]) -> bytes | None:
    """Return the key with which `mac` was computed over the line's text, or None if it is none of `keys`."""
    for key in keys:
        expected = hmac.new(key, text.encode("utf-8", "replace"), hashlib.sha256).hexdigest()[:HASH_HEX_DIGITS]
        if hmac.compare_digest(expected, mac):
            return key
    return None
