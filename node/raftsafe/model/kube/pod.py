"""Declares what the nodes, safe-control and `safe` read of a pod that they observe. Pure.

A decoded pod is as large as its team makes it, so keep only a summary of it, within the limit of weight.py. The webhook
changes pods, and so works on the whole objects.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Annotated, Any, Final

from msgspec import Meta, field

from raftsafe.model.kube.lenient import Part, convert
from raftsafe.model.kube.timestamps import milliseconds
from raftsafe.model.kube.workload import Metadata

LOST_WITH_NODE: Final = ("Unknown", "ContainerStatusUnknown")
"""The reasons that the kubelet gives for a container that ended because its Kubernetes node did."""
OUT_OF_MEMORY: Final = "OOMKilled"
ENDED_BY_KUBERNETES: Final = ("Evicted", "Terminated", "NodeShutdown", "Shutdown", "NodeLost", "Preempting")
"""The reasons in the status of a pod that has failed through no fault of its application."""
_GATE: Final = "raftsafe-init"
"""The init container that waits for a native sidecar's files. In the other modes, a sidecar has this name. If the pod
has a container of its own with that name, a number is appended."""

_Count = Annotated[int, Meta(ge=0, lt=1 << 31)]
_Seconds = Annotated[float, Meta(ge=-(2.0**63), le=2.0**63)]


class Variable(Part, frozen=True):
    name: str = ""
    value: str = ""


class Mount(Part, frozen=True):
    name: str = ""
    mount_path: str = ""
    sub_path: str = ""
    sub_path_expr: str = ""


class Probe(Part, frozen=True):
    """The defaults are those of Kubernetes."""

    initial_delay_seconds: _Seconds = 0
    period_seconds: _Seconds = 10
    timeout_seconds: _Seconds = 1
    failure_threshold: _Count = 3
    termination_grace_period_seconds: _Seconds | None = None
    tcp_socket: Part | None = None


class Sleep(Part, frozen=True):
    seconds: _Seconds = 0


class Hook(Part, frozen=True):
    sleep: Sleep | None = None


class Lifecycle(Part, frozen=True):
    post_start: Hook | None = None
    pre_stop: Hook | None = None


class Port(Part, frozen=True):
    name: str = ""
    container_port: _Count = 0
    protocol: str = "TCP"


class Container(Part, frozen=True):
    name: str = ""
    image: str = ""
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    env: tuple[Variable, ...] = ()
    volume_mounts: tuple[Mount, ...] = ()
    restart_policy: str = ""
    readiness_probe: Probe | None = None
    liveness_probe: Probe | None = None
    startup_probe: Probe | None = None
    lifecycle: Lifecycle = Lifecycle()
    ports: tuple[Port, ...] = ()

    def port_number(self, port: str) -> int | None:
        """Return the number of the TCP port that it declares with this name or number, if any."""
        for each in self.ports:
            if each.protocol == "TCP" and port in (each.name, str(each.container_port)):
                return each.container_port
        return None

    @property
    def is_native_sidecar(self) -> bool:
        """Whether an init container keeps running."""
        return self.restart_policy == "Always"

    @property
    def target(self) -> str | None:
        """The directory to which raftsafe's sidecar writes, or None for any other container."""
        return next((variable.value for variable in self.env if variable.name == "SAFE_TARGET"), None)

    @property
    def has_hold(self) -> bool:
        """Whether it is raftsafe's sidecar in a pod with `hold=yes`."""
        return self.target is not None and Variable(name="SAFE_HOLD", value="true") in self.env

    @property
    def is_injected_init(self) -> bool:
        """Whether it fetches the pod's first files or waits for them, and does not just have that name."""
        if not re.fullmatch(rf"{_GATE}(-\d+)?", self.name):
            return False
        return any("safe-sidecar" in word for word in (*self.command, *self.args)) or self.target is not None

    @property
    def is_ours(self) -> bool:
        """Whether it is raftsafe's sidecar or waits for one, and so is no part of the application."""
        return self.name == _GATE or self.is_injected_init or self.target is not None


class ReadinessGate(Part, frozen=True):
    condition_type: str = ""


class Spec(Part, frozen=True):
    service_account_name: str = ""
    node_name: str = ""
    priority: int = 0
    restart_policy: str = "Always"
    termination_grace_period_seconds: _Seconds = 30
    init_containers: tuple[Container, ...] = ()
    containers: tuple[Container, ...] = ()
    readiness_gates: tuple[ReadinessGate, ...] = ()

    @property
    def account(self) -> str:
        return self.service_account_name or "default"

    @property
    def all_containers(self) -> tuple[Container, ...]:
        return *self.init_containers, *self.containers

    @property
    def lasting_containers(self) -> tuple[Container, ...]:
        """Its main containers and its native sidecars."""
        return *self.containers, *(each for each in self.init_containers if each.is_native_sidecar)


