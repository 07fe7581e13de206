"""Remembers when the pods of each workload were healthy, which Kubernetes forgets when it replaces them.

Every replica of safe-control fills its own memory from the watch of pods, so a change of the leader loses nothing.
"""

import threading
from typing import Final

from raftsafe.client.rollouts import crashes
from raftsafe.kube.pod_health import STABLE_MS, PodHealth

UNSEEN_MS: Final = 600_000
"""Each new watch reports all pods, so one that is not reported for this long was deleted between two watches."""
KEEP_MS: Final = 86_400_000
"""How long a healthy period is kept after its end, unless the workload is crashing."""
KEPT_PERIODS: Final = 4
"""A workload keeps this many of its longest healthy periods, and as many of its latest."""


class PodMemory:
    """The existing pods, and the healthy periods that have ended. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._pods: dict[str, PodHealth] = {}  # by UID
        self._ended: dict[tuple[str, str], list[PodHealth]] = {}  # by namespace and workload
        self._pruned_ms = 0

    def record(self, pod: PodHealth, deleted: bool = False) -> None:
        with self._lock:
            last = self._pods.pop(pod.uid, None)
            if not deleted:
                self._pods[pod.uid] = pod
            if last is not None and (deleted or last.healthy_since_ms != pod.healthy_since_ms):
                period = last._replace(at_ms=pod.at_ms)
                # A program that fails soon after its start was never healthy, unless a reload can be the cause.
                if deleted or pod.leaving or pod.reloads or period.healthy_ms >= STABLE_MS:
                    self._keep(period)
            if pod.at_ms - self._pruned_ms >= UNSEEN_MS:
                self._prune(pod.at_ms)

    def crashing(self, now_ms: int) -> list[tuple[list[PodHealth], list[PodHealth]]]:
        """Return the pods and the ended healthy periods of each workload that has a crashing pod."""
        with self._lock:
            current = (pod._replace(at_ms=now_ms) for pod in self._pods.values() if now_ms - pod.at_ms < UNSEEN_MS)
            return [(pods, self._ended.get(_key(pods[0]), [])) for pods in crashes.crashing_workloads(current)]

    def _keep(self, period: PodHealth) -> None:
        if period.healthy_ms:
            periods = [*self._ended.get(_key(period), ()), period]
            longest = sorted(periods[:-KEPT_PERIODS], key=lambda pod: pod.healthy_ms)[-KEPT_PERIODS:]
            self._ended[_key(period)] = longest + periods[-KEPT_PERIODS:]

    def _prune(self, now_ms: int) -> None:
        self._pruned_ms = now_ms
        for uid in [uid for uid, pod in self._pods.items() if now_ms - pod.at_ms >= UNSEEN_MS]:
            self._keep(self._pods.pop(uid))
        crashing = {_key(pod) for pod in self._pods.values() if pod.is_crashing}
        self._ended = {
            key: kept
            for key, periods in self._ended.items()
            if (kept := [pod for pod in periods if key in crashing or now_ms - pod.at_ms < KEEP_MS])
        }


def _key(pod: PodHealth) -> tuple[str, str]:
    return pod.namespace, pod.workload
