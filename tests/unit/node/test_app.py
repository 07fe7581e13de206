"""A node's shared certificates follow the wall clock."""

import asyncio
import contextlib
import itertools
from types import SimpleNamespace
from typing import Any

import pytest

from raftsafe.node import app

HOUR = 3_600_000


@pytest.mark.parametrize(
    ("clock", "renewed"),
    [
        ((0, 1, 7, 9, 10, 18), 2),
        ((0, 30, 31), 1),  # the machine has slept
        ((20, 0, 1), 1),  # the clock was ahead, and is put right
    ],
)
def test_certificates_are_renewed_by_the_wall_clock(
    monkeypatch: pytest.MonkeyPatch, clock: tuple[int, ...], renewed: int
) -> None:
    """`clock`: in hours, at the start and at each look."""
    monkeypatch.setattr(app, "RENEW_CHECK_INTERVAL_SECONDS", 0)
    now, made = iter(clock), []
    times: Any = SimpleNamespace(hour=next(now))
    keys = SimpleNamespace(tls=SimpleNamespace(renew=lambda: made.append(1)))
    node: Any = SimpleNamespace(clock=SimpleNamespace(wall_ms=lambda: times.hour * HOUR), keys=keys)
    node._renewed_ms, node._renew = node.clock.wall_ms(), lambda: app.App._renew(node)

    async def run() -> None:
        task = asyncio.ensure_future(app.App._renew_leaves(node))
        await asyncio.sleep(0)
        for times.hour in now:
            for _ in itertools.repeat(None, 5):
                await asyncio.sleep(0)
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task

    asyncio.run(run())
    assert len(made) == renewed
