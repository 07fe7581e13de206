"""Audit lines are written in order and flushed at shutdown. A stuck or broken stream blocks nothing."""

import functools
import io
import json
import os
import threading
from pathlib import Path

import pytest

from raftsafe.model.errors import Fatal
from raftsafe.node.audit import sink as module
from raftsafe.node.audit.chain import Chain, ChainPosition, hash_of
from raftsafe.node.audit.sink import AppendFile, Output, Sink

from .... import waiting
from ...cli.audit.lines import verify_lines

KEY = bytes(32)


class Stuck(io.StringIO):
    """Takes nothing until it is freed."""

    def __init__(self) -> None:
        super().__init__()
        self.asked = threading.Event()
        self.freed = threading.Event()

    def write(self, text: str) -> int:
        self.asked.set()
        self.freed.wait(30)
        return super().write(text)


def line(number: int | str) -> str:
    return json.dumps({"event": "x", "n": number})


def numbers(text: str) -> list[object]:
    return [found.get("n", found["event"]) for found in map(json.loads, text.splitlines())]


poll = functools.partial(waiting.poll, seconds=20, pause=0.005)


def test_every_line_is_written_in_order_at_the_end() -> None:
    stream = io.StringIO()
    sink = Sink(stream, Chain("a", KEY))
    for number in range(5000):
        sink.put(line(number))
    assert sink.close(10)
    assert numbers(stream.getvalue()) == [*range(5000), "audit.end"]
    assert [json.loads(each)["seq"] for each in stream.getvalue().splitlines()] == list(range(5001))


def test_line_is_written_without_an_explicit_flush() -> None:
    stream = io.StringIO()
    sink = Sink(stream, Chain("a", KEY))
    sink.put(line("one"))
    assert poll(stream.getvalue) and numbers(stream.getvalue()) == ["one"]
    assert sink.close(10)


def test_stuck_reader_blocks_nothing_is_reported_and_drops_are_counted(monkeypatch) -> None:
    monkeypatch.setattr(module, "MAX_QUEUED_CHARS", 1000)
    monkeypatch.setattr(module, "STUCK_AFTER_SECONDS", 0.01)
    stream = Stuck()
    sink = Sink(stream, Chain("a", KEY), "the collector")
    sink.put(line("first"))
    assert stream.asked.wait(10)
    for _ in range(50):
        sink.put(line("x" * 100))  # returns although nobody reads
    assert poll(sink.problem) and "audit lines are not reaching the collector: no line has been read" in sink.problem()
    figures = sink.stats()
    assert figures["stuck"] == 1 and 30 < figures["dropped"] < 50 and figures["queued"] >= 1000
    assert f"{figures['dropped']} lines were dropped" in sink.problem()
    assert not sink.close(0.05)
    stream.freed.set()
    assert sink.close(10) and not sink.problem()
    first, *kept, overflow, end = map(json.loads, stream.getvalue().splitlines())
    assert first["n"] == "first" and end["event"] == "audit.end"
    assert overflow["event"] == "audit.overflow"
    assert overflow["lines_left_out"] == 50 - len(kept) == figures["dropped"]


@pytest.mark.parametrize("accounts", [1, 100])
def test_a_flood_loses_only_its_own_lines_and_is_named(monkeypatch, accounts) -> None:
    monkeypatch.setattr(module, "MAX_QUEUED_CHARS", 100_000)
    stream = Stuck()
    sink = Sink(stream, Chain("a", KEY), wall_ms=iter(range(1, 9)).__next__)
    sink.put(line("first"))
    assert stream.asked.wait(10)
    for number in range(10_000):
        sink.put(line("flood"), ("noisy", f"app-{number % accounts}"))
    others = [("shop", "web"), ("alice", ""), None, *[("noisy", "quiet")] * (accounts == 1)]
    for owner in others * 50:
        sink.put(line("other"), owner)
    stream.freed.set()
    assert poll(lambda: not sink.stats()["queued"])
    sink.put(line("again"), ("noisy", "app-0"))
    assert sink.close(10)
    written = numbers(stream.getvalue())
    (overflow,) = (json.loads(each) for each in stream.getvalue().splitlines() if "overflow" in each)
    assert written.count("other") == 50 * len(others) and "again" in written
    assert written.count("flood") + overflow["lines_left_out"] == 10_000 > overflow["lines_left_out"]
    assert overflow["lines_left_out"] == sink.stats()["dropped"] and overflow["since_ms"] < overflow["at_ms"]
    assert len(overflow["left_out_of"]) == min(accounts, module.MAX_OWNERS_PER_OVERFLOW)
    assert all(name.startswith("noisy/app-") for name in overflow["left_out_of"])


def test_closed_stream_is_reported_and_survived(caplog) -> None:
    stream = io.StringIO()
    stream.close()
    sink = Sink(stream, Chain("a", KEY), "standard output")
    sink.put(line("one"))
    assert poll(sink.problem)
    assert not sink.close(10)
    assert "audit lines could not be written to standard output" in caplog.text


