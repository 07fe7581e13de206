"""Both audit commands read the exports of log collectors completely, or refuse them and name the form to export."""

import csv
import gzip
import io
import json
import random

import pytest

from raftsafe.cli.exposure import scanner
from raftsafe.cli.run import run

from .logs import Start

TIME = "2027-01-31T12:00:00.123Z"
QUESTION = ("--service-account", "shop/web")


def audit_lines(deliveries=3):
    start = Start().add("node.serving", 0, voters=["safe-0.a"]).add("keys.added", 0, key_id="1")
    for number in range(1, deliveries + 1):
        start.sent(number, 1, secret=f"shop/db-{number}")
    return start.add("admin.secret.undo", deliveries, why='é, "quoted" \\ {').lines


def json_lines(records, **options):
    return "".join(json.dumps(record, **options) + "\n" for record in records)


def compact(value):
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def table(header, rows, **options):
    csv.writer(out := io.StringIO(), **options).writerows([header, *rows])
    return out.getvalue()


def docker(line):
    return {"log": line + "\n", "stream": "stdout", "time": TIME}


def overwritten(line, **original):
    return {**original, **json.loads(line), "namespace": "raftsafe", "pod": "safe-0"}


DOCUMENTS = {
    "json array": lambda lines: [docker(line) for line in lines],
    "array of strings": lambda lines: ["2027-01-31 12:00:00,123 INFO node started", *lines],
    "loki": lambda lines: {"data": {"result": [{"stream": {"pod": "a"}, "values": [["1", line] for line in lines]}]}},
    "loki with parsed labels": lambda lines: {
        "data": {"result": [{"stream": overwritten(line), "values": [["1", line]]} for line in lines]}
    },
    "elasticsearch": lambda lines: {
        "hits": {"hits": [{"_source": {"message": line}, "highlight": {"message": [line[:60]]}} for line in lines]}
    },
    "cloudwatch": lambda lines: {"events": [{"timestamp": 1, "message": compact(docker(line))} for line in lines]},
    "logs insights": lambda lines: {"results": [[{"field": "@message", "value": line}] for line in lines]},
    "cloud logging": lambda lines: [{"insertId": "a", "textPayload": line} for line in lines],
    "azure tables": lambda lines: {"tables": [{"rows": [[TIME, compact(json.loads(line))] for line in lines]}]},
    "datadog": lambda lines: {"data": [{"attributes": {"message": line, "status": "info"}} for line in lines]},
}
EXPORTS = {
    **{name: lambda lines, shape=shape: compact(shape(lines)) for name, shape in DOCUMENTS.items()},
    **{
        f"{name}, indented": lambda lines, shape=shape: json.dumps(shape(lines), indent=2)
        for name, shape in DOCUMENTS.items()
    },
    "docker": lambda lines: json_lines(map(docker, lines)),
    "escaped quotes": lambda lines: json.dumps([[line] for line in lines]).replace('\\"', "\\u0022"),
    "vector": lambda lines: json_lines((overwritten(line, message=line) for line in lines), sort_keys=True),
    "parsed before the original": lambda lines: json_lines({"a": overwritten(line), "log": line} for line in lines),
    "logstash": lambda lines: json_lines({**json.loads(line), "event": {"original": line}} for line in lines),
    "splunk": lambda lines: json_lines({"result": overwritten(line) | {"_raw": line}} for line in lines),
    "firehose": lambda lines: "".join(compact({"logEvents": [{"message": line}]}) for line in lines),
    "azure": lambda lines: json_lines({"LogMessage": json.loads(line), "PodName": "safe-0"} for line in lines),
    "logfmt": lambda lines: "".join(f"time={TIME} message={json.dumps(line)}\n" for line in lines),
    "csv": lambda lines: table(["at_ms", "chain", "_raw"], ([1, "a\nb", line] for line in lines), quoting=1),
    "csv with line feeds": lambda lines: table(["log", "at"], ([line + "\n", 1] for line in lines), delimiter=";"),
    "csv of records": lambda lines: table(["at", "log"], ([1, json.dumps(docker(line), indent=1)] for line in lines)),
    "csv of strings": lambda lines: table(["Date", "Content"], ([TIME, json.dumps(line)] for line in lines)),
}


@pytest.fixture
def audit(tmp_path, capsys):
    """Runs an audit command on a log, and returns its JSON answer or its error."""
    (tmp_path / "key").write_text(bytes(32).hex())
    options = {"verify": ("--audit-key", str(tmp_path / "key")), "exposure": ("--offline", *QUESTION)}

    def run_command(command, log, *more):
        (tmp_path / "log").write_bytes(log if isinstance(log, bytes) else log.encode())
        code = run(["audit", command, str(tmp_path / "log"), "--json", *options[command], *more])
        out, err = capsys.readouterr()
        return json.loads(out) if code == 0 else out + err

    return run_command


