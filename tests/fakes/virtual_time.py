"""Virtual time for tests of asyncio code that uses neither sockets nor threads."""

import asyncio


def use_virtual_time() -> None:
    """Stop the running loop's clock while it has work, and let it jump to the next timer when it has none."""
    loop = asyncio.get_running_loop()
    now, select = 0.0, loop._selector.select

    def jump(timeout: float | None):
        nonlocal now
        now += timeout or 0.0
        return select(None if timeout is None else 0)

    loop.time, loop._selector.select = lambda: now, jump
