"""Troubles in which other pods take the cluster's capacity. No moved pod may wait for their end."""

import json
import time
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Final

from kubernetes.utils import parse_quantity

from ...lab import control_plane
from ...lab.host import LabError
from .result import TWINS
from .scene import Document, deployment, on, pod, pod_spec
from .trouble import Trouble, until

IDLE: Final = "trap exit TERM; sleep 1d & wait"
BUSY: Final = "trap exit TERM; for _ in `seq \\`nproc\\``; do timeout 900 sh -c 'while :; do :; done' & done; wait"
MIB: Final = 1 << 20
NOTHING_OR_LOAD: Final = r"\A\Z|starved of CPU"


def _cpu(cores: Decimal) -> dict[str, str]:
    return {"cpu": f"{int(cores * 1000)}m"}


def _idle_percent() -> float:
    """Measure the idle time of the host's CPUs for a second."""

    def ticks() -> list[int]:
        return [int(each) for each in Path("/proc/stat").read_text().split()[1:9]]

    before = ticks()
    time.sleep(1)
    spent = [now - then for then, now in zip(before, ticks(), strict=True)]
    return 100 * spent[3] / sum(spent)


class Crowding(Trouble):
    def allocatable(self, resource: str) -> Decimal:
        return parse_quantity(self.lab.get("node", self.machine.name)["status"]["allocatable"][resource])

    def free_cpu(self, machine: str) -> Decimal:
        pods = self.lab.get("pods", "-A", f"--field-selector=spec.nodeName={machine},status.phase=Running")["items"]
        containers = [each for pod in pods for each in pod["spec"]["containers"]]
        requests = (parse_quantity(each["resources"].get("requests", {}).get("cpu", 0)) for each in containers)
        return self.allocatable("cpu") - sum(requests)

    def add(self, *documents: Document) -> None:
        """Create objects for the duration of the trouble."""
        names = [f"{each['kind']}/{each['metadata']['name']}" for each in documents]
        self.undo.callback(self.scene.kubectl, "delete", *names, "--ignore-not-found", "--wait=false")
        self.scene.apply(*documents)

    def start(self, *pods: Document) -> None:
        self.add(*pods)
        names = [each["metadata"]["name"] for each in pods]
        self.scene.kubectl("wait", "--for=condition=Ready", "--timeout=5m", "pod", *names)

    def start_neighbours(self, script: str, share: str) -> None:
        """Start a pod on each machine that requests this share of its free CPU."""
        requests = {each.name: _cpu(self.free_cpu(each.name) * Decimal(share)) for each in self.lab.machines}
        self.start(*(pod(f"neighbour-{name}", pod_spec(script, cpu, **on(name))) for name, cpu in requests.items()))


class Preemption(Crowding):
    """An application with an ordinary PriorityClass scales up. Two of its pods fit a machine only without the store."""

    name = "preemption"

    def prepare(self) -> None:
        self._above_the_application = self.scene.priority(2000)

    def placement(self, role: str) -> Document:
        return on(self.machine.name) | self._above_the_application

    def begin(self) -> None:
        self.start_neighbours(IDLE, "0.9")
        spec = pod_spec(IDLE, _cpu(self.allocatable("cpu") / 2), **self.scene.priority(1000))
        self.add(deployment("greedy", spec, replicas=2 * len(self.lab.machines) + 1))
        until(self.evidence, "pods are preempted")

    def evidence(self) -> str:
        pods = self.scene.get("pods", "--selector=app=greedy")["items"]
        unplaced = [each for each in pods if not each["spec"].get("nodeName")]
        preempted = {each["involvedObject"]["uid"] for each in self.scene.events("Preempted")}
        is_settled = 0 < len(unplaced) < len(pods) and not any(
            "nominatedNodeName" in each["status"] for each in unplaced
        )
        return f"{len(preempted)} pods preempted, {len(unplaced)} unschedulable" if preempted and is_settled else ""