class Waiting(Part, frozen=True):
    reason: str = ""


class Running(Part, frozen=True):
    started_at: str | None = None


class Terminated(Part, frozen=True):
    exit_code: int = 0
    reason: str = ""
    started_at: str | None = None
    finished_at: str | None = None

    @property
    def is_lost_with_node(self) -> bool:
        return self.reason in LOST_WITH_NODE

    @property
    def is_out_of_memory(self) -> bool:
        """A canary counts this as a crash. The report of crashes blames no version for it."""
        return self.reason == OUT_OF_MEMORY


class State(Part, frozen=True):
    waiting: Waiting | None = None
    running: Running | None = None
    terminated: Terminated | None = None


class ContainerStatus(Part, frozen=True):
    name: str = ""
    image_id: str = field(default="", name="imageID")
    ready: bool = False
    started: bool | None = None
    restart_count: _Count = 0
    state: State = State()
    last_state: State = State()

    @property
    def started_ms(self) -> int:
        """Since when it runs; 0 if it does not."""
        return milliseconds(self.state.running.started_at) if self.state.running else 0


class Condition(Part, frozen=True):
    type: str = ""
    status: str = ""
    reason: str = ""
    last_transition_time: str | None = None

    @property
    def is_true(self) -> bool:
        return self.status == "True"

    @property
    def changed_ms(self) -> int:
        return milliseconds(self.last_transition_time)


class Status(Part, frozen=True):
    phase: str = ""
    reason: str = ""
    conditions: tuple[Condition, ...] = ()
    init_container_statuses: tuple[ContainerStatus, ...] = ()
    container_statuses: tuple[ContainerStatus, ...] = ()

    def condition(self, kind: str) -> Condition:
        """Return the condition of this type, or an empty one."""
        return next((each for each in self.conditions if each.type == kind), Condition())

    def of(self, containers: Iterable[Container]) -> list[ContainerStatus]:
        """Return the statuses of these containers."""
        names = {container.name for container in containers}
        return [each for each in (*self.init_container_statuses, *self.container_statuses) if each.name in names]

    @property
    def has_ended(self) -> bool:
        """Whether none of the pod's containers will run again."""
        return self.phase in ("Succeeded", "Failed")

    @property
    def is_abandoned(self) -> bool:
        """Whether it shows that the pod's Kubernetes node is NotReady.

        The node controller then sets Ready to False without a reason, and leaves ContainersReady true. A kubelet always
        gives a reason (kubernetes, MarkPodsNotReady).
        """
        ready = self.condition("Ready")
        return ready.status == "False" and not ready.reason and self.condition("ContainersReady").is_true


class Pod(Part, frozen=True):
    """A pod, or a pod template."""

    metadata: Metadata = Metadata()
    spec: Spec = Spec()
    status: Status = Status()

    @property
    def created_ms(self) -> int:
        return milliseconds(self.metadata.creation_timestamp)

    @property
    def is_terminating(self) -> bool:
        return bool(self.metadata.deletion_timestamp)

    @property
    def is_stopped(self) -> bool:
        """Whether it is being deleted, or is or was evicted."""
        was_ended = self.status.reason in ENDED_BY_KUBERNETES
        return was_ended or self.is_terminating or self.status.condition("DisruptionTarget").is_true

    @property
    def is_held(self) -> bool:
        """Whether its application runs, and a sidecar with `hold=yes` has not let it become Ready yet.

        Such a sidecar is also unready for a moment after its own restart. The pod's readiness has then changed since
        the application started.
        """
        sidecars = self.status.of(each for each in self.spec.lasting_containers if each.has_hold)
        if all(each.ready for each in sidecars):
            return False
        applications = self.status.of(each for each in self.spec.containers if not each.is_ours)
        unready_since_ms = self.status.condition("Ready").changed_ms
        return any(each.state.running and unready_since_ms <= each.started_ms for each in applications)

    @property
    def is_sidecar_down(self) -> bool:
        """Whether a long-running sidecar of raftsafe is not ready, for another reason than a hold."""
        sidecars = (each for each in self.spec.lasting_containers if each.target is not None)
        if self.is_held:
            return not all(each.state.running for each in self.status.of(sidecars))
        return not all(each.ready for each in self.status.of(sidecars))


AnyPod = Pod | Mapping[str, Any]
"""A decoded pod, or one as the API server returns it, for a caller that reads only one thing of it."""


def decode(pod: AnyPod) -> Pod:
    """Return the pod as a struct, which costs nothing if it is one. This never fails."""
    return convert(pod, Pod)
