"""The rows of the table, what is measured in each, and the rule that the measurements must meet. Pure."""

import dataclasses
import enum
import re
from collections.abc import Iterator, Sequence
from typing import Final

from ..row import markdown
from .manifests import WEB, Kind

OTHERS: Final = ("api", "jobs")
"""Deployments that share the secret in some rows. They work with the value that fails only in one of three."""


class Value(enum.StrEnum):
    """The tokens that server.c knows."""

    OLD = "old"
    RIGHT = "new"
    EXITS = "exits"
    LATE = "late"
    LATE_IN_ONE = f"late-in-{WEB}"


FAILURES: Final = {Value.EXITS: "at the start", Value.LATE: "after 40 s", Value.LATE_IN_ONE: "in one of three"}


class Event(enum.StrEnum):
    """What else happens. The first three follow the start of a pod with the value, and the kills precede it."""

    NONE = ""
    SCALED = "scaled"
    DEPLOYED = "deployed"
    DRAINED = "drained"
    LEADER_KILLED = "leader killed"
    CONTROL_KILLED = "safe-control killed"
    BUDGET_OF_NONE = "budget allows nothing"


KILLS: Final = (Event.LEADER_KILLED, Event.CONTROL_KILLED)


@dataclasses.dataclass(frozen=True)
class Row:
    kind: Kind
    replicas: int
    value: Value
    event: Event = Event.NONE
    other_replicas: int = 0
    """The size of each workload in OTHERS, or 0 without them."""

    @property
    def name(self) -> str:
        words = f"{self.kind.name} {self.replicas} {self.value.name} {self.event}"
        words += " shared" if self.other_replicas and self.value == Value.RIGHT else ""
        return re.sub(r"[\W_]+", "-", words.lower()).strip("-")

    @property
    def sizes(self) -> dict[str, int]:
        """The number of pods of each workload."""
        return {WEB: self.replicas} | dict.fromkeys(OTHERS if self.other_replicas else (), self.other_replicas)

    @property
    def has_twin(self) -> bool:
        return self.value != Value.RIGHT and not self.event and self.replicas > 1

    @property
    def ready_floor(self) -> int:
        """The Ready pods that the workload's default strategy keeps, less those that fail late or that the test removes."""
        if self.kind == Kind.RECREATE or (self.kind != Kind.ROLLING and self.replicas == 2):
            return self.replicas - 1  # only one pod is replaced
        max_unavailable = self.replicas // 4 if self.kind == Kind.ROLLING else 1
        fails_late = self.value in (Value.LATE, Value.LATE_IN_ONE)
        return max(0, self.replicas - max_unavailable - fails_late - self.removes_pods)

    @property
    def removes_pods(self) -> bool:
        """Whether the test itself may remove the pod that tries the value, and one more beside it."""
        return self.event in (Event.DEPLOYED, Event.DRAINED)


def all_rows(machines: int) -> list[Row]:
    """Return the rows in the table's order."""
    rows = [
        Row(kind, replicas, value, other_replicas=2 if value == Value.LATE_IN_ONE else 0)
        for kind in Kind
        for replicas in (2, machines if kind == Kind.DAEMON else 8)
        for value in FAILURES
    ]
    rows += [Row(Kind.ROLLING, 4, Value.LATE, event) for event in Event if event]
    rows.append(Row(Kind.ROLLING, 1, Value.LATE))
    return [*rows, Row(Kind.ROLLING, 3, Value.RIGHT), Row(Kind.ROLLING, 3, Value.RIGHT, other_replicas=3)]


@dataclasses.dataclass
class Result:
    """Ready pods and requests are those of the workload WEB."""

    reached: dict[str, int] = dataclasses.field(default_factory=dict)
    """For each workload, how many pods started with the value."""
    most_at_once: int = 0
    """The most pods of one workload that had the value and were not terminating."""
    fewest_ready: int = 0
    requests: int = 0
    failed: int = 0
    seconds: float | None = None
    """From the write until the store undid it, or until a right value has passed and is in all pods."""
    new_pods: int = 0
    """Created pods and restarted containers of all workloads."""


def violations(row: Row, result: Result) -> Iterator[str]:
    if not result.requests or not result.reached[WEB]:
        yield "no request was sent, or no pod started with the value"
    always_has_a_good_pod = row.value in (Value.RIGHT, Value.EXITS) and row.ready_floor > 0
    if result.failed and always_has_a_good_pod:
        yield f"{result.failed} of {result.requests} requests failed"
    if result.fewest_ready < row.ready_floor:
        yield f"only {result.fewest_ready} pods were Ready; the limit is {row.ready_floor}"
    if row.value == Value.RIGHT:
        if result.new_pods > (limit := sum(row.sizes.values())):
            yield f"{result.new_pods} restarts; the limit is {limit}"
        return
    for workload, count in result.reached.items():
        if count > 1 + row.removes_pods:
            yield f"{count} pods of {workload} started with the wrong value"
    if result.most_at_once > 1:
        yield f"{result.most_at_once} pods of one workload had the wrong value at once"


def tables(rows: Sequence[Row], results: dict[Row, Result], twins: dict[Row, Result]) -> str:
    """Format the rows that have a result: one table for wrong values, and one for right ones."""
    measured = ["Pods with the value", "Fewest Ready", "Failed requests"]
    done = [row for row in rows if row in results]
    wrong = [
        [
            row.kind,
            row.replicas,
            ", ".join(filter(None, [FAILURES[row.value], row.event])),
            *_cells(results[row]),
            f"{results[row].seconds:.0f} s",
            *(_cells(twins[row]) if row in twins else ["-"] * len(measured)),
        ]
        for row in done
        if row.value != Value.RIGHT
    ]
    right = [
        [
            f"{len(row.sizes)} with {row.replicas} replicas",
            *_cells(results[row])[1:],
            f"{results[row].seconds:.0f} s",
            f"{results[row].new_pods / sum(row.sizes.values()):.2f}",
        ]
        for row in done
        if row.value == Value.RIGHT
    ]
    twin = [f"Twin: {heading[0].lower()}{heading[1:]}" for heading in measured]
    return "\n\n".join(
        markdown(headings, lines)
        for headings, lines in (
            (["Workload", "Pods", "Failure", *measured, "Undone after", *twin], wrong),
            (["Deployments with a right value", *measured[1:], "In all pods after", "Restarts per pod"], right),
        )
        if lines
    )


def _cells(result: Result) -> list[object]:
    return [" + ".join(map(str, result.reached.values())), result.fewest_ready, f"{result.failed} of {result.requests}"]
