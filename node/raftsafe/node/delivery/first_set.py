"""Keeps a new pod from starting with a secret that was revoked, deleted or replaced before the pod was created.

A node first confirms with a majority that it is up to date. If it cannot, it refuses the pod, and a sidecar of any
release then tries the other nodes first. A pod that keeps returning has reached no better node. It is served after all,
because a store without a quorum must still let pods start. An applier is not: it would put old values into effect for
all pods.

A new pod may also have to wait for a canary (canary_gate.py).
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from raftsafe.model.errors import Retry
from raftsafe.node.base.clock import Clock
from raftsafe.node.tokens.verify import Workload
from raftsafe.sidecar.wire import messages as m

MAX_WAIT_SECONDS: Final = 12.0
"""How long a pod is sent to other nodes: enough to try each several times, also during an election. With the time until
the pod first reaches this node, it starts within 20 s."""
CONFIRM_TIMEOUT_SECONDS: Final = 1.0
RETRY_SECONDS: Final = 1.0
MAX_REFUSED_PODS: Final = 20_000

Gate = Callable[[Workload, m.Hello], Awaitable[None]]
"""Raises Retry while a new pod must wait."""


class Attempts(NamedTuple):
    """When a pod asked this node while it was not up to date, in monotonic seconds."""

    first: float
    latest: float


class FirstSet:
    """Decides whether this node may give a pod its first files."""

    def __init__(
        self,
        confirm: Callable[[float], Awaitable[bool]],
        stale: Callable[[], bool],
        clock: Clock,
        is_applier: Callable[[str, str, m.Hello], bool] = lambda *_: False,
        gate: Gate | None = None,
    ) -> None:
        """`confirm(timeout)` returns whether this node has applied everything that was committed, or raises Retry.
        `stale()` returns whether it has no quorum or is lagging. `is_applier` takes a namespace and a service account.
        """
        self._gate = gate
        self._is_applier = is_applier
        self._confirm = confirm
        self._stale = stale
        self._clock = clock
        self._refused: dict[tuple[str, str], Attempts] = {}  # by namespace and pod UID, oldest first
        self._latest_check: asyncio.Task[bool] | None = None
        """The most recent check of whether this node is up to date. The next one waits for it."""
        self._queued_check: asyncio.Task[bool] | None = None  # has not asked the leader yet, so new pods can share it

    async def check(self, workload: Workload, hello: m.Hello) -> None:
        """Raise Retry if the pod's application has not started, and the pod should try another node."""
        # A sidecar with a log index has written its files before, so its application may already be running.
        if hello.index and hello.mode != "init":
            return
        if not self._stale() and await self._is_up_to_date():
            self._refused.clear()
            if self._gate and hello.tries_at_startup and not (hello.index or hello.have):
                await self._gate(workload, hello)
            return
        if self._is_applier(workload.namespace, workload.serviceaccount, hello):
            raise Retry(
                "this node has no quorum or is lagging, and an applier must not start with values that were replaced",
                hint="the pod starts when it reaches a node that is up to date",
                after=RETRY_SECONDS,
            )
        # The UID outlives an init container that is restarted because its deadline is shorter than the wait.
        if not self._has_waited((workload.namespace, workload.pod_uid or hello.instance)):
            raise Retry(
                "this node has no quorum or is lagging, so it may have secrets that were revoked or replaced",
                hint=f"if no other node is up to date, this one serves a new pod within {MAX_WAIT_SECONDS:g} s",
                after=RETRY_SECONDS,
            )

    def _has_waited(self, pod: tuple[str, str]) -> bool:
        """Record an attempt, and return whether the pod has waited long enough to be served after all.

        That is the case if its next attempt would come MAX_WAIT_SECONDS or more after its first. The next one is
        estimated from the last interval, because a sidecar takes up to 6 s to give up on each node that hangs.
        """
        now = self._clock.now()
        refused = self._refused
        attempts = refused.get(pod, Attempts(now, now))
        refused[pod] = Attempts(attempts.first, now)
        if len(refused) > MAX_REFUSED_PODS:
            del refused[next(iter(refused))]
        next_attempt = now + (now - attempts.latest)
        return next_attempt - attempts.first >= MAX_WAIT_SECONDS

    async def _is_up_to_date(self) -> bool:
        """Return the result of a check that begins after this call. Pods that start together share one request."""
        if self._queued_check is None:
            self._queued_check = self._latest_check = asyncio.create_task(self._check_after(self._latest_check))
        return await asyncio.shield(self._queued_check)

    async def _check_after(self, previous: asyncio.Task[bool] | None) -> bool:
        """Wait for the previous check to finish, and then ask the leader whether this node is up to date."""
        if previous is not None and not previous.done():
            await asyncio.wait([previous])
        self._queued_check = None
        try:
            return await self._confirm(CONFIRM_TIMEOUT_SECONDS)
        except Retry:
            return False
