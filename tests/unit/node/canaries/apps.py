"""A model of Kubernetes' controllers of Deployments, StatefulSets and DaemonSets."""

import dataclasses
import itertools
import math
from collections import Counter
from typing import TYPE_CHECKING, Any

from .pods import Pod, Template
from .world import NAME

if TYPE_CHECKING:
    from .cluster import Cluster

SHAPES: dict[str, dict[str, Any]] = {
    "rolling": {},
    "recreate": {"strategy": {"type": "Recreate"}},
    "stateful": {"kind": "StatefulSet"},
    "parallel": {"kind": "StatefulSet", "podManagementPolicy": "Parallel"},
    "daemon": {"kind": "DaemonSet"},
}
_TEMPLATE_FIELDS = {field.name for field in dataclasses.fields(Template)}


class App:
    """A workload. `settings` are fields of its Template or of its spec. Any other `kind` keeps the pods that it has."""

    def __init__(
        self,
        cluster: Cluster,
        name: str = "web",
        replicas: int = 3,
        kind: str = "Deployment",
        account: str = "default",
        **settings: Any,
    ) -> None:
        self.cluster = cluster
        self.namespace, _, self.name = (name if "/" in name else f"shop/{name}").partition("/")
        self.kind = kind
        self.account = account
        self.template = Template(**{key: value for key, value in settings.items() if key in _TEMPLATE_FIELDS})
        self.spec = {key: value for key, value in settings.items() if key not in _TEMPLATE_FIELDS}
        self.spec["replicas"] = replicas
        self.generation = 1
        self.status: dict[str, int] = {}
        self.listed: list[Pod] = []
        self.created: list[Pod] = []
        self.restarts = 0
        """How often safe-control has changed its template."""
        self.fewest_ready = replicas
        self.can_create = self.can_schedule = True
        self.grace_seconds = 3.0
        self.missing: tuple[str, ...] = ()
        """The secrets that a new pod would wait for."""
        self._serial = itertools.count()
        self._revisions: dict[Template, str] = {}
        self._first_template = self.template
        self._sizes = {self.template: replicas}
        """The replicas of a Deployment's ReplicaSets, oldest first."""
        self._scaled_to = replicas
        cluster.apps.append(self)
        if not self.is_restartable:
            for _ in range(replicas):
                self.add_pod()

    def __repr__(self) -> str:
        return self.full_name

    @property
    def is_restartable(self) -> bool:
        return self.kind in ("Deployment", "StatefulSet", "DaemonSet")

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.kind}/{self.name}"

    @property
    def replicas(self) -> int:
        return self.spec["replicas"]

    @property
    def pods(self) -> list[Pod]:
        return [pod for pod in self.listed if pod.deleted_at is None]

    @property
    def ready(self) -> list[Pod]:
        return [pod for pod in self.pods if pod.is_ready]

    @property
    def least_available(self) -> int:
        """How many pods its strategy keeps available during an update."""
        if self.spec.get("strategy"):
            return 0
        return self.replicas - (self.replicas // 4 if self.kind == "Deployment" else min(1, self.replicas))

    @property
    def is_rolled_out(self) -> bool:
        current = [pod for pod in self.ready if pod.template == self.template]
        return len(current) == len(self.pods) == self.replicas

    def reached(self, value: str, name: str = NAME) -> list[Pod]:
        """Return the pods that have ever had a value."""
        return [pod for pod in self.created if (name, value) in pod.seen]

    def runs_with(self, value: str, name: str = NAME) -> bool:
        return self.is_rolled_out and all(value in pod.loaded[name].values() for pod in self.pods)

    def revision_of(self, template: Template) -> str:
        return self._revisions.setdefault(template, f"5d{len(self._revisions)}")

    def change(self, **spec: Any) -> None:
        self.spec |= spec
        self.generation += 1

    def deploy(self, **changes: Any) -> None:
        """Release the next image."""
        self.template = dataclasses.replace(self.template, image=self.template.image + 1, **changes)
        self.generation += 1

    def restart(self, moment: float | None) -> None:
        self.template = dataclasses.replace(self.template, restarted_at=moment)
        self.generation += 1
        self.restarts += 1

    def add_pod(self, template: Template | None = None, name: str = "") -> Pod:
        pod = Pod(self, name or f"{self.name}-{next(self._serial)}", template or self.template)
        self.listed.append(pod)
        self.created.append(pod)
        return pod

    def document(self) -> dict[str, Any]:
        metadata = {"namespace": self.namespace, "name": self.name, "generation": self.generation}
        return {"metadata": metadata, "spec": self.spec, "status": self.status}

    def run_pods(self) -> None:
        for pod in list(self.listed):
            grace_seconds = self.grace_seconds if pod.started_at else 0
            has_stopped = pod.deleted_at is not None and self.cluster.now >= pod.deleted_at + grace_seconds
            if has_stopped and self.cluster.api_is_up:
                self.listed.remove(pod)
            else:
                pod.run()

    def reconcile(self) -> None:
        if self.kind == "Deployment":
            self._reconcile_deployment()
        elif self.kind == "StatefulSet":
            self._reconcile_stateful_set()
        elif self.kind == "DaemonSet":
            self._reconcile_daemon_set()
        counted = self.listed if self.kind == "StatefulSet" else self.pods
        updated = sum(pod.template == self.template for pod in self.pods)
        available = sum(pod.is_available for pod in self.pods)
        self.status = {"replicas": len(counted), "updatedReplicas": updated, "availableReplicas": available}
        if self.kind == "DaemonSet":
            self.status = {"updatedNumberScheduled": updated, "numberAvailable": available}
            self.status["desiredNumberScheduled"] = self.replicas
        self.status["observedGeneration"] = self.generation
        self.fewest_ready = min(self.fewest_ready, len(self.ready))

    def _reconcile_deployment(self) -> None:
        sizes = self._sizes
        if self.replicas != self._scaled_to:
            self._scale()
        if self.spec.get("paused"):
            pass
        elif self.spec.get("strategy"):
            is_clear = all(pod.template == self.template for pod in self.listed)
            sizes |= dict.fromkeys(sizes, 0) | {self.template: self.replicas if is_clear else 0}
        else:
            self._roll()
        for template, size in sizes.items():
            own = [pod for pod in self.pods if pod.template == template]
            own.sort(key=lambda pod: (not pod.is_ready, not pod.started_at, not pod.scheduled_at, pod.created_at))
            for pod in own[size:]:
                pod.delete()
            for _ in range(size - len(own) if self.can_create else 0):
                self.add_pod(template)

    def _scale(self) -> None:
        """Share a change of the replicas among the ReplicaSets, the largest first."""
        sizes = self._sizes
        for _ in range(abs(self.replicas - self._scaled_to)):
            largest = max(reversed(sizes), key=sizes.__getitem__)
            sizes[largest] = max(0, sizes[largest] + (1 if self.replicas > self._scaled_to else -1))
        if not self.replicas:
            sizes |= dict.fromkeys(sizes, 0)
        self._scaled_to = self.replicas

    def _roll(self) -> None:
        """Follow pkg/controller/deployment/rolling.go, with the default strategy."""
        sizes = self._sizes
        new = self.template
        sizes.setdefault(new, 0)
        available = Counter(pod.template for pod in self.pods if pod.is_available)
        old = [template for template in sizes if template != new]

        def grow() -> None:
            room = self.replicas + math.ceil(self.replicas / 4) - sum(sizes.values())
            sizes[new] = min(self.replicas, sizes[new] + max(0, room))

        grow()
        spare = sum(sizes.values()) - self.least_available - max(0, sizes[new] - available[new])
        if spare <= 0:
            return
        for template in old:
            unhealthy = min(spare, max(0, sizes[template] - available[template]))
            sizes[template] -= unhealthy
            spare -= unhealthy
        spare = available.total() - self.least_available
        for template in old:
            stopped = max(0, min(spare, sizes[template]))
            sizes[template] -= stopped
            spare -= stopped
        grow()

    def _reconcile_stateful_set(self) -> None:
        is_ordered = self.spec.get("podManagementPolicy") != "Parallel"
        strategy = self.spec.get("updateStrategy", {})
        partition = strategy.get("rollingUpdate", {}).get("partition", 0)
        by_name = {pod.name: pod for pod in self.listed}
        wanted = [f"{self.name}-{ordinal}" for ordinal in range(self.replicas)]
        for ordinal, name in enumerate(wanted):
            if name not in by_name and self.can_create:
                self.add_pod(self._first_template if ordinal < partition else self.template, name)
            if is_ordered and not (name in by_name and by_name[name].is_available):
                return
        for name in by_name.keys() - wanted:
            by_name[name].delete()
        for name in reversed(wanted[partition:] if strategy.get("type") != "OnDelete" else []):
            pod = by_name.get(name)
            if pod is not None and pod.template != self.template:
                pod.delete()
            if pod is None or not pod.is_available:
                return

    def _reconcile_daemon_set(self) -> None:
        for pod in self.pods[self.replicas :]:
            pod.delete()
        for _ in range(self.replicas - len(self.listed) if self.can_create else 0):
            self.add_pod()
        if self.spec.get("updateStrategy", {}).get("type") == "OnDelete":
            return
        old = [pod for pod in self.pods if pod.template != self.template]
        for pod in old:
            if not pod.is_available or sum(each.is_available for each in self.pods) == self.replicas:
                pod.delete()
