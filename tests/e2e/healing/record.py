"""Records the observations for one row of the table, and decides whether it passed."""

import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from raftsafe.dev.chaos.history import Ack

HEAD: Final = (
    "fault", "of the", "writes", "failed", "slowest write s", "worst lag s", "doctor names it s",
    "three healthy voters s", "manual steps",
)  # fmt: skip
LONGEST_LAG: Final = 30.0
"""Seconds. A sidecar needs a few to leave a node, so no slow machine explains more."""


@dataclasses.dataclass(frozen=True)
class Failure:
    """A command that failed, with its start and end in seconds since 1970."""

    message: str
    begin: float
    end: float


@dataclasses.dataclass
class Record:
    """`shown`: machine -> (number, when its pod's file first held it). `named`, `healed`: seconds after the fault."""

    fault: str = ""
    role: str = ""
    acks: list[Ack] = dataclasses.field(default_factory=list)
    failures: list[Failure] = dataclasses.field(default_factory=list)
    shown: dict[str, list[tuple[int, float]]] = dataclasses.field(default_factory=dict)
    problems: list[str] = dataclasses.field(default_factory=list)
    named: float | None = None
    healed: float | None = None

    def read(self, files: Mapping[str, Path], now: float) -> None:
        for machine, file in files.items():
            seen = self.shown.setdefault(machine, [])
            try:
                number = int(file.read_text())
            except (OSError, ValueError) as error:
                self.wrong(f"the file of the pod on {machine} was missing or torn: {type(error).__name__}")
                continue
            if not seen or number > seen[-1][0]:
                seen.append((number, now))
            elif number < seen[-1][0]:
                self.wrong(f"the file of the pod on {machine} went back from {seen[-1][0]} to {number}")

    def wrong(self, what: str) -> None:
        if what not in self.problems:
            self.problems.append(what)

    def delivered(self) -> bool:
        return not self.acks or all(seen and seen[-1][0] >= self.acks[-1].number for seen in self.shown.values())

    def worst_lag(self) -> float:
        """From the end of a `safe put` until a pod's file has its value or a newer one."""
        arrivals = (
            next((at for number, at in seen if number >= ack.number), float("inf")) - ack.at
            for ack in self.acks
            for seen in self.shown.values()
        )
        return max((0.0, *arrivals))

    def delivery_problems(self) -> list[str]:
        """Return the recorded problems, and those that the pods' files show."""
        out = list(self.problems)
        if not self.acks or not self.shown:
            out.append("nothing was written, or no pod was read")
        if self.delivered() and (lag := self.worst_lag()) > LONGEST_LAG:
            out.append(f"a pod waited {lag:.0f} s for a value")
        return out

    def slowest_write(self) -> float:
        return max((each.at - each.begin for each in self.acks), default=0.0)

    def verdict(self) -> list[str]:
        """Other times and failed writes are shown, and fail nothing: a slow machine may be the reason."""
        out = self.delivery_problems()
        if self.named is None:
            out.append("`safe doctor` did not name the cause first")
        if self.healed is None:
            out.append("the store did not heal by itself")
        return [f"{self.fault} of the {self.role}: {each}" for each in out]

    def row(self) -> tuple[str, ...]:
        slowest = self.slowest_write()
        figures = len(self.acks) + len(self.failures), len(self.failures), f"{slowest:.1f}", f"{self.worst_lag():.2f}"
        times = ("never" if each is None else f"{each:.0f}" for each in (self.named, self.healed))
        return self.fault, self.role, *map(str, figures), *times, "needed" if self.healed is None else "0"


def table(records: Iterable[Record]) -> str:
    return markdown(HEAD, (each.row() for each in records))


def markdown(head: Sequence[str], body: Iterable[Sequence[str]]) -> str:
    """Format a Markdown table with aligned columns."""
    rows = [head, ("---",) * len(head), *body]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join(f"| {' | '.join(map(str.ljust, row, widths, strict=True))} |" for row in rows)
