"""Every audit line goes to every stream, and each stream is a separate chain with a marked start."""

import asyncio
import io
import json
from pathlib import Path

import pytest

from raftsafe.node.audit import audit_log
from raftsafe.node.audit.chain import hash_of
from raftsafe.node.audit.quota import MAX_LINES_PER_WINDOW, WINDOW_SECONDS
from raftsafe.node.audit.sink import AppendFile
from raftsafe.node.base.clock import SystemClock

from ....waiting import eventually


def test_every_line_goes_to_every_stream_in_a_chain_of_its_own() -> None:
    streams = {"one": io.StringIO(), "two": io.StringIO()}
    audit_log.install("safe-0", bytes(32), streams, SystemClock())
    audit_log.AuditLog("safe-0", SystemClock()).emit("x.y", "peer", {"a": 1}, who={}, turned_away=False)
    assert audit_log.problems() == "" and set(audit_log.sink_stats()) == {"one", "two"}
    assert audit_log.uninstall(10)
    found = {name: [json.loads(line) for line in stream.getvalue().splitlines()] for name, stream in streams.items()}
    for name, (begin, line, end) in found.items():
        assert begin["event"] == "audit.begin" and begin["node"] == "safe-0" and begin["to"] == name
        assert begin["key"] == audit_log.key_id(bytes(32)) and begin["boot"] and begin["pid"]
        assert line["event"] == "x.y" and line["a"] == 1 and end["event"] == "audit.end"
        assert begin["chain"] == line["chain"] == end["chain"]
    assert found["one"][0]["chain"] != found["two"][0]["chain"]


def test_a_start_names_the_last_line_before_it_in_the_same_file(tmp_path: Path) -> None:
    path, begun = tmp_path / "audit.log", []
    for _ in range(3):
        audit_log.install("safe-0", bytes(32), {"out": io.StringIO(), "file": AppendFile(path)}, SystemClock())
        assert audit_log.uninstall(10)
        begun.append(path.read_bytes().splitlines()[-2:])
    first, second, third = (json.loads(begin) for begin, _ in begun)
    assert first["after"] is None
    for (_, end), after in ((begun[0], second["after"]), (begun[1], third["after"])):
        assert after == {"chain": json.loads(end)["chain"], "seq": 1, "hash": hash_of(end)}


class Later(SystemClock):
    """`ahead`: seconds that this clock is set forward by hand."""

    ahead = 0.0

    def now(self) -> float:
        return super().now() + self.ahead


def refuse(log: audit_log.AuditLog, times: int) -> None:
    for _ in range(times):
        log.emit("x.y", "10.0.0.1", {"code": "no"}, who={}, turned_away=True)


async def test_refusal_counts_are_written_without_further_events(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(audit_log, "COUNT_POLL_SECONDS", 0.01)
    stream, clock = io.StringIO(), Later()
    audit_log.install("safe-0", bytes(32), {"one": stream}, clock)
    refuse(audit_log.AuditLog("safe-0", clock), MAX_LINES_PER_WINDOW + 7)
    await asyncio.sleep(0.1)
    clock.ahead = WINDOW_SECONDS
    await eventually(lambda: "audit.refusals" in stream.getvalue(), "the counts are written", error=TimeoutError)
    assert audit_log.uninstall(10)
    lines = [json.loads(line) for line in stream.getvalue().splitlines()]
    assert [line["event"] for line in lines] == [
        "audit.begin",
        *["x.y"] * MAX_LINES_PER_WINDOW,
        "audit.refusals",
        "audit.end",
    ]
    assert lines[-2]["counted"] == {"x.y no": 7} and lines[-2]["seconds"] >= WINDOW_SECONDS


async def test_only_one_timer_runs_for_refusal_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    looks, clock = list[object](), Later()
    monkeypatch.setattr(asyncio.get_running_loop(), "call_later", lambda _, look: looks.append(look))
    log = audit_log.AuditLog("safe-0", clock)
    for _ in range(5):
        refuse(log, MAX_LINES_PER_WINDOW + 7)
        clock.ahead += WINDOW_SECONDS
    assert len(looks) == 1
    looks.pop()()  # type: ignore[operator]
    assert looks == []
    refuse(log, MAX_LINES_PER_WINDOW + 7)
    assert len(looks) == 1


async def test_refusal_counts_are_written_at_shutdown() -> None:
    stream, clock = io.StringIO(), SystemClock()
    audit_log.install("safe-0", bytes(32), {"one": stream}, clock)
    refuse(audit_log.AuditLog("safe-0", clock), MAX_LINES_PER_WINDOW + 7)
    assert audit_log.uninstall(10)
    *_, counted, end = (json.loads(line) for line in stream.getvalue().splitlines())
    assert counted["counted"] == {"x.y no": 7} and end["event"] == "audit.end"
