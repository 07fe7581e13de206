"""Parse the JSON lines that reader.py and writer.py print. Pure.

A violation is a file that is missing, incomplete, mixed with another write, or older than before.

A log is read repeatedly from its start while the run continues, so its last line may be incomplete.
"""

import dataclasses
import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from raftsafe.dev.chaos.history import Ack


@dataclasses.dataclass
class ReaderLog:
    """Everything that the reader has reported about one pod."""

    seen: dict[str, list[tuple[int, float]]] = dataclasses.field(default_factory=dict)
    """For each secret: the write numbers that the pod had, with the time of each, in increasing order."""
    violations: list[dict[str, Any]] = dataclasses.field(default_factory=list)
    """The first violations."""
    violated: int = 0
    """The number of all violations."""
    reads: int = 0
    """The number of files that were read."""
    sweeps: int = 0
    """How many times the reader went through all files."""
    discarded: int = 0
    """The number of reads that were too slow to be judged."""
    last_at: float = 0.0
    """The time of the last line, on the reader's wall clock."""

    def add(self, line: Mapping[str, Any]) -> None:
        """Merge one line, which has new sightings and violations, and running totals."""
        for secret, new_sightings in line["seen"].items():
            self.seen.setdefault(secret, []).extend((int(number), float(at)) for number, at in new_sightings)
        self.violations += line["violations"]
        self.violated = line["violated"]
        self.discarded = line["discarded"]
        self.reads = line["reads"]
        self.sweeps = line["sweeps"]
        self.last_at = line["at"]

    def has(self, newest: Mapping[str, int]) -> bool:
        """Return whether each of the pod's secrets has reached at least the write number in `newest`."""
        # sightings[-1][0] is the number of the last write that the pod had.
        return all(sightings[-1][0] >= newest.get(secret, 0) for secret, sightings in self.seen.items() if sightings)


@dataclasses.dataclass
class WriterLog:
    """Everything that the writer has reported."""

    acks: list[Ack] = dataclasses.field(default_factory=list)
    failed: list[tuple[float, str]] = dataclasses.field(default_factory=list)
    """The time and description of each failed write."""
    tried: dict[str, int] = dataclasses.field(default_factory=dict)
    """The number of writes sent for each secret."""
    problem: str = ""
    """The exception that stopped a writer, if any."""
    ready: bool = False
    """Every secret has been written once."""
    ended: bool = False
    """The writer has printed its last line."""
    last_at: float = 0.0
    """The time of the last line, on the writer's wall clock."""


def writer_log(lines: Iterable[Mapping[str, Any]]) -> WriterLog:
    """Merge the writer's lines, and ignore any others."""
    log = WriterLog()
    for line in lines:
        if "acks" not in line or "tried" not in line:
            continue
        log.acks += [Ack(*fields) for fields in line["acks"]]
        log.failed += [(float(at), str(what)) for at, what in line["failed"]]
        log.tried = line["tried"]
        log.problem = line["problem"]
        log.last_at = line["at"]
        log.ready = line["ready"]
        log.ended = line["ended"]
    return log


def has_gap(lines: Sequence[Mapping[str, Any]]) -> bool:
    """Return whether lines are missing from a log. Each line has its number, counted from 1, in the field "n"."""
    return [line["n"] for line in lines if "n" in line] != list(range(1, len(lines) + 1))


def json_lines(text: str) -> list[dict[str, Any]]:
    """Return the lines that are JSON objects, and skip all others."""
    objects = []
    for line in text.splitlines():
        try:
            parsed = json.loads(line)
        except ValueError:
            continue
        if isinstance(parsed, dict):
            objects.append(parsed)
    return objects


def reader_logs(lines: Iterable[Mapping[str, Any]]) -> dict[str, ReaderLog]:
    """Merge the reader's lines into one log for each pod."""
    logs: dict[str, ReaderLog] = {}
    for line in lines:
        if "pod" in line and "seen" in line:
            logs.setdefault(line["pod"], ReaderLog()).add(line)
    return logs
