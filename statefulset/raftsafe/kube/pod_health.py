"""Reduces a pod to when its application was healthy, and how it last crashed. Pure.

All containers but raftsafe's count, including init containers and native sidecars. Times are Unix milliseconds.
"""

from typing import Final, NamedTuple

from raftsafe.model.kube import pod as kube_pod
from raftsafe.model.kube import pods, weight
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.pod import ContainerStatus, Pod
from raftsafe.model.kube.timestamps import milliseconds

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
    decoded = kube_pod.decode(pod)
    metadata = decoded.metadata
    workload = decoded.metadata.workload
    containers = [container for container in decoded.spec.all_containers if not container.is_ours]
    states = decoded.status.of(containers)
    starts = [each.started_ms for each in states if each.state.running]
    crashes = [(crash, each) for each in states if (crash := _last_crash(each))]
    last = max((crash for crash, _ in crashes), default=None)
    variables = pods.variables(decoded, "")
    is_heavy = weight.is_heavy(variables)
    return PodHealth(
        namespace=metadata.namespace,
        name=metadata.name,
        uid=metadata.uid,
        workload=weight.shortened(f"{workload.kind} {workload.name}"),
        program=hash(tuple((container.image, container.command, container.args) for container in containers)),
        digests=tuple(map(_digest, states[:_MAX_DIGESTS])),
        reloads=_reloads(decoded) and not is_heavy,
        variables=frozenset() if is_heavy else variables,
        created_ms=decoded.created_ms,
        started_ms=min(starts, default=0),
        restarted_ms=max(starts, default=0),
        healthy_since_ms=_healthy_since_ms(decoded, last),
        crashes=sum(each.restart_count + (not each.state.running) for _, each in crashes),
        crash=last,
        leaving=decoded.is_terminating or decoded.status.has_ended,
        at_ms=now_ms,
    )


def _reloads(pod: Pod) -> bool:
    notify = pods.notify_kind(pod, "")
    return notify in ("signal", "http") or (notify == "none" and pods.verifies(pod, ""))


def _digest(container: ContainerStatus) -> str:
    return container.image_id.rpartition("@")[2]


def _healthy_since_ms(pod: Pod, crash: Crash | None) -> int | None:
    ready = pod.status.condition("Ready")
    if not ready.is_true or pod.is_terminating:
        return None
    return max(ready.changed_ms, crash.ended_ms + STABLE_MS) if crash else ready.changed_ms


def _last_crash(container: ContainerStatus) -> Crash | None:
    """Return a container's last failed run. Exit code 0 is a failure only if the container is then restarted."""
    stopped = container.state.terminated
    ended = stopped or container.last_state.terminated
    if not ended or (stopped and not stopped.exit_code) or ended.is_lost_with_node or ended.is_out_of_memory:
        return None
    ended_ms = milliseconds(ended.finished_at)
    started_ms = milliseconds(ended.started_at) or ended_ms
    return Crash(ended_ms, started_ms, container.name, ended.exit_code, _digest(container))
