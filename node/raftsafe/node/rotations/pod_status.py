"""Released names, which raftsafe itself no longer uses. Each calls the rule that has replaced it."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from raftsafe.model.kube import pod as kube_pod
from raftsafe.model.kube import timestamps
from raftsafe.node.kube import health as observed_health

Object = Mapping[str, Any]

LOST_WITH_NODE: Final = kube_pod.LOST_WITH_NODE
ENDED_BY_KUBERNETES: Final = kube_pod.ENDED_BY_KUBERNETES
CRASH_LOOP_MS: Final = observed_health.CRASH_LOOP_MS
CRASH_JITTER_MS: Final = observed_health.CRASH_JITTER_MS
milliseconds = timestamps.milliseconds


class PodStatus(NamedTuple):
    """`_health.Health` as a tuple."""

    ready: bool = False
    containers_ready: bool = False
    ready_changed_ms: int = 0
    running: bool = False
    containers_started: bool = False
    leaving: bool = False
    node_restarted: bool = False
    crashes: int = 0
    crashed_ms: int = 0
    last_crash: str = ""
    startup_seconds: float | None = None
    has_readiness_probe: bool = False
    detection_seconds: float = 0.0
    allowed_startup_seconds: float = 0.0
    is_starting: bool = False
    finished: bool = False
    succeeded: bool = False
    looping_until_ms: int = 0

    def is_stable(self, wall_ms: int) -> bool:
        return observed_health.Health(*self).is_stable(wall_ms)

    @property
    def is_up(self) -> bool:
        return observed_health.Health(*self).is_up

    @property
    def is_disrupted(self) -> bool:
        return observed_health.Health(*self).is_disrupted

    @property
    def is_sidecar_down(self) -> bool:
        return False


class _Parsed(PodStatus):
    """The result of `parse` is a tuple that also has this attribute."""

    is_sidecar_down: bool = False


def workload(metadata: Object) -> str:
    """Return Kind/name of the workload that replaces the pod in a rolling update, or ""."""
    found = kube_pod.decode({"metadata": metadata}).metadata.restartable_workload
    return found.kind_and_name if found else ""


def parse(pod: Object) -> PodStatus | None:
    """Summarize the status of a Pod object's application containers. Return None if the object has no status."""
    decoded = kube_pod.decode(pod)
    if (health := observed_health.of(decoded, observed_health.probe_times(decoded))) is None:
        return None
    status = _Parsed(*(getattr(health, name) for name in PodStatus._fields))
    status.is_sidecar_down = health.is_sidecar_down
    return status
