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
from raftsafe.model.canaries import Gap, Step, Way
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client
    from raftsafe.client.merge import Rollout

_FAILED_CREATE: Final = "FailedCreate"
_INTERVAL_SECONDS: Final = 10.0
_CLOCK_SKEW_MS: Final = 30_000
_MAX_RETRY_MS: Final = 1_200_000
"""Kubernetes' controllers pause for up to 1,000 s before they try again to create a pod."""


class Obstacles:
    """Follows the obstacles of one rollout across its polls."""

    def __init__(self, client: Client) -> None:
        self._tunnel = client.connection.tunnel
        self._told: set[str] = set()
        self._next_lookup = 0.0

    def news(self, rollout: Rollout, now: float) -> list[str]:
        """Return the lines about obstacles that have not been told yet. `now` is monotonic."""
        workloads = _awaited_workloads(rollout)
        if not workloads or now < self._next_lookup:
            return []
        self._next_lookup = now + _INTERVAL_SECONDS
        since_ms = time.time() * 1000 - _MAX_RETRY_MS
        # Noting that a pod is overdue is a step of the canary, but the Event that explains it is older.
        if rollout.canary is not None and not any(first.obstacle == Gap.NO_POD for first in rollout.first_pods):
            since_ms = max(since_ms, rollout.canary.since_ms - _CLOCK_SKEW_MS)
        lines = []
        for namespace in sorted({workload.partition("/")[0] for workload in workloads} - {HIDDEN}):
            for event in sorted(self._warnings(namespace), key=_time_of, reverse=True):
                workload = _workload_of(namespace, event)
                if workload in workloads and _time_of(event) >= since_ms and workload not in self._told:
                    self._told.add(workload)
                    lines += _describe(workload, event)
        return lines

    def _warnings(self, namespace: str) -> Iterator[Document]:
        if self._tunnel is None:
            return
        path = kube_paths.EVENTS.within(namespace)
        with contextlib.suppress(ForbiddenError, UnavailableError):
            selector = kube_paths.fields({"reason": _FAILED_CREATE})
            yield from map(pod_summary.of_event, self._tunnel.user.session.items(path, fieldSelector=selector))


def _awaited_workloads(rollout: Rollout) -> set[str]:
    """Return the workloads that may lack new pods, as namespace/Kind/name."""
    is_released = rollout.canary is not None and rollout.canary.is_released
    restarted = (first for first in rollout.first_pods if first.way in (Way.HOLD, Way.RESTART))
    in_canary = {first.workload for first in restarted if is_released or first.step == Step.WANTED}
    skipped = {each.workload for each in rollout.skipped if each.reason in (Gap.NO_POD, Gap.STALLED)}
    return in_canary.union(skipped, rollout.restarting_workloads)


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
    message = canaries.one_line(event.get("message", ""))
    quotas = f"kubectl describe quota -n {shell.names(workload.partition('/')[0])}"
    return [
        f"warning: {subject} could not create a pod at {output.when(_time_of(event))}: {message}",
        f"hint: correct what that message names; if a quota is full, raise it: {quotas}",
    ]
