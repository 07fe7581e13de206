"""Verifying a real node's audit chain detects every kind of tampering."""

import dataclasses
import json
import random
from collections.abc import Callable
from pathlib import Path

import pytest

from raftsafe.cli.audit.chain import BrokenError
from raftsafe.node.audit.chain import Chain, last_position

from .lines import verify_lines

KEY, OTHER = b"k" * 32, b"o" * 32
Lines = list[str]


def chained(name: str = "safe-0.a", count: int = 8, key: bytes = KEY, end: bool = True) -> Lines:
    chain = Chain(name, key)
    events = ["audit.begin", *(f"admin.secret.put{number}" for number in range(count)), *(["audit.end"] if end else [])]
    return [chain.add(json.dumps({"event": event, "peer": '", "chain": "x'})) for event in events]


def test_intact_log_is_verified() -> None:
    found = verify_lines(chained(), [KEY])
    assert (found.lines, found.chains, found.open, found.other) == (10, 1, 0, 0)
    assert verify_lines(chained(end=False)).open == 1


def test_interleaved_chains_are_verified() -> None:
    one, two = chained("safe-0.a"), chained("safe-1.b", 5, OTHER)
    mixed, both = Lines(), [list(one), list(two)]
    seeded = random.Random(5)
    while any(both):
        source = seeded.choice([lines for lines in both if lines])
        mixed += [f"[pod/safe-0/node] 2026-01-01T00:00:00Z {source.pop(0)}\r\n", "INFO node serving {x}\n"]
    found = verify_lines(mixed, [OTHER, KEY])
    assert (found.chains, found.lines, found.other) == (2, 17, 17)


def test_dropped_lines_and_counted_refusals_are_reported_separately() -> None:
    chain = Chain("safe-0.a", KEY)
    told = {"event": "audit.refusals", "subject": "me", "counted": {"admin.secret.get forbidden": 40, "x no": 2}}
    events = [{"event": "audit.begin"}, told, {"event": "audit.overflow", "lines_left_out": 7}, told]
    found = verify_lines([chain.add(json.dumps(event)) for event in events], [KEY])
    assert (found.left_out, found.counted) == (7, 84)
    broken = json.dumps({"event": "audit.refusals", "counted": "many"})
    with pytest.raises(BrokenError, match="is malformed"):
        verify_lines([Chain("safe-0.a", KEY).add(broken)])


def cut(lines: Lines, *numbers: int) -> Lines:
    return [line for number, line in enumerate(lines) if number not in numbers]


def changed(lines: Lines) -> Lines:
    return [line.replace("put3", "put9") for line in lines]


def forged(lines: Lines) -> Lines:
    """By somebody who can compute hashes and has no key: all later lines are made anew."""
    chain = Chain("safe-0.a", OTHER)
    return [chain.add(line[: line.index(', "chain": "safe')] + "}") for line in cut(lines, 4)]


TAMPERED: dict[str, tuple[Callable[[Lines], Lines], str]] = {
    "one taken away": (lambda lines: cut(lines, 4), "line 4 is missing"),
    "several taken away": (lambda lines: cut(lines, 4, 5, 6), "lines 4 to 6 are missing"),
    "the beginning taken away": (lambda lines: cut(lines, 0), "lines 0 to 0 are missing"),
    "one changed": (changed, "not authentic"),
    "two exchanged": (lambda lines: [*lines[:3], lines[4], lines[3], *lines[5:]], "line 3 is missing"),
    "hashes computed anew": (forged, "not authentic"),
    "one put after the end": (lambda lines: [*lines, *_after(lines)], "lines after its end"),
    "another in place of a repeated one": (lambda lines: [*lines, changed(lines)[4]], "two different lines 4"),
}


def _after(lines: Lines) -> Lines:
    chain = Chain("safe-0.a", KEY)
    return [chain.add(line[: line.index(', "chain": "safe')] + "}") for line in [*lines, lines[1]]][-1:]


@pytest.mark.parametrize("name", TAMPERED)
def test_tampering_is_detected(name: str) -> None:
    tamper, why = TAMPERED[name]
    with pytest.raises(BrokenError, match=why):
        verify_lines(tamper(chained()), [KEY])


def test_without_a_key_edits_are_detected_but_recomputed_hashes_are_not() -> None:
    with pytest.raises(BrokenError, match="does not follow"):
        verify_lines(changed(chained()))
    assert verify_lines(forged(chained())).lines == 9


def test_rotated_log_with_duplicate_lines_is_verified() -> None:
    lines = chained()
    found = verify_lines([*lines[3:], *lines[5:7]], [KEY], rotated=True)
    assert (found.begun_before, found.lines, found.repeated) == (1, 7, 2)


