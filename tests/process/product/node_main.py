"""`safe-node` with small limits and short pauses. A canary or a rotation advances only when the test names its secret
in the file given as the first argument. The node still makes the decision.
"""

import contextlib
import functools
import sys
from pathlib import Path

from raftsafe.node.__main__ import main
from raftsafe.node.canaries import driver, progress
from raftsafe.node.delivery.volume_budget import VolumeBudget
from raftsafe.node.rotations import driver as rotations
from raftsafe.node.store import records, store

from . import limits

gate = Path(sys.argv.pop(1))
decide = progress.CanaryProgress.next_step


def decide_when_allowed(self, record, *observed):
    with contextlib.suppress(FileNotFoundError):
        if gate.read_text() == f"{record.name} {record.index}":
            return decide(self, record, *observed)
    return None


async def advance_when_allowed(self, record, *more):
    with contextlib.suppress(FileNotFoundError):
        if gate.read_text() == f"{record.name} version {record.version}":
            await advance(self, record, *more)


def room_of(self, namespace, named, size, *more):
    """The pod in this namespace has no room for foreign secrets."""
    make_room(self, namespace, named, 1 if namespace == limits.CROWDED else size, *more)


make_room, VolumeBudget.__init__ = VolumeBudget.__init__, room_of
progress.CanaryProgress.next_step = decide_when_allowed
advance, rotations.RotationDriver._advance = rotations.RotationDriver._advance, advance_when_allowed
rotations.PASS_INTERVAL_SECONDS = rotations.RETRY_REFUSED_SECONDS = 0.05
progress.MIN_WAVE_SECONDS = driver.FIRST_REPORT_DELAY_SECONDS = driver.SLEEP_PER_WORK_SECOND = 0.0
progress.NO_POD_SECONDS, driver.NODE_AWAY_SECONDS, driver.PASS_INTERVAL_SECONDS = 0.5, 0.5, 0.05
store.Limits = functools.partial(
    records.Limits,
    secrets=limits.SECRETS,
    stored_bytes=limits.STORED_BYTES,
    history=limits.HISTORY,
    grants=limits.GRANTS,
)
sys.exit(main())
