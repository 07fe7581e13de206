"""Lets a new pod wait for a canary, so that its workload rolls only once and its release starts with the new version.

The pod waits without files, and so its application does not start, while the old pods keep serving. A pod of an old
template replaces one that was serving, and starts at once with the settled version.

A workload rolls twice if its new pods could not wait: during a pause, while the canary waits for a user, and if more
pods of a StatefulSet or DaemonSet would be unavailable than its update allows.

A pod's token has only its name, so its workload and its template are read from the API server.
"""

import asyncio
import contextlib
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlencode

import msgspec

from raftsafe.model.errors import Retry
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.lenient import Part, convert
from raftsafe.model.kube.workload import Metadata
from raftsafe.node.base.clock import Clock
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.pending_specs import PendingSpecs
from raftsafe.node.kube import census
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.node.tokens.verify import Workload
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons

UNCERTAIN_WAIT_MS: Final = 30_000
"""How long a pod waits for a spec or a plan, or while it cannot be read. A busy or new leader needs some seconds."""
ABANDONED_MS: Final = 600_000
"""A pod starts after all if the canary has not advanced for this long, as when more are running than a leader follows.
"""
MAX_REMEMBERED_PODS: Final = 20_000
RETRY_SECONDS: Final = 0.1
_SPEC_RETRY_SECONDS: Final = 0.5
_POLLS: Final = 20
_POLL_SECONDS: Final = 0.1
_LOOKUP_SECONDS: Final = 1.0
"""This, the lookup of SafeSecrets and all polls together must be shorter than a sidecar's wait for its WELCOME."""
_MAX_RESPONSE_BYTES: Final = 4 << 20


@dataclass
class Newcomer:
    """A pod that has no files yet, and reads its secrets only at startup."""

    namespace: str
    serviceaccount: str
    name: str
    uid: str
    want: frozenset[str]
    named: frozenset[str]
    since_ms: int
    """When it first asked this node."""
    workload: str = ""
    """namespace/Kind/name, or "" until it has been read."""
    revision: str = ""


def must_wait(record: Record, pod: Newcomer, wall_ms: int) -> bool:
    """Return whether the pod waits for the canary of `record`. Pure."""
    canary = record.trying
    if canary is None or record.deleted or record.awaits_applier or not _takes_part(record, pod):
        return False
    plan = canary.plan
    is_newly_here = wall_ms < pod.since_ms + UNCERTAIN_WAIT_MS
    if plan is None:
        return is_newly_here and wall_ms < record.updated_ms + UNCERTAIN_WAIT_MS
    watches = (each.watched_until_ms for each in plan.participants)
    is_abandoned = wall_ms > max(pod.since_ms, canary.since_ms, *watches) + ABANDONED_MS
    if is_abandoned or plan.admits(f"{pod.namespace}/{pod.name}", pod.uid):
        return False
    account = f"{pod.namespace}/{pod.serviceaccount}"
    delaying = plan.delaying(is_paused=canary.is_paused)
    if not pod.workload:
        return is_newly_here and any(each.account == account for each in delaying)
    own = [each for each in delaying if each.workload == pod.workload]
    return any(each.takes_any_pod or {pod.revision, pod.uid}.isdisjoint(each.old) for each in own)


def _takes_part(record: Record, pod: Newcomer) -> bool:
    """Another team's secret cannot delay a pod that has not asked for it."""
    if not policy.is_granted(record.grants, pod.namespace, pod.serviceaccount):
        return False
    if policy.is_applier(record, pod.namespace, pod.serviceaccount):
        return False
    is_asked_for = policy.asks_for(record.name, pod.namespace, pod.want, pod.named)
    return is_asked_for and policy.uses_secret(record.name, pod.want, pod.named)


class _Pod(Part, frozen=True):
    metadata: Metadata = Metadata()


class _PodList(Part, frozen=True):
    items: tuple[_Pod, ...] = ()


