"""Records what happened during one pair, and decides whether it passed."""

import dataclasses
from collections.abc import Iterable, Sequence
from typing import Final

from raftsafe.dev.chaos.history import Ack

from ..healing.record import Failure, Record, markdown
from .plan import Pair

HEAD: Final = (
    "pair", "members", "delay s", "duration s", "writes", "failed", "of these in the outage", "lost",
    "slowest write s", "worst lag s", "until healthy s",
)  # fmt: skip
RECOVERY_SECONDS: Final = 30.0
"""Time after an outage in which commands may still fail, because pods and Kubernetes' controllers have to start."""


@dataclasses.dataclass
class Result:
    pair: Pair
    record: Record = dataclasses.field(default_factory=Record)
    failed_backups: list[Failure] = dataclasses.field(default_factory=list)
    outage: tuple[float, float] | None = None
    """When the injected faults alone took the majority or the API server, in seconds since 1970."""
    final_version: int | None = None
    """The lowest version of the written secret on any member at the end."""
    healthy_after: float | None = None
    """Seconds from the first start until both activities had finished and the store was healthy."""

    def is_excused(self, failure: Failure) -> bool:
        if self.outage is None:
            return False
        begin, end = self.outage
        return failure.end >= begin and failure.begin <= end + RECOVERY_SECONDS

    def violations(self) -> list[str]:
        lines = self.record.delivery_problems()
        if not self.record.delivered():
            lines.append("delivery did not catch up")
        if self.healthy_after is None:
            lines.append("the store did not become healthy by itself")
        if self.final_version is None:
            lines.append("the members' copies were not checked")
        elif lost := count_lost(self.record.acks, self.final_version):
            lines.append(f"acknowledged writes were lost: {lost}")
        for kind, failures in (("writes", self.record.failures), ("backups", self.failed_backups)):
            if unexcused := [each for each in failures if not self.is_excused(each)]:
                lines.append(f"{kind} failed outside an outage: {len(unexcused)}; the first: {unexcused[0].message}")
        return [f"{self.pair.name}: {line}" for line in lines]

    def row(self) -> list[str]:
        pair, record = self.pair, self.record
        cells = (
            pair.name,
            "{}, {}".format(*pair.members),
            pair.delay,
            pair.duration,
            len(record.acks) + len(record.failures),
            len(record.failures),
            sum(map(self.is_excused, record.failures)),
            "unknown" if self.final_version is None else count_lost(record.acks, self.final_version),
            f"{record.slowest_write():.1f}",
            f"{record.worst_lag():.1f}",
            "never" if self.healthy_after is None else f"{self.healthy_after:.0f}",
        )
        return [str(cell) for cell in cells]


def count_lost(acks: Sequence[Ack], final_version: int) -> int:
    """Count the acknowledged writes whose version the store no longer has, or gave to a later write."""
    lost, highest_kept = 0, final_version
    for ack in reversed(acks):
        if ack.version > highest_kept:
            lost += 1
        else:
            highest_kept = ack.version - 1
    return lost


def table(results: Iterable[Result]) -> str:
    return markdown(HEAD, (result.row() for result in results))
