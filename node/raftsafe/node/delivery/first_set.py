"""Keeps a new pod from starting with a secret that was revoked, deleted or replaced before the pod was created.

A node first confirms with a majority that it is up to date. If it cannot, it refuses the pod, and a sidecar of any
release then tries the other nodes first. A pod that keeps returning has reached no better node. It is served after all,
because a store without a quorum must still let pods start. An applier is not: it would put old values into effect for
all pods.

A new pod also waits while the leader may be about to admit it to a canary.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, NamedTuple
from urllib.parse import urlencode

import msgspec

from raftsafe.model.errors import Retry
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.lenient import Part, convert
from raftsafe.model.kube.timestamps import milliseconds
from raftsafe.model.kube.workload import Metadata
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.store.records import Record
from raftsafe.node.tokens.verify import Workload
from raftsafe.sidecar.wire import messages as m

MAX_WAIT_SECONDS: Final = 12.0
"""How long a pod is sent to other nodes: enough to try each several times, also during an election. With the time until
the pod first reaches this node, it starts within 20 s."""
CONFIRM_TIMEOUT_SECONDS: Final = 1.0
RETRY_SECONDS: Final = 1.0
MAX_REFUSED_PODS: Final = 20_000
MAX_ADMISSION_SECONDS: Final = 30.0
"""How long a pod waits for a canary. A busy or new leader needs seconds, and a pod that it misses costs an eviction."""
_ADMISSION_POLLS: Final = 20
_ADMISSION_POLL_SECONDS: Final = 0.1
_LOOKUP_SECONDS: Final = 1.0
"""This and all polls together must be shorter than the time that a sidecar waits for its WELCOME."""
_MAX_RESPONSE_BYTES: Final = 4 << 20


class Attempts(NamedTuple):
    """When a pod asked this node while it was not up to date, in monotonic seconds."""

    first: float
    latest: float


class _Pod(Part, frozen=True):
    metadata: Metadata = Metadata()


class _PodList(Part, frozen=True):
    items: tuple[_Pod, ...] = ()


class Newcomers:
    """Compares new pods with the vacancies of the secrets that `canaries` returns.

    A pod's token has only its name, which can also fit a workload with a shorter name. And a pod that was created
    before the vacancy opened, such as the replacement after an undo, cannot fill it. The API server knows both.
    """

    def __init__(self, api: KubeApi, canaries: Callable[[], Iterable[Record]]) -> None:
        self._api = api
        self._canaries = canaries

    async def can_fill_vacancy(self, namespace: str, pod: str, uid: str) -> bool:
        """Return whether the leader could admit this pod. If the pod cannot be read, that is assumed."""
        metadata = await self._read(namespace, pod, uid)
        if metadata is None:
            return True
        workload = f"{namespace}/{metadata.canary_workload.kind_and_name}"
        created_ms = milliseconds(metadata.creation_timestamp)
        first_pods = (first for record in self._canaries() if record.trying for first in record.trying.first_pods)
        return any(
            first.is_vacant and first.workload == workload and created_ms > first.after_ms for first in first_pods
        )

    async def _read(self, namespace: str, pod: str, uid: str) -> Metadata | None:
        # A node may list pods, but not get one.
        path = f"{kube_paths.PODS.within(namespace)}?{urlencode({'fieldSelector': kube_paths.by_name(pod)})}"
        with contextlib.suppress(ApiUnavailable, TimeoutError, msgspec.DecodeError):
            async with asyncio.timeout(_LOOKUP_SECONDS):
                status, _, body = await self._api.request("GET", path, most=_MAX_RESPONSE_BYTES)
            if status == 200:
                listed = convert(msgspec.json.decode(body), _PodList).items
                return next((each.metadata for each in listed if each.metadata.uid == uid), None)
        return None


class FirstSet:
    """Decides whether this node may give a pod its first files."""

    def __init__(
        self,
        confirm: Callable[[float], Awaitable[bool]],
        stale: Callable[[], bool],
        clock: Clock,
        is_applier: Callable[[str, str, m.Hello], bool] = lambda *_: False,
        awaits_first_pod: Callable[[str, str, str, str], bool] = lambda *_: False,
        can_fill_vacancy: Callable[[str, str, str], Awaitable[bool]] | None = None,
    ) -> None:
        """`confirm(timeout)` returns whether this node has applied everything that was committed, or raises Retry.
        `stale()` returns whether it has no quorum or is lagging. `is_applier` takes a namespace and a service account,
        and `awaits_first_pod` also the name and the UID of a pod. `can_fill_vacancy` takes a pod's namespace, name and
        UID. It is more exact, and slower.
        """
        self._can_fill_vacancy = can_fill_vacancy
        self._is_applier = is_applier
        self._awaits_first_pod = awaits_first_pod
        self._confirm = confirm
        self._stale = stale
        self._clock = clock
        self._refused: dict[tuple[str, str], Attempts] = {}  # by namespace and pod UID, oldest first
        self._unadmitted: dict[tuple[str, str], Attempts] = {}  # the same for pods that wait for a canary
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
            if hello.tries_at_startup and not (hello.index or hello.have):
                await self._wait_for_admission(workload)
            return
        if self._is_applier(workload.namespace, workload.serviceaccount, hello):
            raise Retry(
                "this node has no quorum or is lagging, and an applier must not start with values that were replaced",
                hint="the pod starts when it reaches a node that is up to date",
                after=RETRY_SECONDS,
            )
        # The UID outlives an init container that is restarted because its deadline is shorter than the wait.
        if not self._has_waited(self._refused, (workload.namespace, workload.pod_uid or hello.instance)):
            raise Retry(
                "this node has no quorum or is lagging, so it may have secrets that were revoked or replaced",
                hint=f"if no other node is up to date, this one serves a new pod within {MAX_WAIT_SECONDS:g} s",
                after=RETRY_SECONDS,
            )

    async def _wait_for_admission(self, workload: Workload) -> None:
        """Wait until a canary has decided whether this is the first pod of its workload. Raises Retry."""
        if not (workload.pod and workload.pod_uid):
            return
        pod = workload.namespace, workload.serviceaccount, workload.pod, workload.pod_uid
        if not self._awaits_first_pod(*pod):
            return
        # The leader evicts no pod while one is starting, so a pod that waited in vain would delay the canary too.
        can_fill_vacancy = self._can_fill_vacancy
        if can_fill_vacancy and not await can_fill_vacancy(workload.namespace, workload.pod, workload.pod_uid):
            return
        for _ in range(_ADMISSION_POLLS):
            if not self._awaits_first_pod(*pod):
                return
            await asyncio.sleep(_ADMISSION_POLL_SECONDS)
        if not self._has_waited(self._unadmitted, (workload.namespace, workload.pod_uid), MAX_ADMISSION_SECONDS):
            raise Retry(
                "a canary is choosing the pod that tries a new version first",
                hint=f"after {MAX_ADMISSION_SECONDS:g} s, this pod starts with the previous version",
                after=RETRY_SECONDS,
            )

    def _has_waited(
        self, refused: dict[tuple[str, str], Attempts], pod: tuple[str, str], seconds: float = MAX_WAIT_SECONDS
    ) -> bool:
        """Record an attempt in `refused`, and return whether the pod has waited long enough to be served after all.

        That is the case if its next attempt would come `seconds` or more after its first. The next attempt is
        estimated from the last interval, because a sidecar takes up to 6 s to give up on each node that hangs.
        """
        now = self._clock.now()
        attempts = refused.get(pod, Attempts(now, now))
        refused[pod] = Attempts(attempts.first, now)
        if len(refused) > MAX_REFUSED_PODS:
            del refused[next(iter(refused))]
        next_attempt = now + (now - attempts.latest)
        return next_attempt - attempts.first >= seconds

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
