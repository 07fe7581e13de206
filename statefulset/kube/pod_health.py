"""Reduces a pod to when its application was healthy, and how it last crashed. Pure.

All containers but raftsafe's count, including init containers and native sidecars. Times are Unix milliseconds.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from node.model import pods, weight
from node.model._workload import workload_of
from statefulset.kube import pod_status
from statefulset.kube.pod_status import Document, ms

OTHER_CAUSES: Final = ("Unknown", "ContainerStatusUnknown", "OOMKilled")
"""The kubelet's reasons for a container that ended with its Kubernetes node, or for lack of memory."""
STABLE_MS: Final = 300_000
"""How long after a crash a Ready pod counts as healthy again."""
RECOVERY_MARGIN_MS: Final = 20_000
_MAX_DIGESTS: Final = 128


class Crash(NamedTuple):
    """The last failed run of a container."""

    ended_ms: int
    started_ms: int
    container: str
    exit_code: int
    digest: str
    """The digest of its image, or "" if unknown."""

    @property
    def lifetime_ms(self) -> int:
        return self.ended_ms - self.started_ms


class PodHealth(NamedTuple):
    """One observation of a pod."""

    namespace: str
    name: str
    uid: str
    workload: str
    """Its kind and name, such as "Deployment web"."""
    program: int
    """A hash of its containers' images, commands and arguments."""
    digests: tuple[str, ...]
    """The digests of its images, which differ if a tag has moved."""
    reloads: bool
    """Its running application is notified of new files, or checked with them."""
    variables: frozenset[str]
    """The secrets that it reads as environment variables."""
    created_ms: int
    started_ms: int
    """When the oldest of its running containers started."""
    restarted_ms: int
    """When the youngest did."""
    healthy_since_ms: int | None
    """None unless it is Ready. After a recent crash, this is in the future."""
    crashes: int
    crash: Crash | None
    leaving: bool
    at_ms: int
    """Until when the observation holds."""

    @property
    def healthy_ms(self) -> int:
        """How long it has been healthy; 0 if it is not."""
        return 0 if self.healthy_since_ms is None else max(0, self.at_ms - self.healthy_since_ms)

    @property
    def is_crashing(self) -> bool:
        """Whether it has crashed and not recovered. A program that fails late is Ready between its crashes."""
        if self.crash is None or self.leaving:
            return False
        running_ms = self.at_ms - max(self.restarted_ms, self.crash.ended_ms)
        # The kubelet restarts a container within STABLE_MS, so an older crash does not explain an unready pod.
        margin_ms = RECOVERY_MARGIN_MS + (STABLE_MS if self.healthy_since_ms is None else 0)
        return running_ms < 2 * self.crash.lifetime_ms + margin_ms


def observe(pod: Document, now_ms: int) -> PodHealth:
    """Summarize a Pod object. With too many variables to keep, it counts as reading every secret only at startup."""
    metadata = pod["metadata"]
    workload = workload_of(metadata)
    containers, states = _application(pod)
    crashes = [(crash, state) for state in states if (crash := _last_crash(state))]
    last = max((crash for crash, _ in crashes), default=None)
    variables = pods.variables(pod, "")
    is_heavy = weight.is_heavy(variables)
    return PodHealth(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata.get("uid", ""),
        workload=weight.shortened(f"{workload.kind} {workload.name}"),
        program=hash(str([[container.get(key) for key in ("image", "command", "args")] for container in containers])),
        digests=tuple(map(_digest, states[:_MAX_DIGESTS])),
        reloads=_reloads(pod) and not is_heavy,
        variables=frozenset() if is_heavy else variables,
        created_ms=ms(metadata.get("creationTimestamp")),
        started_ms=min(_starts(states), default=0),
        restarted_ms=max(_starts(states), default=0),
        healthy_since_ms=_healthy_since_ms(pod, last),
        crashes=sum(state.get("restartCount", 0) + (not _details(state, "state", "running")) for _, state in crashes),
        crash=last,
        leaving=bool(metadata.get("deletionTimestamp")) or pod_status.ended(pod),
        at_ms=now_ms,
    )


def _application(pod: Document) -> tuple[list[Document], list[Document]]:
    """Return the application's containers and their statuses."""
    spec, status = pod.get("spec") or {}, pod.get("status") or {}
    containers = [
        container
        for container in (*spec.get("initContainers", ()), *spec.get("containers", ()))
        if not pods.is_ours(container)
    ]
    names = {container.get("name") for container in containers}
    states = (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ()))
    return containers, [state for state in states if state["name"] in names]


def _reloads(pod: Document) -> bool:
    notify = pods.notify_kind(pod, "")
    return notify in ("signal", "http") or (notify == "none" and pods.verifies(pod, ""))


def _details(state: Document, which: str, kind: str) -> Document:
    return (state.get(which) or {}).get(kind) or {}


def _digest(state: Document) -> str:
    return str(state.get("imageID", "")).rpartition("@")[2]


def _starts(states: Sequence[Document]) -> list[int]:
    return [ms(running.get("startedAt")) for state in states if (running := _details(state, "state", "running"))]


def _healthy_since_ms(pod: Document, crash: Crash | None) -> int | None:
    if not pod_status.ready(pod):
        return None
    ready_ms = ms(pod_status.condition(pod, "Ready").get("lastTransitionTime"))
    return max(ready_ms, crash.ended_ms + STABLE_MS) if crash else ready_ms


def _last_crash(state: Document) -> Crash | None:
    """Return a container's last failed run. Exit code 0 is a failure only if the container is then restarted."""
    stopped = _details(state, "state", "terminated")
    ended = stopped or _details(state, "lastState", "terminated")
    if not ended or stopped.get("exitCode") == 0 or ended.get("reason") in OTHER_CAUSES:
        return None
    ended_ms = ms(ended.get("finishedAt"))
    started_ms = ms(ended.get("startedAt")) or ended_ms
    return Crash(ended_ms, started_ms, state["name"], ended.get("exitCode", 0), _digest(state))


# Released names, which raftsafe itself no longer uses.


def workload_name(metadata: Document) -> str:
    """Return the kind and name of the pod's workload, or of the pod if it has none."""
    workload = workload_of(metadata)
    return f"{workload.kind} {workload.name}"