def test_a_full_disk_loses_nothing_and_tears_no_line(monkeypatch, tmp_path: Path) -> None:
    monkeypatch.setattr(module, "RETRY_SECONDS", 0.01)
    room, write = [30], os.write

    def full(handle: int, data: bytes) -> int:
        if not room[0]:
            raise OSError(28, "No space left on device")
        taken = write(handle, data[: room[0]])
        room[0] -= taken
        return taken

    monkeypatch.setattr(module.os, "write", full)
    path = tmp_path / "audit.log"
    sink = Sink(AppendFile(path), Chain("a", KEY), "the file")
    for number in range(3):
        sink.put(line(number))
    assert poll(sink.problem) and "No space left on device" in sink.problem()
    assert path.stat().st_size == 30
    room[0] = 1 << 20
    assert poll(lambda: not sink.problem())
    assert sink.close(10)
    assert numbers(path.read_text()) == [0, 1, 2, "audit.end"]


def test_moved_file_is_recreated_and_the_chain_continues(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    sink = Sink(AppendFile(path), Chain("a", KEY))
    sink.put(line(0))
    assert poll(lambda: path.read_text())
    path.rename(tmp_path / "audit.log.1")
    sink.put(line(1))
    assert sink.close(10)
    assert numbers((tmp_path / "audit.log.1").read_text()) == [0]
    assert [json.loads(each)["seq"] for each in path.read_text().splitlines()] == [1, 2]
    assert path.stat().st_mode & 0o777 == 0o600


def test_file_is_rotated_at_its_size_limit(monkeypatch, tmp_path: Path) -> None:
    """It may lie on the volume on which Raft's log needs room."""
    monkeypatch.setattr(module, "MAX_FILE_BYTES", 2000)
    path, older = tmp_path / "audit.log", tmp_path / "audit.log.1"
    sink = Sink(AppendFile(path), Chain("a", KEY))
    for number in range(40):
        sink.put(line(number))
        assert poll(lambda number=number: path.exists() and f'"seq": {number},' in path.read_text())
        assert path.stat().st_size < 2300
    assert sink.close(10)
    assert sorted(tmp_path.iterdir()) == [path, older] and 2000 <= older.stat().st_size < 2300
    both = older.read_text() + path.read_text()
    assert verify_lines(both.splitlines(), [KEY], rotated=True).open == 0
    kept = numbers(both)
    assert kept[-1] == "audit.end" and kept[:-1] == list(range(40))[-len(kept) + 1 :]


def test_a_link_in_place_of_the_file_is_refused(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(Fatal, match="SAFE_AUDIT_FILE"):
        AppendFile(tmp_path / "link")
    assert not (tmp_path / "elsewhere").exists()


def test_partial_writes_are_completed(tmp_path: Path) -> None:
    reading, writing = os.pipe()
    out = Output(writing)
    taken = bytearray()
    reader = threading.Thread(target=lambda: taken.extend(iter_all(reading)))
    reader.start()
    out.write("ä" * 300_000)
    out.flush()
    os.close(writing)
    reader.join(20)
    assert taken.decode() == "ä" * 300_000


def iter_all(handle: int) -> bytes:
    out = b""
    while chunk := os.read(handle, 4096):
        out += chunk
    os.close(handle)
    return out


def test_file_reports_its_last_line(monkeypatch, tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    first = AppendFile(path)
    assert first.last is None
    assert Sink(first, Chain("a", KEY)).close(10)
    again = AppendFile(path)
    assert again.last == ChainPosition("a", 0, hash_of(path.read_bytes().splitlines()[-1]))
    monkeypatch.setattr(module, "TAIL_BYTES", 10)
    assert AppendFile(path).last is None


def test_a_line_that_a_crash_tore_does_not_swallow_the_next_one(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    assert Sink(AppendFile(path), Chain("a", KEY)).close(10)
    whole = path.read_text()
    path.write_text(whole + whole[:20])
    file = AppendFile(path)
    assert file.last is not None and file.last.seq == 0
    assert Sink(file, Chain("b", KEY)).close(10)
    one, torn, two = path.read_text().splitlines()
    assert (one + "\n", torn, json.loads(two)["chain"]) == (whole, whole[:20], "b")


def test_irregular_file_is_refused_without_blocking(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    for wrong in (tmp_path / "pipe", tmp_path, Path("/dev/null")):
        with pytest.raises(Fatal, match="SAFE_AUDIT_FILE"):
            AppendFile(wrong)


def test_irregular_file_that_replaces_the_log_is_not_written_to(monkeypatch, tmp_path: Path) -> None:
    monkeypatch.setattr(module, "RETRY_SECONDS", 0.01)
    path = tmp_path / "audit.log"
    sink = Sink(AppendFile(path), Chain("a", KEY), "the file")
    path.rename(tmp_path / "old")
    os.mkfifo(path)
    sink.put(line(0))
    assert poll(sink.problem) and "not a regular file" in sink.problem()
    path.unlink()
    assert poll(lambda: not sink.problem()) and sink.close(10)
    assert numbers(path.read_text()) == [0, "audit.end"]
