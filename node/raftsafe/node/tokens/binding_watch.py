"""Watches the pods and service accounts that tokens are bound to, so that the tokens need no periodic reviews.

A watch covers the whole cluster, so it only runs on a node with enough streams to make it cheaper than their reviews.
A throttled request is repeated. After any other failure both resources are listed again, because after etcd is restored
from a backup, a watch from a later resourceVersion misses changes without an error.

A node stops watching below half the threshold at which it starts. Tokens that are bound to a Secret, to a Kubernetes
node or to no object keep their periodic reviews. So do those whose pod or service account has a deletionTimestamp, or
is not in the lists, and all tokens while the watches fail or lag.

A node starts to watch at 100 streams, unless the cluster has more than 100 pods or 100 service accounts for each
stream. With working watches, a deleted pod's stream is closed within 6 s. Without them, that takes up to a minute for
4,000 streams, and longer for more, because a node sends at most 100 reviews a second. The API server itself may accept
the token for another 10 s, or 60 s while the pod is being deleted.
"""

import asyncio
import enum
import logging
from collections.abc import Callable, Set
from typing import Final

from raftsafe.node.base.clock import Clock
from raftsafe.node.base.ticks import next_tick
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.tokens.resource_watch import Presence, ResourceWatch, TooManyObjects
from raftsafe.node.tokens.verify import PodBinding

MIN_STREAMS: Final = 100
"""The number of streams at which a node starts watching. Fewer cause under three reviews per second."""
MAX_OBJECTS_PER_STREAM: Final = 100
"""A node does not start watching if the cluster has more pods or service accounts than this for each of its streams."""
CHECK_SECONDS: Final = 2.0
"""How often a node counts its streams, to decide whether to watch."""
INITIAL_BACKOFF_SECONDS: Final = 2.0
"""The longest pause after the first failure. It doubles with each further failure."""
MAX_BACKOFF_SECONDS: Final = 120.0
STABLE_SECONDS: Final = 600.0
"""The backoff starts over after an attempt that lasted this long."""

_PRECEDENCE: Final = (Presence.DELETED, Presence.ABSENT, Presence.UNKNOWN, Presence.TERMINATING, Presence.LIVE)
"""If a token's pod and service account differ in presence, the earlier one here applies to the token."""

log = logging.getLogger("node.tokens")


class WatchState(enum.StrEnum):
    """The state of the watches, as the metrics report it. Only WORKING replaces reviews."""

    OFF = "off"
    """This node has too few streams."""
    STARTING = "starting"
    WORKING = "working"
    FAILING = "failing"


class BindingWatch:
    """Runs the watches of pods and service accounts while they are worthwhile. Call `start`, and `stop` at the end.

    It closes `api`, which must not be shared: a connection error of any request ends all requests of a client.
    """

    def __init__(self, api: KubeApi, clock: Clock) -> None:
        self._api = api
        self._clock = clock
        self._pods = ResourceWatch("pods", api, clock)
        self._accounts = ResourceWatch("serviceaccounts", api, clock)
        self._count_streams: Callable[[], int] = lambda: 0
        self._streams_needed = MIN_STREAMS
        """The number of streams at which the watches start. They stop below half of it."""
        self._state_unless_current = WatchState.OFF
        """The state to report while the objects are not known."""
        self._logged_failure = ""
        """The last failure that was logged since the watches last worked."""
        self._task: asyncio.Task[None] | None = None

    @property
    def state(self) -> WatchState:
        if self._pods.is_throttled or self._accounts.is_throttled:
            return WatchState.FAILING
        return WatchState.WORKING if self._pods.is_current and self._accounts.is_current else self._state_unless_current

    def presence(self, binding: PodBinding) -> Presence:
        """Return what the watches show about a token's pod and service account."""
        pod = self._pods.presence(binding.pod_uid, binding.issued)
        account = self._accounts.presence(binding.serviceaccount_uid, binding.issued)
        return pod if pod is account else min(pod, account, key=_PRECEDENCE.index)

    def report_to(self, on_not_live: Callable[[Set[str]], None]) -> None:
        """Have this function called with the UIDs of the objects that are terminating, deleted or forgotten."""
        self._pods.on_not_live = self._accounts.on_not_live = on_not_live

    def start(self, count_streams: Callable[[], int]) -> None:
        """Start in the background. `count_streams()` returns the number of this node's open streams."""
        self._count_streams = count_streams
        self._task = asyncio.create_task(self._run(), name="binding-watch")

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        await self._api.close()

    async def _run(self) -> None:
        """Watch whenever this node has enough streams, and back off after a failure."""
        backoff = INITIAL_BACKOFF_SECONDS
        while True:
            while self._count_streams() < self._streams_needed:
                self._state_unless_current = WatchState.OFF
                await next_tick(CHECK_SECONDS)
            started_at = self._clock.now()
            await self._attempt()
            if self._clock.now() - started_at >= STABLE_SECONDS:
                backoff = INITIAL_BACKOFF_SECONDS
            await asyncio.sleep(self._clock.uniform(0.5 * backoff, backoff))
            backoff = min(MAX_BACKOFF_SECONDS, 2 * backoff)

    async def _attempt(self) -> None:
        """List and watch both resources, until that fails or is no longer worthwhile."""
        if self._state_unless_current is WatchState.OFF:
            self._state_unless_current = WatchState.STARTING
        try:
            async with asyncio.TaskGroup() as group:
                followers = []
                # Service accounts come first: a role may forbid that list, but allow the much longer one.
                for watch in (self._accounts, self._pods):
                    await watch.list(MAX_OBJECTS_PER_STREAM * self._count_streams())
                    followers.append(group.create_task(watch.follow()))
                await self._wait_until_not_worthwhile()
                for follower in followers:
                    follower.cancel()
        except ExceptionGroup as errors:
            self._report(errors.exceptions[0])
        else:
            self._state_unless_current = WatchState.OFF
        finally:
            self._pods.reset()
            self._accounts.reset()

    async def _wait_until_not_worthwhile(self) -> None:
        """Wait until this node has too few streams for the size of the cluster. Log when the watches start to work."""
        has_worked = False
        while 2 * self._count_streams() >= self._streams_needed:
            await asyncio.sleep(CHECK_SECONDS)
            self._streams_needed = _streams_needed_for(max(len(self._pods), len(self._accounts)))
            if not has_worked and self.state is WatchState.WORKING:
                log.info("watching %d pods and %d service accounts", len(self._pods), len(self._accounts))
                has_worked = True
                self._logged_failure = ""
                self._state_unless_current = WatchState.FAILING

    def _report(self, error: Exception) -> None:
        """Record and log why an attempt ended."""
        if isinstance(error, TooManyObjects):
            self._streams_needed = _streams_needed_for(error.count)
            self._state_unless_current = WatchState.OFF
            return
        self._state_unless_current = WatchState.FAILING
        # The message of an unexpected exception could quote a response.
        reason = error.reason if isinstance(error, ApiUnavailable) else type(error).__name__
        if reason != self._logged_failure:
            self._logged_failure = reason
            log.warning("tokens are reviewed periodically, because a watch on the API server failed: %s", reason)


def _streams_needed_for(objects: int) -> int:
    """Return how many streams make it worthwhile to watch this number of objects."""
    return max(MIN_STREAMS, objects // MAX_OBJECTS_PER_STREAM + 1)
