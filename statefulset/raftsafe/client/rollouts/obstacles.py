"""Finds why a rollout's workloads get no new pods, as at a full quota. Only their Events show that.

This needs a kubeconfig. What the user may not read is left out, so nothing here raises.
"""

import contextlib
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from raftsafe.client import canaries
from raftsafe.kube import pod_status, pod_summary
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model import shell
from raftsafe.model.api.answers import HIDDEN
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client
    from raftsafe.client.merge import Rollout

RESTART_CONTESTED: Final = "RestartContested"
"""The reason of safe-control's Event about a deployment tool that may revert a restart."""
_FAILED_CREATE: Final = "FailedCreate"
_LACKS_PODS: Final = ("not_restarted", "not_evicted", "updating", "pending", "stalled")
"""The states in which a canary waits for a workload to create a pod."""
_INTERVAL_SECONDS: Final = 10.0
_CLOCK_SKEW_MS: Final = 30_000
_MAX_RETRY_MS: Final = 1_200_000
"""Kubernetes' controllers pause for up to 1,000 s before they try again to create a pod."""


class Obstacles:
    """Follows the obstacles of one rollout across its polls."""

    def __init__(self, client: Client) -> None:
        self._tunnel = client.connection.tunnel
        self._told: set[tuple[str, str]] = set()
        self._next_lookup = 0.0

    def news(self, rollout: Rollout, now: float) -> list[str]:
        """Return the lines about obstacles that have not been told yet. `now` is monotonic."""
        workloads = _awaited_workloads(rollout)
        if not workloads or now < self._next_lookup:
            return []
        self._next_lookup = now + _INTERVAL_SECONDS
        since_ms = time.time() * 1000 - _MAX_RETRY_MS
        if rollout.canary is not None:
            since_ms = max(since_ms, rollout.canary.since_ms - _CLOCK_SKEW_MS)
        lines = []
        for namespace in sorted({workload.partition("/")[0] for workload in workloads} - {HIDDEN}):
            for event in sorted(self._warnings(namespace), key=_time_of, reverse=True):
                workload = _workload_of(namespace, event)
                obstacle = workload, event["reason"]
                if workload in workloads and _time_of(event) >= since_ms and obstacle not in self._told:
                    self._told.add(obstacle)
                    lines += _describe(workload, event)
        return lines

    def _warnings(self, namespace: str) -> Iterator[Document]:
        if self._tunnel is None:
            return
        path = kube_paths.EVENTS.within(namespace)
        with contextlib.suppress(ForbiddenError, UnavailableError):
            for reason in _FAILED_CREATE, RESTART_CONTESTED:
                events = self._tunnel.user.session.items(path, fieldSelector=kube_paths.fields({"reason": reason}))
                yield from map(pod_summary.of_event, events)


def _awaited_workloads(rollout: Rollout) -> set[str]:
    """Return the workloads that may lack new pods, as namespace/Kind/name."""
    in_canary = {each.workload for each in (*rollout.waiting, *rollout.skipped) if each.reason in _LACKS_PODS}
    return in_canary.union(rollout.restarting_workloads)


def _time_of(event: Document) -> int:
    return pod_status.ms(event.get("lastTimestamp") or event.get("eventTime"))


def _workload_of(namespace: str, event: Document) -> str:
    subject = event.get("involvedObject") or {}
    kind = subject.get("kind", "")
    name = subject.get("name", "")
    if kind == "ReplicaSet":  # a Deployment names it after itself and the hash of its template
        return f"{namespace}/Deployment/{name.rpartition('-')[0]}"
    return f"{namespace}/{kind}/{name}"


def _describe(workload: str, event: Document) -> list[str]:
    subject = canaries.name_workload(workload)
    message = event.get("message", "")
    if event["reason"] == RESTART_CONTESTED:
        return [f"warning: {subject}: {message}"]
    quotas = f"kubectl describe quota -n {shell.names(workload.partition('/')[0])}"
    return [
        f"warning: {subject} could not create a pod at {output.when(_time_of(event))}: {message}",
        f"hint: a new pod needs room beside the old ones; if a quota is full, raise it: {quotas}",
    ]
