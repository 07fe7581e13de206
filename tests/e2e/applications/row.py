"""The measurements of one example, the rules that they must meet, and the table that shows them."""

import dataclasses
from collections import Counter
from collections.abc import Iterable, Sequence


@dataclasses.dataclass
class Row:
    example: str
    """How many of the application's pods may get the wrong value."""
    max_restarts_per_rotation: int
    """How often a rotation may restart each pod."""
    rotations: int = 0
    """Finished rotations, including those during a fault."""
    store_pods_deleted: int = 0
    requests: int = 0
    failures: Counter[str] = dataclasses.field(default_factory=Counter)
    """The number of failed requests for each cause."""
    database_stopped: int = 0
    """Requests that could not reach the database while the test had stopped it. They are not in `failures`."""
    wrong_pods: int | None = None
    undo_seconds: float | None = None
    """From the command until the store has undone the value, and no pod of the application has it."""
    restarts_per_pod: float = 0
    """Replaced pods and restarted containers during the rotations, per replica."""
    manual_steps: int = 0
    """How often a change did not end without a person."""
    problems: list[str] = dataclasses.field(default_factory=list)

    def violations(self) -> list[str]:
        lines = [*self.problems, *(f"{count} failed requests: {cause}" for cause, count in self.failures.items())]
        if not self.requests:
            lines.append("no request was sent")
        if not self.rotations or not self.store_pods_deleted:
            lines.append("no rotation finished while store pods were deleted")
        if self.undo_seconds is None:
            lines.append("the wrong value was not undone")
        if (self.wrong_pods or 0) > 1:
            lines.append(f"{self.wrong_pods} pods got the wrong value; the limit is 1")
        if self.restarts_per_pod > (limit := self.max_restarts_per_rotation * self.rotations):
            lines.append(f"{self.restarts_per_pod:g} restarts per pod; the limit is {limit}")
        if self.manual_steps:
            lines.append(f"{self.manual_steps} manual steps")
        return [f"{self.example}: {line}" for line in lines]

    def cells(self) -> dict[str, object]:
        return {
            "Example": self.example,
            "Rotations": self.rotations,
            "Store pods deleted": self.store_pods_deleted,
            "Requests": self.requests,
            "Failed requests": self.failures.total(),
            "Failed only because the database was stopped": self.database_stopped,
            "Pods that got the wrong value": "-" if self.wrong_pods is None else self.wrong_pods,
            "Seconds until it was undone": "-" if self.undo_seconds is None else f"{self.undo_seconds:.1f}",
            "Restarts per pod, all rotations": f"{self.restarts_per_pod:g}",
            "Manual steps": self.manual_steps,
        }


def table(rows: Sequence[Row]) -> str:
    """Format the rows as a Markdown table."""
    return markdown(list(rows[0].cells()), [row.cells().values() for row in rows])


def markdown(headings: Sequence[str], rows: Iterable[Iterable[object]]) -> str:
    lines = [headings, ["---"] * len(headings), *rows]
    return "\n".join(f"| {' | '.join(map(str, line))} |" for line in lines)
