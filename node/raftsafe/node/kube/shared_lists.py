"""Shares lists of the API server's objects among all callers, and keeps them for the next ones."""

import asyncio
import contextlib
import math
from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.object_list import ObjectList, Turns

KEEP_LIST_SECONDS: Final = 180.0
"""How long an unused list is kept. It exceeds the longest pause of a canary or a rotation."""


@dataclass
class _SharedList[Item]:
    objects: ObjectList[Item]
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Allows one refresh at a time, so that the callers who wait for it can share the next."""
    began: float = -math.inf
    """When the last successful refresh began."""
    callers: int = 0
    expiry: asyncio.TimerHandle | None = None


class SharedLists[Key: Hashable, Item]:
    """The lists that `create` returns, one for each key. With `keeps_lists`, a later call may read only changes."""

    def __init__(
        self, create: Callable[[Key], ObjectList[Item]], clock: Clock, turns: Turns, *, keeps_lists: bool = True
    ) -> None:
        self._create = create
        self._clock = clock
        self._turns = turns
        self._keeps_lists = keeps_lists
        self._lists: dict[Key, _SharedList[Item]] = {}

    async def items(self, keys: Sequence[Key]) -> list[Item]:
        """Return the items of these lists, as of a time after this call. Raises ApiUnavailable.

        Callers that wait at the same time share their requests.
        """
        called_at = self._clock.now()
        if len(keys) == 1:
            return await self._items_of(keys[0], called_at)
        tasks = [asyncio.create_task(self._items_of(key, called_at)) for key in keys]
        try:
            return [item for listed in await asyncio.gather(*tasks) for item in listed]
        finally:
            for task in tasks:
                task.cancel()

    async def _items_of(self, key: Key, called_at: float) -> list[Item]:
        with self._using(key) as shared:
            async with shared.lock:
                if shared.began <= called_at:
                    began = self._clock.now()
                    await shared.objects.refresh(self._clock, self._turns)
                    shared.began = began
                return shared.objects.items

    @contextlib.contextmanager
    def _using(self, key: Key) -> Iterator[_SharedList[Item]]:
        """Yield a list. After its last caller, it is kept for a while if it can catch up."""
        shared = self._lists[key] = self._lists.get(key) or _SharedList(self._create(key))
        if shared.expiry is not None:
            shared.expiry.cancel()
        shared.callers += 1
        try:
            yield shared
        finally:
            shared.callers -= 1
            if not shared.callers and self._keeps_lists and shared.objects.can_catch_up:
                shared.expiry = asyncio.get_running_loop().call_later(KEEP_LIST_SECONDS, self._lists.pop, key)
            elif not shared.callers:
                del self._lists[key]
