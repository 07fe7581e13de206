"""A workload with `hold=yes`."""

from typing import Any

from .cluster import Pod, timestamp
from .shop import Shop, Workload
from .world import NAME

URL = "http://127.0.0.1:8080/checkout"
REJECTED = f"GET {URL} answered 500"
REFUSED = f"GET {URL}: connection refused"


class Web(Workload):
    """Its own probes pass with any value. `answer` is what `verify` gets with the new one, or "" for a success."""

    def __init__(self, shop: Shop, replicas: int, answer: str = "", within: int = 5, **spec: Any) -> None:
        self.answer = answer
        self.within = within
        self.held: dict[Pod, float] = {}
        super().__init__(shop, "web", replicas, **spec)

    @property
    def ready(self) -> list[Pod]:
        return [pod for pod in super().ready if pod not in self.held]

    def add_pod(self) -> Pod:
        pod = super().add_pod()
        (sidecar,) = pod.object["spec"]["initContainers"]
        sidecar["env"].append({"name": "SAFE_VERIFY", "value": f"http GET {URL} within={self.within}"})
        sidecar["env"].append({"name": "SAFE_HOLD", "value": "true"})
        sidecar["readinessProbe"] = {"exec": {}, "failureThreshold": 2**31 - 1}
        return pod

    def start(self, pod: Pod) -> None:
        pod.start(ready=False, verifies=True)
        pod.sidecar.holds = True
        pod.container["ready"] = True
        running = {"running": {"startedAt": timestamp(self.shop.now)}}
        pod.object["status"]["initContainerStatuses"] = [{"name": "safe", "ready": False, "state": running}]
        if pod.versions == [self.shop.new_version] and self.shop.record.trying:
            self.held[pod] = self.shop.now
            pod.report = {"told": 0, "held": self.answer or REFUSED, "held_for": {NAME: self.shop.new_version}}
        else:
            set_sidecar_ready(pod, True)

    def _run(self, pod: Pod, age: float) -> None:
        if pod not in self.held:
            super()._run(pod, age)
        elif not self.answer:
            del self.held[pod]
            pod.report = {"verified": {NAME: self.shop.new_version}}
            set_sidecar_ready(pod, True)
        elif self.answer != REFUSED and self.shop.now - self.held[pod] >= self.within:
            pod.report = {"unwell": self.answer, "held": self.answer, "held_for": {NAME: self.shop.new_version}}


def set_sidecar_ready(pod: Pod, is_ready: bool) -> None:
    pod.object["status"]["initContainerStatuses"][0]["ready"] = is_ready
    pod.condition.update(status=str(is_ready), lastTransitionTime=timestamp(pod.cluster.now))
