"""Derives from the kubelet's rules how long the probes of a Ready pod can take to show a wrong value. Pure.

These are the rules, from pkg/kubelet/prober and pkg/kubelet/kuberuntime. Native sidecars follow them too.

- No probe runs until its `initialDelaySeconds` have passed since the start of its container. Readiness and liveness
  probes also wait for the startup probe, but that has succeeded in a pod that is Ready.
- A probe runs once in each period, or back to back if its timeout is longer. It acts after `failureThreshold` failures.
- That assumes that a probe ends at its timeout. containerd then kills only the process that it started, and waits for
  any child that keeps its output open, as in a shell's pipeline. Nothing in the pod's status shows such a wait.
- A failed readiness probe shows in the pod's status at once.
- A failed liveness probe does not. The kubelet first stops the container, within the probe's grace period or else the
  pod's. A preStop hook uses up that time, but the container always gets MIN_GRACE_SECONDS afterwards.
- The kubelet then starts the container again and runs its postStart hook. Only after that does it report the restart.
- If several containers fail together, it does all this for one after the other, and reports nothing in between.

tests/e2e/charts/probe_times.py compares the result with a real kubelet.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from raftsafe.model.kube.pod import Container, Probe, Spec

MIN_GRACE_SECONDS: Final = 2
RESTART_SECONDS: Final = 5
"""How long the runtime may take to start a container whose image is on the Kubernetes node."""


@dataclass(frozen=True, slots=True)
class ProbeTimes:
    """The longest time until the last probe of a pod has acted, and the kubelet knows what to report."""

    after_change: float = 0.0
    """The seconds from a change in containers that have run for long."""
    after_start: float = 0.0
    """The seconds from the start of its containers, which include the initial delays."""
    started_ms: int = 0
    """When the last of its containers started, by the kubelet's clock; 0 if unknown."""

    def seconds_from(self, at_ms: int) -> float:
        """Return how long the probes can take to show a value that the Ready pod has had since `at_ms`."""
        running_seconds = max(0, at_ms - self.started_ms) / 1000 if self.started_ms else 0.0
        return max(self.after_change, self.after_start - running_seconds)


def probe_times(spec: Spec, containers: Sequence[Container], started_ms: int, hook_seconds: float) -> ProbeTimes:
    """Return the times for these containers of a pod. A postStart hook of unknown duration takes `hook_seconds`."""
    restart_seconds = sum(_restart_seconds(spec, container, hook_seconds) for container in containers)
    probes = [
        (probe.initial_delay_seconds, failure_seconds(probe) + seconds_to_show)
        for container in containers
        for probe, seconds_to_show in ((container.readiness_probe, 0.0), (container.liveness_probe, restart_seconds))
        if probe
    ]
    return ProbeTimes(
        after_change=max((seconds for _, seconds in probes), default=0.0),
        after_start=max((delay + seconds for delay, seconds in probes), default=0.0),
        started_ms=started_ms,
    )


def failure_seconds(probe: Probe) -> float:
    """Return the longest time that a running probe takes to fail."""
    return float(max(probe.period_seconds, probe.timeout_seconds) * probe.failure_threshold + probe.timeout_seconds)


def _restart_seconds(spec: Spec, container: Container, hook_seconds: float) -> float:
    """Return the longest time from the failure of a container's liveness probe until it has been restarted."""
    if container.liveness_probe is None:
        return 0.0
    if (grace := container.liveness_probe.termination_grace_period_seconds) is None:
        grace = spec.termination_grace_period_seconds
    stopping = grace + MIN_GRACE_SECONDS if container.lifecycle.pre_stop else max(grace, MIN_GRACE_SECONDS)
    if (post_start := container.lifecycle.post_start) is None:
        return stopping + RESTART_SECONDS
    return stopping + RESTART_SECONDS + (post_start.sleep.seconds if post_start.sleep else hook_seconds)
