"""What one trouble did to the twins, the rules that this must meet, and the table that shows it."""

import dataclasses
from collections.abc import Sequence
from typing import Final

from ..applications.row import markdown

TWINS: Final = ("plain", "moved")
"""A pod with a Kubernetes Secret, and the same pod with that Secret replaced by the store's."""
CHECKS: Final = {
    "running": "Running pod reads",
    "change": "Change arrives",
    "restarted": "Restarted container",
    "new": "New pod",
}
Cell = tuple[str, str]
"""A check and a twin."""


def both(*checks: str) -> frozenset[Cell]:
    return frozenset((check, twin) for check in checks for twin in TWINS)


def moved(*checks: str) -> frozenset[Cell]:
    return frozenset((check, "moved") for check in checks)


CELLS: Final = both(*CHECKS)


@dataclasses.dataclass
class Result:
    """All times are seconds since the trouble took hold."""

    trouble: str
    waiting: frozenset[Cell] = frozenset()
    """The checks that cannot pass until the trouble ends. All others must pass before."""
    passed: dict[Cell, float] = dataclasses.field(default_factory=dict)
    ended: float | None = None
    recovered: float | None = None
    evidence: str = ""
    """What shows that the trouble happened."""
    finding: str | None = None
    """Doctor's first finding, once it is right. Empty if it rightly found nothing."""
    problems: list[str] = dataclasses.field(default_factory=list)

    def _waited(self, cell: Cell) -> bool:
        return self.ended is not None and self.passed[cell] > self.ended

    def violations(self) -> list[str]:
        lines = list(self.problems)
        for cell in sorted(CELLS):
            name = f"{CHECKS[cell[0]].lower()}, {cell[1]} twin"
            if cell not in self.passed:
                lines.append(f"{name}: never passed")
            elif self._waited(cell) and cell not in self.waiting:
                lines.append(f"{name}: passed only after the trouble")
            elif not self._waited(cell) and cell in self.waiting:
                lines.append(f"{name}: passed during a trouble that should prevent it")
        if not self.evidence:
            lines.append("nothing shows that the trouble happened")
        if self.finding is None:
            lines.append("doctor gave no right diagnosis")
        if self.recovered is None:
            lines.append("the store did not recover")
        return [f"{self.trouble}: {line}" for line in lines]

    def _seconds(self, time: float | None) -> str:
        if time is None:
            return "never"
        return f"+{time - self.ended:.0f}" if self.ended is not None and time > self.ended else f"{time:.0f}"

    def cells(self) -> list[str]:
        pairs = [" / ".join(self._seconds(self.passed.get((check, twin))) for twin in TWINS) for check in CHECKS]
        finding = "WRONG" if self.finding is None else self.finding or "none"
        return [self.trouble, *pairs, self._seconds(self.ended), self._seconds(self.recovered), self.evidence, finding]


def table(results: Sequence[Result]) -> str:
    headings = ["Trouble", *CHECKS.values(), "Lasted", "All healthy", "Evidence", "Doctor's first finding"]
    legend = "Seconds, with a Secret / moved. +N: waited for the trouble's end, and N seconds more."
    return f"{markdown(headings, [each.cells() for each in results])}\n\n{legend}"
