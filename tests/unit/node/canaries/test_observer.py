"""How often a canary queries the API server."""

import asyncio
from types import SimpleNamespace
from typing import Any

from raftsafe.node.canaries.observer import MAX_PAUSE_SECONDS, PodObserver

from ....fakes.manual_clock import ManualClock
from .cluster import Cluster


def test_a_canary_that_waits_for_days_rarely_asks_and_speeds_up_when_a_pod_changes() -> None:
    cluster, clock = Cluster(), ManualClock()
    pending = cluster.create("web-0")
    cluster.put(b"two", canary=True)
    api: Any = SimpleNamespace(request=cluster._list, may_restart=cluster._may_restart, may_evict=cluster._may_evict)
    observer = PodObserver(api, "raftsafe", clock)

    async def count_lists(steps: int, seconds: float = 1.0) -> int:
        began = {observer.latest(cluster.record, ()).began}
        for _ in range(steps):
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})
            clock.seconds += seconds
            began.add(observer.latest(cluster.record, ()).began)
        return len(began) - 1

    async def run() -> None:
        assert await count_lists(10) == 10
        await count_lists(2, seconds=86_400)
        assert 9 <= await count_lists(300) <= 11
        pending.start()
        await count_lists(int(MAX_PAUSE_SECONDS) + 2)
        assert await count_lists(10) == 10

    asyncio.run(run())