def assert_read_completely(audit, log, lines):
    verified, exposure = audit("verify", log), audit("exposure", log)
    assert (verified["lines"], verified["repeated"], verified["unreadable"]) == (len(lines), 0, 0)
    assert (exposure["lines"]["audit"], exposure["lines"]["unreadable"]) == (len(lines), 0)
    assert len(exposure["rotate"]) == len(lines) - 4


@pytest.mark.parametrize("name", EXPORTS)
def test_an_export_in_any_order_is_read_completely(audit, name):
    lines = audit_lines()
    random.Random(1).shuffle(lines)
    assert_read_completely(audit, EXPORTS[name](lines), lines)


@pytest.mark.parametrize("name", EXPORTS)
def test_an_export_larger_than_the_buffer_is_read_completely(audit, monkeypatch, name):
    monkeypatch.setattr(scanner, "MAX_TEXT_CHARS", 5000)
    monkeypatch.setattr(scanner, "MAX_OBJECT_CHARS", 3000)
    monkeypatch.setattr(scanner, "_OBJECT_SIZES", (200, 3000))
    monkeypatch.setattr("raftsafe.terminal.reader.CHUNK_BYTES", 777)
    lines = audit_lines(40)
    assert_read_completely(audit, gzip.compress(EXPORTS[name](lines).encode("utf-8-sig")), lines)


@pytest.mark.parametrize("name", EXPORTS)
def test_verify_finds_a_missing_or_changed_line_in_an_export(audit, name):
    lines = audit_lines()
    assert "line 3 is missing" in audit("verify", EXPORTS[name](lines[:3] + lines[4:]))
    assert "not authentic" in audit("verify", EXPORTS[name]([line.replace("db-2", "db-9") for line in lines]))


def test_verify_accepts_a_text_log_only_in_order_or_reversed(audit):
    lines = audit_lines()
    assert audit("verify", "\n".join(reversed(lines)))["lines"] == len(lines)
    assert audit("verify", "\n".join(lines[:2:-1]), "--rotated")["lines"] == len(lines) - 3
    for first, second in ((0, 1), (2, 3)):
        swapped = list(lines)
        swapped[first], swapped[second] = lines[second], lines[first]
        assert "audit_broken" in audit("verify", "\n".join(swapped))


def test_verify_reports_a_last_line_that_was_edited_into_invalid_json(audit):
    *lines, last = audit_lines()
    assert "not authentic" in audit("verify", "\n".join([*lines, last.replace('"why":', '"why"')]))


def test_sorted_members_without_the_original_serve_exposure_but_not_verify(audit):
    log = json_lines(({"jsonPayload": json.loads(line)} for line in audit_lines()), sort_keys=True)
    assert len(audit("exposure", log)["rotate"]) == 3
    assert "audit_rewritten" in (error := audit("verify", log)) and "original, unparsed line" in error


@pytest.mark.parametrize("sort_keys", [True, False])
def test_exposure_refuses_overwritten_members_without_the_original(audit, sort_keys):
    error = audit("exposure", json_lines(map(overwritten, audit_lines()), sort_keys=sort_keys))
    assert "overwritten namespace, pod" in error and "original, unparsed line" in error


@pytest.mark.parametrize("command", ["verify", "exposure"])
def test_a_column_for_each_member_is_refused_with_the_form_to_export(audit, command):
    rows = ([record["event"], record["chain"], record["mac"]] for record in map(json.loads, audit_lines()))
    assert "original, unparsed line" in audit(command, table(["event", "chain", "mac"], rows))


def test_truncated_gzip_is_a_gap_for_exposure_and_a_break_for_verify(audit):
    log = gzip.compress("\n".join(audit_lines()).encode())[:-4]
    assert "unreadable" in [gap["kind"] for gap in audit("exposure", log)["gaps"]]
    assert "truncated or corrupt" in audit("verify", log)


def test_a_line_that_a_client_quotes_does_not_replace_the_line_around_it(audit):
    forged = Start("safe-9").sent(1, 1, secret="shop/forged").lines[1]
    lines = Start().add("admin.secret.undo", 1, why=forged).lines
    for log in (json_lines(map(json.loads, lines), sort_keys=True), "\n".join([lines[0], lines[1][:-20]])):
        assert audit("exposure", log)["rotate"] == []


@pytest.mark.parametrize("unit", ['{"a":', '{"chain":1}', "[[]],", '"\\"', ',"{""a'])
def test_the_scanner_decodes_few_values_of_a_hostile_line(monkeypatch, unit):
    monkeypatch.setattr(scanner, "_MAX_BUDGET_CHARS", 10_000)
    text = unit * 50_000
    assert sum(1 for _ in scanner.Scanner([text]).scan_line()) < len(text) / 20
