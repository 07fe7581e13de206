"""`safe-node` with small limits and short pauses. A canary or a rotation advances only when the test names its secret
in the file given as the first argument, and a canary only up to the wave that is named there. Wave 3 is the verdict.
The node still makes the decision.
"""

import contextlib
import functools
import sys
from pathlib import Path

from raftsafe.node.__main__ import main
from raftsafe.node.canaries import driver, follow, look, verified
from raftsafe.node.rotations import driver as rotations
from raftsafe.node.store import records, store
from raftsafe.node.store.plan import Plan

from . import limits

gate = Path(sys.argv.pop(1))


def allowed_wave(record):
    with contextlib.suppress(FileNotFoundError):
        subject, _, wave = gate.read_text().partition(" wave ")
        if subject == f"{record.name} {record.version}":
            return int(wave or 0)
    return 0


async def look_when_allowed(self, record, *more):
    if allowed_wave(record):
        await advance_canary(self, record, *more)


async def commit_when_allowed(self, record, decision):
    wave = 1 + bool(decision.released_ms) if isinstance(decision, Plan) else 3
    if wave <= allowed_wave(record):
        await commit(self, record, decision)


async def advance_when_allowed(self, record, *more):
    with contextlib.suppress(FileNotFoundError):
        if gate.read_text() == f"{record.name} version {record.version}":
            await advance(self, record, *more)


advance_canary, driver.CanaryDriver._advance = driver.CanaryDriver._advance, look_when_allowed
commit, driver.CanaryDriver._commit = driver.CanaryDriver._commit, commit_when_allowed
advance, rotations.RotationDriver._advance = rotations.RotationDriver._advance, advance_when_allowed
rotations.PASS_INTERVAL_SECONDS = rotations.RETRY_REFUSED_SECONDS = 0.05
verified.REVIEW_SECONDS = 86400.0  # the model cannot know when the fact would end
look.WATCH_SECONDS = follow.RELOAD_SECONDS = 0.0
driver.FIRST_REPORT_DELAY_SECONDS = driver.SLEEP_PER_WORK_SECOND = 0.0
follow.GRACE_SECONDS = driver.NODE_AWAY_SECONDS = 0.5
driver.PASS_SECONDS = driver.CALM_SECONDS = 0.05
store.Limits = functools.partial(
    records.Limits,
    secrets=limits.SECRETS,
    stored_bytes=limits.STORED_BYTES,
    history=limits.HISTORY,
    grants=limits.GRANTS,
)
sys.exit(main())
