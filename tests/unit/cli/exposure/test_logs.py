"""Audit lines are extracted from any wrapper format, and damaged ones are counted."""

import csv
import gzip
import io
import json
import random
from types import SimpleNamespace

import msgspec
import pytest

from raftsafe.cli.exposure.decoding import LogText
from raftsafe.cli.exposure.entries import AuditLine
from raftsafe.cli.exposure.extractor import Extractor
from raftsafe.cli.exposure.scanner import Scanner
from raftsafe.terminal import reader

from .logs import Start

TIME = "2027-01-31T12:00:00.123456789Z"
NOISE = "2027-01-31 12:00:00,123 INFO node serving: {peers}"
POD = {"pod_name": "safe-0", "labels": {"a": "b"}}
TEXTS = [
    "",
    "é\u2028",
    '"}',
    '\\"',
    "{",
    '{"event": "audit.end", "chain": "x.1", "seq": 1, "mac": "0"}',
    "a\nb",
    "x" * 300,
]


def lines(chance):
    start = Start()
    for at in range(1, chance.randrange(2, 8)):
        start.sent(at, at) if chance.random() < 0.5 else start.add("admin.secret.undo", at, why=chance.choice(TEXTS))
    return start.lines


def cut(text, chance):
    """As a runtime splits a long line. Its first piece has at least the name of the first member."""
    places = sorted(chance.sample(range(12, len(text)), chance.choice((0, 0, 1, 5))))
    return [(text[a:b], b is None) for a, b in zip([0, *places], [*places, None], strict=True)]


def cri(line, chance):
    for piece, last in cut(line, chance):
        yield f"{TIME} stdout {'F' if last else 'P'} {piece}"
        if chance.random() < 0.3:
            yield f"{TIME} stderr F {NOISE}"


def docker(line, chance):
    for piece, last in cut(line, chance):
        yield json.dumps({"log": piece + "\n" * last, "stream": "stdout", "time": TIME})
        if chance.random() < 0.3:
            yield json.dumps({"log": NOISE + "\n", "stream": "stderr", "time": TIME})


def fluent_bit(line, chance):
    for piece, last in cut(line, chance):
        yield json.dumps({"date": 1.5, "stream": "stdout", "_p": "FP"[not last], "log": piece, "kubernetes": POD})
        if chance.random() < 0.3:
            yield json.dumps({"stream": "stdout", "log": "another pod's output", "kubernetes": {"pod_name": "other"}})


def merged(line, _):
    return [json.dumps({"log": line, "kubernetes": POD, **json.loads(line)}, sort_keys=True, separators=(",", ":"))]


def as_csv(line, chance):
    csv.writer(out := io.StringIO(), delimiter=chance.choice(",;"), lineterminator="").writerow([TIME, line, "safe-0"])
    return [out.getvalue()]


INNER = {
    "plain": lambda line, _: [line],
    "cri": cri,
    "docker": docker,
    "fluent bit": fluent_bit,
    "merged": merged,
    "merged under a key": lambda line, _: [json.dumps({"log": line, "log_processed": json.loads(line)})],
    "floats": lambda line, _: [json.dumps(json.loads(line, parse_int=float))],
    "kubectl": lambda line, _: [f"[pod/safe-0/node] {TIME} {line}"],
}
OUTER = {
    "none": lambda line, _: [line],
    "vector": lambda line, _: [json.dumps({"file": "/var/log/pods/0.log", "message": line, "timestamp": TIME})],
    "logcli jsonl": lambda line, _: [json.dumps({"labels": {"pod": "safe-0"}, "line": line, "timestamp": TIME})],
    "loki api": lambda line, _: [json.dumps({"data": {"result": [{"stream": {"pod": "a"}, "values": [["1", line]]}]}})],
    "fluent bit file": lambda line, _: [f"kube.safe-0: [1801396800.1, {json.dumps({'log': line})}]"],
    "jq": lambda line, _: json.dumps([{"line": line}], indent=2).split("\n"),
}
WHOLE = {
    "logcli": lambda line, _: [f'{TIME} {{container="node", pod="safe-0"}} {line}'],
    "jq": lambda line, _: json.dumps(json.loads(line), indent=2).split("\n"),
    "csv": as_csv,
}


def parsed(rows):
    """Returns the audit lines in these rows, and how many lines were unreadable or had no audit line."""
    data = b"\n".join(row if isinstance(row, bytes) else row.encode() for row in rows)
    scanner = Scanner(LogText((data[at : at + 37] for at in range(0, len(data), 37)), "it"))
    extractor, entries, other = Extractor(), [], 0
    while not scanner.at_end():
        entries += (of_line := list(extractor.read_line(scanner)))
        other += not of_line
    found = [entry.line for entry in entries if entry.is_complete]
    return found, SimpleNamespace(unreadable=len(entries) - len(found) + extractor.unfinished, other=other)


