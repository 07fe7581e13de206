"""Builds the readiness probe for `hold=yes` (sidecar/hold), and warns where a hold cannot protect requests. Pure.

The probe is on the sidecar, because the application's container may have probes of its own. It runs a command, because
a `tcpSocket` probe needs a port of the pod, and always succeeds behind Istio's proxy. A startup probe would end by
itself, but on a native sidecar it keeps the application from starting.

The probe runs a shell for as long as the pod lives, and its failure never makes a Ready pod unready. A restart of the
sidecar does, until the probe runs again. So does a restart of the kubelet up to Kubernetes 1.34, which can also make a
held pod Ready for a few seconds. After either restart, a pod is held only if it was held before.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from raftsafe.control.injector import pods, restart, verify
from raftsafe.control.injector.annotations import PREFIX, Options

_OPTION: Final = f"{PREFIX}verify: the hold"
_PERIOD_SECONDS: Final = 10
"""Kubernetes' default. A longer period costs less, but a kubelet up to 1.34 that restarts takes a pod for unready until
its next probe."""
_NEVER: Final = (1 << 31) - 1
"""The highest failure threshold. A probe that cannot run on a busy node must not take a Ready pod out of service."""
_SCRIPT: Final = r"""data=$SAFE_TARGET/..data
[ -e "$data/..complete" ] || SAFE_CHECK_WAIT=%(seconds)d safe-sidecar check || exit 1
looks=%(looks)d
while [ -e "$data/..held" ]; do
  if [ $looks = 0 ]; then
    echo 'the pod started with a value on trial, and is held until raftsafe.io/verify passes'
    grep -soE '"held(_for)?": ("[^"]+"|\{[^}]+\})' %(files)s/..status.json
    exit 1
  fi
  looks=$((looks - 1))
  sleep 0.2
done
"""
"""Waits for a whole period before it fails, so that the period delays no pod. In a Ready pod it starts no program.

sidecar/files/manifest.py defines the markers.
"""


def sidecar_fields(options: Options) -> dict[str, Any]:
    """Return what `hold=yes` adds to the container of the long-running sidecar."""
    if not options.holds:
        return {}
    script = _SCRIPT % {"files": pods.FILES_PATH, "seconds": _PERIOD_SECONDS, "looks": 5 * _PERIOD_SECONDS}
    probe = {
        "exec": {"command": ["sh", "-c", script]},
        "periodSeconds": _PERIOD_SECONDS,
        "timeoutSeconds": 3 * _PERIOD_SECONDS,  # it may wait for the files, and then for the hold
        "failureThreshold": _NEVER,
    }
    return {"readinessProbe": probe}


def warnings(pod: pods.Pod, options: Options) -> Iterator[str]:
    """Yield why `hold=yes` would not keep a wrong value from this pod's work."""
    if not options.holds:
        return
    sidecars = [each for each in pods.containers(pod) if each["name"] == pods.SIDECAR]
    if sidecars and not sidecars[0].get("readinessProbe"):
        yield f"{_OPTION} is not applied: the pod already has a container {pods.SIDECAR} without its readiness probe"
    elif restart.is_job(pod["metadata"]):
        yield f"{_OPTION} only keeps a pod out of its Services; a Job does its work whether or not it is Ready"


def workload_warnings(kind: str, spec: Mapping[str, Any], pod: pods.Pod) -> Iterator[str]:
    """Yield why no other pod would serve while the first pod of a workload with `hold=yes` is held."""
    if spec.get("replicas", 1) != 1 or not verify.holds(pod):
        return
    if kind == "StatefulSet":
        yield f"{_OPTION} leaves no pod to serve while the only replica is held; run two replicas"
    elif kind == "Deployment" and _stops_only_pod_first(spec.get("strategy") or {}):
        yield f"{_OPTION} leaves no pod to serve while the only replica is held; use RollingUpdate, maxUnavailable: 0"


def _stops_only_pod_first(strategy: Mapping[str, Any]) -> bool:
    """Kubernetes rounds a percentage of unavailable pods down, and allows one if no surge is allowed either."""
    rolling = strategy.get("rollingUpdate") or {}
    if strategy.get("type") == "Recreate" or rolling.get("maxSurge") in (0, "0%"):
        return True
    unavailable = rolling.get("maxUnavailable", 0)
    return unavailable == "100%" or (isinstance(unavailable, int) and unavailable > 0)