def starts(count: int = 4, node: str = "safe-0", end: bool = True) -> list[Lines]:
    """What `count` starts of a node write to one file."""
    out = list[Lines]()
    for number in range(count):
        chain = Chain(f"{node}.{number}", KEY)
        place = last_position("\n".join(line for lines in out for line in lines).encode())
        begin = {"event": "audit.begin", "to": "file", "after": None if place is None else dataclasses.asdict(place)}
        events = [begin, {"event": "x"}, {"event": "y"}, *([{"event": "audit.end"}] if end else [])]
        out.append([chain.add(json.dumps(event)) for event in events])
    return out


def joined(*lines: Lines) -> Lines:
    return [line for part in lines for line in part]


@pytest.mark.parametrize("rotated", [True, False])
@pytest.mark.parametrize("end", [True, False])
def test_removed_chain_is_detected(rotated: bool, end: bool) -> None:
    one, two, three, four = starts(end=end)
    found = verify_lines(joined(one, two, three, four), [KEY], rotated=rotated)
    assert (found.chains, found.linked, found.unlinked) == (4, 3, 1)
    for without in ([one, three, four], [one, two, four], [one[2:], three] if rotated else [one, three]):
        with pytest.raises(BrokenError, match=r"previous chain, safe-0\.[12], is missing entirely"):
            verify_lines(joined(*without), [KEY], rotated=rotated)
    # Those of another node and those on standard output say nothing about this file.
    other = joined(*starts(2, "safe-1"))
    assert verify_lines(joined(other, chained(), one, two), [KEY], rotated=rotated).linked == 2


def test_missing_oldest_chains_require_rotated() -> None:
    _, two, three, four = starts()
    assert verify_lines(joined(two, three, four), [KEY], rotated=True).unlinked == 1
    assert verify_lines(joined(two[2:], three), [KEY], rotated=True).linked == 1
    with pytest.raises(BrokenError, match=r"line 1: chain safe-0\.1: .* pass --rotated"):
        verify_lines(joined(two, three), [KEY])


def test_truncated_or_replaced_chain_end_is_detected() -> None:
    one, two, *_ = starts()
    with pytest.raises(BrokenError, match=r"line 4: chain safe-0\.1: the end of .* had lines up to 3"):
        verify_lines(joined(one[:-1], two), [KEY])
    other = Chain("safe-0.0", KEY)
    same = [other.add(line[: line.index(', "chain": "safe')] + "}") for line in [*one[:3], one[2]]]
    with pytest.raises(BrokenError, match=r"does not follow line 3 of chain safe-0\.0"):
        verify_lines(joined(same, two), [KEY])


def test_two_chains_after_the_same_chain_are_a_break() -> None:
    one, two, *_ = starts(2)
    chain = Chain("safe-0.other", KEY)
    instead = [chain.add(line[: line.index(', "chain": "safe')] + "}") for line in two]
    with pytest.raises(BrokenError, match=r"as chain safe-0\.1 does"):
        verify_lines(joined(one, two, instead), [KEY])


def test_malformed_first_line_is_a_break() -> None:
    for after in ("5", '{"chain": "a"}', '{"chain": "a", "seq": "x", "hash": ""}', "[" * 100_000):
        line = Chain("safe-0.a", KEY).add(f'{{"event": "audit.begin", "after": {after}}}')
        with pytest.raises(BrokenError, match="is malformed"):
            verify_lines([line], [KEY])


def test_verify_command_reports_the_result(safe, tmp_path: Path) -> None:
    log, key = tmp_path / "audit.log", tmp_path / "key"
    log.write_text("\n".join(chained()) + "\n")
    key.write_text(KEY.hex() + "\n")
    done = safe("audit", "verify", str(log), "--audit-key", str(key))
    assert done.code == 0 and done.text.startswith("ok: 10 audit lines in 1 chain;"), done.error
    assert "authentic" in done.text
    piped = safe("audit", "verify", "-", "--json", stdin=log.read_bytes())
    assert piped.code == 0 and json.loads(piped.text)["genuine"] is False
    log.write_text("\n".join(cut(chained(), 4)))
    broken = safe("audit", "verify", str(log))
    assert broken.code == 1 and "line 5: chain safe-0.a: line 4 is missing" in broken.error
    assert safe("audit", "verify", "-", stdin=b"nothing\n").code == 1
    key.write_text("no key")
    assert safe("audit", "verify", str(log), "--audit-key", str(key)).code == 2
