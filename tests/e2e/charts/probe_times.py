"""Compares the time for which a canary observes a pod with the time that a real kubelet takes to show a failed probe.

Each pod becomes Ready, and then fails one probe. Its program ignores SIGTERM.
"""

import time
from dataclasses import dataclass
from typing import Any, Final

from raftsafe.install.manifests import NODE_IMAGE
from raftsafe.model.kube.pod import decode
from raftsafe.node.canaries.look import STATUS_DELAY_SECONDS
from raftsafe.node.kube import health
from raftsafe.version import VERSION

from ..applications.load import say
from .manifests import Document, named
from .namespace import Namespace, require

CLOSED, SILENT, ONCE, LATE = 8000, 8001, 8002, 8003
"""Ports: one refuses connections, one never responds, one accepts a single connection, and one opens after 20 s."""
PROGRAM: Final = f"""
import signal, socket, sys, threading, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
if sys.argv[1] == "app":
    silent, once = socket.create_server(("", {SILENT})), socket.create_server(("", {ONCE}))
    threading.Thread(target=lambda: (once.accept(), once.close())).start()
    time.sleep(20)
    late = socket.create_server(("", {LATE}))
time.sleep(3600)
"""
SHORT_GRACE: Final = {"terminationGracePeriodSeconds": 1}


def probe(port: int = CLOSED, **fields: int) -> Document:
    return {"tcpSocket": {"port": port}, "periodSeconds": 2, **fields}


def container(name: str = "app", **fields: Any) -> Document:
    return {"name": name, "image": f"{NODE_IMAGE}:{VERSION}", "command": ["python3", "-c", PROGRAM, name], **fields}


def pod(grace_seconds: int = 1, **fields: Any) -> Document:
    return {"terminationGracePeriodSeconds": grace_seconds, "containers": [container(**fields)]}


def sleeping(hook: str, seconds: int) -> Document:
    return {hook: {"exec": {"command": ["python3", "-c", f"import time; time.sleep({seconds})"]}}}


CASES: Final = {
    "defaults": {"containers": [container(livenessProbe={"tcpSocket": {"port": CLOSED}})]},
    "readiness": pod(readinessProbe=probe(ONCE, periodSeconds=8, failureThreshold=4)),
    "initial-delay": pod(livenessProbe=probe(initialDelaySeconds=45)),
    "timeout": pod(livenessProbe={"httpGet": {"port": SILENT}, "periodSeconds": 1, "timeoutSeconds": 12}),
    "startup-probe": pod(startupProbe=probe(LATE, failureThreshold=60), livenessProbe=probe(initialDelaySeconds=60)),
    "grace": pod(40, livenessProbe=probe()),
    "grace-of-probe": pod(livenessProbe=probe(terminationGracePeriodSeconds=40)),
    "shorter-grace-of-probe": pod(120, livenessProbe=probe(failureThreshold=10, **SHORT_GRACE)),
    "pre-stop": pod(40, livenessProbe=probe(), lifecycle=sleeping("preStop", 600)),
    "post-start": pod(livenessProbe=probe(), lifecycle=sleeping("postStart", 30)),
    "native-sidecar": pod(40) | {"initContainers": [container("proxy", restartPolicy="Always", livenessProbe=probe())]},
    "two-containers": pod(30) | {"containers": [container(name, livenessProbe=probe()) for name in ("a", "b")]},
}  # fmt: skip
MAY_BE_EARLY: Final = {"two-containers": 40.0}
"""The kubelet may stop only one container at first."""
SLACK_SECONDS: Final = 25.0
"""By how much the derived time may exceed the real one."""


@dataclass
class Measurement:
    """The times of one pod, in seconds since the first list in which it was Ready."""

    ready_at: float
    derived: float
    healthy_until: float = 0.0
    shown: float | None = None


def probe_times(namespace: Namespace) -> None:
    """No list that begins after the derived time shows a pod as healthy, and that time is not much too long."""
    measured: dict[str, Measurement] = {}

    def look() -> bool:
        began = time.monotonic()
        for listed in namespace.get("pods")["items"]:
            decoded = decode(listed)
            probes = health.probe_times(decoded)
            name, status = listed["metadata"]["name"], health.of(decoded)
            is_healthy = status is not None and status.ready and not status.crashes
            if status is not None and is_healthy and name not in measured:
                derived = probes.seconds_from(status.ready_changed_ms) + STATUS_DELAY_SECONDS
                measured[name] = Measurement(began, derived)
            if (times := measured.get(name)) and times.shown is None:
                if is_healthy:
                    times.healthy_until = began - times.ready_at
                else:
                    times.shown = time.monotonic() - times.ready_at
        return len(measured) == len(CASES) and all(times.shown is not None for times in measured.values())

    namespace.create(*(named("Pod", name, spec=spec) for name, spec in CASES.items()))
    namespace.wait("each pod has been Ready, and has failed", look, pause=1)
    wrong = []
    for name, times in sorted(measured.items()):
        say(f"probe-times: {name}: derived {times.derived:.0f} s, healthy for {times.healthy_until:.0f} s")
        is_too_long = times.derived > (times.shown or 0.0) + SLACK_SECONDS + MAY_BE_EARLY.get(name, 0.0)
        if times.healthy_until >= times.derived or is_too_long:
            wrong.append(name)
    require(not wrong, f"the derived time does not fit these pods: {wrong}")
