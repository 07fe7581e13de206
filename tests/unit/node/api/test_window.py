"""The changes that a namespace has in flight."""

import asyncio
import random

import pytest

from raftsafe.node.api.window import WINDOW_SLOTS, Windows, slots_for


@pytest.mark.parametrize("seed", range(20))
async def test_cancellations_neither_exceed_nor_leak_slots(seed):
    chance, windows, held, order = random.Random(seed), Windows(), {}, []

    async def change(number, slots):
        await windows.wait("lab", slots)
        held[number] = slots
        order.append(number)
        try:
            assert sum(held.values()) <= WINDOW_SLOTS
            for _ in range(chance.randrange(4)):
                await asyncio.sleep(0)
        finally:
            windows.leave("lab", held.pop(number))

    tasks = [asyncio.create_task(change(n, slots_for(chance.choice((1, 1 << 16, 1 << 21))))) for n in range(100)]
    for _ in range(60):
        await asyncio.sleep(0)
        chance.choice(tasks).cancel()
    ends = await asyncio.gather(*tasks, return_exceptions=True)
    assert not any(isinstance(end, Exception) for end in ends) and order == sorted(order)
    assert windows.enter("lab", WINDOW_SLOTS) and not windows.enter("lab", 1) and windows.enter("shop", 1)