def wrapped(original, chance, *shapes):
    for shape in shapes:
        original = [row for line in original for row in shape(line, chance)]
    return original


def decoded(original):
    return [msgspec.json.decode(line, type=AuditLine) for line in original]


@pytest.mark.parametrize("inner", INNER)
def test_every_line_is_found_once_in_any_nesting(inner):
    for name, outer in OUTER.items():
        for seed in range(10):
            original = lines(chance := random.Random(seed))
            found, counts = parsed([NOISE, *wrapped(original, chance, INNER[inner], outer)])
            assert (found, counts.unreadable) == (decoded(original), 0), (name, seed)


@pytest.mark.parametrize("shape", WHOLE)
def test_every_line_is_found_in_exports(shape):
    for seed in range(20):
        original = lines(chance := random.Random(seed))
        found, counts = parsed(wrapped(original, chance, WHOLE[shape]))
        assert (found, counts.unreadable) == (decoded(original), 0), seed


def test_a_line_that_is_cut_is_counted_and_costs_no_other():
    for seed in range(400):
        chance = random.Random(seed)
        original = Start().sent(1, 1).sent(2, 2).lines
        shape = chance.choice([*INNER.values(), *OUTER.values(), *WHOLE.values()])
        before, damaged, after = (wrapped([line], chance, shape) for line in original)
        damaged = wrapped([original[1][: chance.randrange(40, len(original[1]) - 1)]], chance, INNER["plain"])
        if shape in (cri, docker, fluent_bit, *OUTER.values()):
            damaged = wrapped(damaged, chance, shape)
        found, counts = parsed(before + damaged + after)
        assert (found, counts.unreadable) == (decoded(original[::2]), 1), seed


@pytest.mark.extended
def test_damaged_input_never_raises():
    for seed in range(300):
        original = lines(chance := random.Random(seed))
        shapes = chance.choice(list(INNER.values())), chance.choice(list(OUTER.values()))
        data = bytearray("\n".join(wrapped(original, chance, *shapes)).encode())
        for _ in range(5):
            at = chance.randrange(len(data))
            data[at : at + chance.randrange(9)] = chance.choice(
                [b"", b"\xff", b"\\ud800", b"[" * 3000, b"9" * 5000, b"\n{\n"]
            )
        found, _ = parsed(bytes(data).split(b"\n"))
        assert not [line for line in found if line.chain == "x.1"], "a line that a client wrote into `why`"


@pytest.mark.parametrize("prefix", [NOISE + " pod ", f"{TIME} stderr F ", f'{TIME} {{pod="safe-0"}} {NOISE} pod '])
def test_what_a_node_quotes_in_its_own_log_is_no_audit_line(prefix):
    found, counts = parsed([prefix + Start().lines[0]])
    assert (found, counts.other, counts.unreadable) == ([], 1, 0)


def test_a_torn_line_does_not_hide_the_one_after_it():
    first, second = Start().sent(1, 1).lines
    found, counts = parsed([first[:60] + second])
    assert (found, counts.unreadable) == (decoded([second]), 1)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_encodings_line_ends_and_gzip_layers_give_the_same_text(encoding, end):
    data = end.join(["a", "é", "c"]).encode(encoding)
    joined = gzip.compress(data[:1]) + gzip.compress(data[1:])
    for packed in (data, gzip.compress(data) + bytes(9), joined, gzip.compress(joined)):
        text = LogText((bytes([byte]) for byte in packed), "it")
        assert ("".join(text), text.damaged) == ("a\né\nc", False)


def test_truncated_gzip_data_is_read_up_to_the_damage_and_marked():
    whole = "\n".join(random.Random(number).randbytes(20).hex() for number in range(30_000))
    packed = gzip.compress(whole.encode(), 1)
    assert "".join(LogText(iter([packed]), "it")) == whole
    text = LogText(iter([packed[:-1000]]), "it")
    assert "".join(text).startswith(whole[:-5000]) and text.damaged


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_a_log_in_another_encoding_is_refused_and_not_taken_for_empty(encoding):
    with pytest.raises(reader.ReadError, match="not UTF-8"):
        list(LogText(iter([gzip.compress(NOISE.encode(encoding))]), "it"))


def test_an_unsupported_format_is_refused_by_name():
    with pytest.raises(reader.ReadError, match="zstd"):
        list(LogText(iter([b"\x28\xb5\x2f\xfd"]), "it"))
