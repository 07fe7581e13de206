"""Reads what a pod's start took from its machine's logs, files and cgroups. All machines have the host's clock."""

import itertools
import re
from datetime import datetime
from pathlib import Path
from typing import Final

from raftsafe.control.injector.pods import SIDECAR

from ...e2e.twins.scene import Document, Scene
from ...lab.host import run, until
from ...lab.lab import Lab
from ...lab.namespaces import GROUPS
from ..children import BenchError
from ..idle_nodes import TICKS
from .starter import Start

Figures = dict[tuple[str, str], float]
"""By their description and unit."""

SIDECAR_STEPS: Final = {
    "interpreter": "interpreter",
    "imports": "imports and setup",
    "handshake": "DNS and handshake",
    "review": "token review",
    "files": "files",
}
"""The description of the step that ends at each mark of workers/traced_sidecar.py."""
TIME_LAUNCHER: Final = """\
import subprocess, sys, timeit
def fastest(*command): return min(timeit.repeat(lambda: subprocess.check_call(command), number=1, repeat=100))
print(fastest(*sys.argv[1:], "true") - fastest("true"))
"""


def _marks(lab: Lab, pod: Document, container: str, last: str) -> dict[str, list[float]]:
    """Return the numbers in a container's log lines `mark NAME NUMBER...`, once its first run has logged `last`."""
    (log,) = lab[pod["spec"]["nodeName"]].folder.glob(f"log/pods/*_{pod['metadata']['uid']}/{container}/0.log")
    until(lambda: f"mark {last}" in log.read_text(), f"{container} logs `{last}`, with its secrets", pause=0.1)
    return {name: list(map(float, rest.split())) for name, rest in re.findall(r"mark (\w+) (.+)", log.read_text())}


def _runtime_times(log: list[str], call: str, subject: str) -> tuple[float, float]:
    """Return when containerd received a call about a pod or a container, and when it answered."""
    times = [datetime.fromisoformat(line.split('"')[1]).timestamp() for line in log if subject in line and call in line]
    if len(times) < 2:
        raise BenchError(f"containerd has not logged {call} for {subject}")
    return times[0], times[-1]


def _container_id(status: Document) -> str:
    return status["containerID"].removeprefix("containerd://")


def steps(lab: Lab, start: Start) -> Figures:
    """Return the consecutive steps from the request until Ready."""
    uid, status = start.pod["metadata"]["uid"], start.pod["status"]
    folder = lab[start.pod["spec"]["nodeName"]].folder
    log = (folder / "log/containerd.log").read_text(errors="replace").splitlines()
    ends = {"admission": start.admitted}
    ends["scheduling and volume mounts"], ends["sandbox"] = _runtime_times(log, "RunPodSandbox", uid)
    if inits := status.get("initContainerStatuses"):
        sidecar, gate = (_runtime_times(log, "StartContainer", _container_id(each))[1] for each in inits)
        ends |= {"sidecar's container": sidecar, "a poll and the gate's container": gate}
        # The kubelet creates this directory as its first step towards the application's container.
        sub_paths = folder / "lib/kubelet/pods" / uid / "volume-subpaths"
        ends["the files and a poll"] = float(run("stat", "--format=%.9W", sub_paths))
    application = _container_id(status["containerStatuses"][0])
    created, started = _runtime_times(log, "StartContainer", application)
    ends |= {"subPath mounts and container creation": created, "application's container": started}
    ends["the kubelet's last poll"] = start.ready
    spans = itertools.pairwise([start.requested, *ends.values()])
    return {(f"step: {step}", "ms"): 1000 * (end - begin) for step, (begin, end) in zip(ends, spans, strict=True)}


def running(lab: Lab, start: Start) -> float:
    """Return when the application had verified its secrets."""
    return _marks(lab, start.pod, "app", "running")["running"][0]


def sidecar_steps(lab: Lab, traced: Start) -> Figures:
    """Return the elapsed time and the CPU time of each step of a traced sidecar."""
    marks = _marks(lab, traced.pod, SIDECAR, "files")
    # The shell's mark has no CPU time, so the interpreter's is not reported.
    return {
        (f"sidecar: {SIDECAR_STEPS[mark]}", unit): 1000 * (end - begin)
        for previous, mark in itertools.pairwise(["shell", *SIDECAR_STEPS])
        for unit, begin, end in zip(("ms", "CPU ms"), marks[previous], marks[mark], strict=False)
    }


def launcher(scene: Scene, moved: Start) -> Figures:
    """Return what the launcher adds to a command in the application's container."""
    prefix = moved.pod["spec"]["containers"][0]["command"][:3]
    command = ("python3", "-c", TIME_LAUNCHER, *prefix)
    seconds = float(scene.kubectl("exec", moved.pod["metadata"]["name"], "--container=app", "--", *command))
    return {("launcher", "ms"): 1000 * seconds}


def _group(pod: Document, controller: str) -> Path:
    """Return the pod's cgroup. Only cgroup v1 has a directory for each controller."""
    top = GROUPS / controller if (GROUPS / controller).is_dir() else GROUPS
    (group,) = top.glob(f"*/kubepods/burstable/pod{pod['metadata']['uid']}")
    return group


def _first_number(file: Path) -> int:
    return int(re.findall(r"\d+", file.read_text())[0])


def _cpu_ms(group: Path) -> float:
    version_1 = group / "cpuacct.usage"
    return _first_number(version_1) / 1e6 if version_1.exists() else _first_number(group / "cpu.stat") / 1e3


def _memory_mib(group: Path) -> float:
    version_1 = group / "memory.usage_in_bytes"
    return _first_number(version_1 if version_1.exists() else group / "memory.current") / (1 << 20)


def usage(pod: Document) -> Figures:
    """Return what the pod's cgroup is charged, which includes the runtime's work inside its containers."""
    group = _group(pod, "cpuacct")
    found = {("pod's memory", "MiB"): _memory_mib(_group(pod, "memory")), ("pod", "CPU ms"): _cpu_ms(group)}
    for status in pod["status"].get("initContainerStatuses", ()):
        if status["name"] == SIDECAR:
            found["of which the sidecar", "CPU ms"] = _cpu_ms(group / _container_id(status))
    return found


def host_cpu_ms() -> float:
    """Return how long the host's CPUs have been busy."""
    user, nice, system, _, _, interrupts, soft_interrupts = map(int, Path("/proc/stat").read_text().split()[1:8])
    return 1000 * (user + nice + system + interrupts + soft_interrupts) / TICKS
