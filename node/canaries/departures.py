"""How the pods of a canary have dropped out of it. Pure.

A sidecar says goodbye when its pod is shut down, as in a deployment or a drain. Its last receipt shows how the
application was doing with the new version by then.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from node.delivery.receipts import Receipt
from node.delivery.rollout import stand
from node.store.records import Record

UNABLE: Final = "unable"
"""It cannot try the version: it reads the secret only when it starts, or has lost its grant."""
LEFT: Final = "left"
"""It was shut down while healthy, or before it had the version."""
UNCONFIRMED: Final = "unconfirmed"
"""It was shut down with the version, before its application had answered."""
UNREACHABLE: Final = "unreachable"
"""The same, and requests to its application were failing. It may have been shutting down, or have crashed."""
LOST: Final = "lost"
"""Its stream broke without a goodbye."""
FAILED: Final = "failed"
"""Its application was unhealthy with the version."""


class Departure(NamedTuple):
    """`pod`: namespace/name. `at_ms`: by the clock of its node. `how`: one of the above. `why`: of FAILED."""

    pod: str
    at_ms: int
    how: str
    why: str = ""


def departures(record: Record, receipts: Iterable[Receipt]) -> Iterator[Departure]:
    """Of pods that had the version on trial, or were chosen for it. `receipts`: of those that have left this node."""
    assert record.trying is not None
    chosen = dict(record.trying.pods)
    for receipt in receipts:
        pod, had = f"{receipt.namespace}/{receipt.pod}", receipt.placed.get(record.name) == record.version
        if receipt.mode == "init" or not (had or (pod in chosen and receipt.since_ms >= record.written_ms)):
            continue
        last = stand(record, replace(receipt, connected=True), receipt.since_ms, False, receipt.index)
        if last.pinned:
            how = UNABLE
        elif not last.in_canary:
            continue
        elif last.well is False:
            how = FAILED
        elif not receipt.left:
            how = LOST
        elif last.well or not had:
            how = LEFT
        else:
            failing = receipt.report is not None and (receipt.report.unwell or receipt.report.notify)
            how = UNREACHABLE if failing else UNCONFIRMED
        yield Departure(pod, receipt.since_ms, how, last.unwell)