class CanaryGate:
    """Compares new pods with the plans of the running canaries."""

    def __init__(self, api: KubeApi, store: Store, clock: Clock) -> None:
        self._api = api
        self._canaries = store.canaries
        self._specs = PendingSpecs(api, store.get)
        self._clock = clock
        self._waiting: dict[str, Newcomer] = {}
        """By UID, oldest first."""
        self._reading: dict[str, asyncio.Task[None]] = {}
        """By UID. A request outlasts the HELLO that began it, because a busy API server can need several seconds."""

    async def check(self, identity: Workload, hello: m.Hello) -> None:
        """Return once the pod may start, or raise Retry if it must still wait after about two seconds."""
        if not (identity.pod and identity.pod_uid):
            return
        pod = self._waiting.get(identity.pod_uid) or Newcomer(
            identity.namespace,
            identity.serviceaccount,
            identity.pod,
            identity.pod_uid,
            frozenset(hello.want),
            frozenset(hello.named),
            self._clock.wall_ms(),
        )
        is_newly_here = self._clock.wall_ms() < pod.since_ms + UNCERTAIN_WAIT_MS
        if is_newly_here and (pending := await self._specs.first_of(pod.namespace, pod.want | pod.named)):
            self._remember(pod)
            raise Retry(
                f"this pod waits until safe-control has written the new spec of the SafeSecret {pending}",
                code=reasons.CANARY_WAIT,
                hint=f"it starts anyway within {UNCERTAIN_WAIT_MS // 1000} s",
                after=_SPEC_RETRY_SECONDS,
            )
        awaited = self._awaited(pod)
        if awaited and not pod.workload:
            await asyncio.wait([self._reading.get(pod.uid) or self._begin_reading(pod)], timeout=_LOOKUP_SECONDS)
            awaited = self._awaited(pod)
        for _ in range(_POLLS):
            if not awaited:
                break
            await asyncio.sleep(_POLL_SECONDS)
            awaited = self._awaited(pod)
        if not awaited:
            self._waiting.pop(pod.uid, None)
            return
        self._remember(pod)
        raise Retry(
            f"this pod waits while another tries a new version of {awaited}",
            code=reasons.CANARY_WAIT,
            hint=f"follow it: safe rollout status {awaited}",
            after=RETRY_SECONDS,
        )

    def _awaited(self, pod: Newcomer) -> str:
        """Return a secret for whose canary the pod waits, or ""."""
        wall_ms = self._clock.wall_ms()
        return next((record.name for record in self._canaries() if must_wait(record, pod, wall_ms)), "")

    def _remember(self, pod: Newcomer) -> None:
        self._waiting[pod.uid] = pod
        if len(self._waiting) > MAX_REMEMBERED_PODS:
            del self._waiting[next(iter(self._waiting))]

    def _begin_reading(self, pod: Newcomer) -> asyncio.Task[None]:
        task = self._reading[pod.uid] = asyncio.create_task(self._read(pod))
        task.add_done_callback(lambda _: self._reading.pop(pod.uid))
        return task

    async def _read(self, pod: Newcomer) -> None:
        """Fill in the pod's workload and revision, if the API server answers in time."""
        # A node may list pods, but not get one.
        query = urlencode({"limit": census.PODS_PER_PAGE, "fieldSelector": kube_paths.by_name(pod.name)})
        path = f"{kube_paths.PODS.within(pod.namespace)}?{query}"
        with contextlib.suppress(ApiUnavailable, TimeoutError, msgspec.DecodeError):
            async with asyncio.timeout(UNCERTAIN_WAIT_MS / 1000):
                status, _, body = await self._api.request("GET", path, most=_MAX_RESPONSE_BYTES)
            listed = convert(msgspec.json.decode(body), _PodList).items if status == 200 else ()
            for metadata in (each.metadata for each in listed if each.metadata.uid == pod.uid):
                pod.workload = census.group_of(metadata)
                pod.revision = census.revision_of(metadata)