class MemoryPressure(Crowding):
    """A pod takes all allocatable memory of the leader's machine, which is lowered to protect the host.

    That pod has a PriorityClass, so the kubelet first evicts every pod of lower priority that exceeds its request.
    """

    name = "memory-pressure"
    cause = "under memory pressure"
    ALLOCATABLE: Final = 1536 * MIB
    THRESHOLD: Final = 1024 * MIB
    """How far the pods' cgroup limit is above the allocatable memory, so that the kubelet acts before the kernel."""

    def _restart_kubelet(self, settings: Document, allocatable: Decimal | int) -> None:
        (self.machine.folder / "kubelet.json").write_text(json.dumps(settings))
        control_plane.kill(self.machine.inside, "kubelet")
        until(lambda: self.allocatable("memory") == allocatable, "the kubelet reports its allocatable memory")

    def prepare(self) -> None:
        usual = json.loads((self.machine.folder / "kubelet.json").read_text())
        capacity = parse_quantity(self.lab.get("node", self.machine.name)["status"]["capacity"]["memory"])
        bounded = usual | {
            "systemReserved": {"memory": str(capacity - self.ALLOCATABLE - self.THRESHOLD)},
            "evictionHard": {"memory.available": str(self.THRESHOLD)},
            # Without this, the kubelet has no file system statistics, and then evicts nothing.
            "localStorageCapacityIsolation": True,
        }
        self.undo.callback(self._restart_kubelet, usual, self.allocatable("memory"))
        self._restart_kubelet(bounded, self.ALLOCATABLE)

    def placement(self, role: str) -> Document:
        toleration = {"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}
        return on(self.machine.name) | {"tolerations": [toleration]}

    def _measured_pods(self) -> set[str]:
        """Return the names of the pods that use memory, according to the kubelet's statistics."""
        summary = self.lab.kubectl("get", "--raw", f"/api/v1/nodes/{self.machine.name}/proxy/stats/summary")
        pods = json.loads(summary)["pods"]
        return {each["podRef"]["name"] for each in pods if each.get("memory", {}).get("workingSetBytes")}

    def begin(self) -> None:
        grow = f"exec python3 -c 'import time; held = b\"x\" * {self.ALLOCATABLE}; time.sleep(900)'"
        script = f"until [ -e /tmp/grow ]; do sleep 0.2; done; {grow}"
        # With a memory request, outdated statistics could show it within that, and the kubelet would evict the twins.
        greedy = pod_spec(script, {"cpu": "200m"}, **on(self.machine.name), **self.scene.priority(1000))
        self.start(pod("bystander", pod_spec(IDLE, {}, **on(self.machine.name))), pod("greedy", greedy))
        # A new pod's statistics can show no memory in use for ten seconds. The kubelet would then evict the twins first.
        until(lambda: {"bystander", "greedy"} <= self._measured_pods(), "the kubelet measures the new pods' memory")
        self.scene.kubectl("exec", "greedy", "--", "touch", "/tmp/grow")
        # The kubelet evicts pods without statistics first, so no twin starts until it is done. The condition stays.
        until(self.evidence, "the kubelet evicts the greedy pod")

    def evidence(self) -> str:
        pods = self.scene.get("pods")["items"]
        evicted = [each["metadata"]["name"] for each in pods if each["status"].get("reason") == "Evicted"]
        return f"the kubelet evicted {' and '.join(evicted)}" if "greedy" in evicted else ""


class StarvedCpus(Crowding):
    """Busy pods request most of each machine. The machines share the host's CPUs, so no pod gets its request."""

    name = "starved-cpus"
    cause = NOTHING_OR_LOAD

    def begin(self) -> None:
        self.start_neighbours(BUSY, "0.85")

    def evidence(self) -> str:
        return f"the CPUs are {idle:.0f}% idle" if (idle := _idle_percent()) < 5 else ""


class Burst(Crowding):
    """Many pods of each twin are created at once, beside busy neighbours. They select no machine, and stay Pending."""

    name = "burst"
    cause = NOTHING_OR_LOAD
    PODS: Final = 200

    def begin(self) -> None:
        self.start_neighbours(BUSY, "0.15")
        self.add(*(self.scene.twin("burst", twin, on("none"), self.PODS) for twin in TWINS))

    def evidence(self) -> str:
        seconds = [self._creation_seconds(twin) for twin in TWINS]
        return f"{self.PODS} pods each, created in {seconds[0]:.0f} / {seconds[1]:.0f} s"

    def _creation_seconds(self, twin: str) -> float:
        output = "--output=jsonpath={.items[*].metadata.creationTimestamp}"
        stamps = self.scene.kubectl("get", "replicasets,pods", f"--selector=app=burst-{twin}", output).split()
        if len(stamps) <= self.PODS:
            raise LabError(f"{len(stamps) - 1} of {self.PODS} {twin} pods exist")
        return (datetime.fromisoformat(max(stamps)) - datetime.fromisoformat(min(stamps))).total_seconds()
