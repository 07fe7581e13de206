"""Finds the pods that crash with the newest version of a secret, for their Events."""

from collections.abc import Container, Mapping, Sequence
from typing import Final

from raftsafe.client.errors import Tolerating
from raftsafe.client.rollouts import crashes, gather_crashes
from raftsafe.client.rollouts.crashes import Failure, Use
from raftsafe.control.controller.isolation import Pass
from raftsafe.control.controller.pod_events.pod_memory import PodMemory
from raftsafe.control.controller.store import Store
from raftsafe.control.controller.trouble import Trouble
from raftsafe.kube.pod_health import PodHealth
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import History

MAX_READS_PER_PASS: Final = 50
"""Further histories wait for the next pass, because the Lease is renewed only between tasks."""


class CrashTroubles:
    """Asks the store only while a pod crashes, and reads a history again only if the secret has changed."""

    def __init__(self, store: Store, served: Container[str]) -> None:
        self._store = store
        self._served = served
        self._histories: dict[str, History] = {}

    def find(self, memory: PodMemory, now_ms: int) -> list[Trouble]:
        """Return a trouble for each such pod. Raises ClientError."""
        workloads = [(pods, earlier) for pods, earlier in memory.crashing(now_ms) if pods[0].namespace in self._served]
        uses = gather_crashes.uses_by_pod(self._store.sidecars().receipts if workloads else ())
        secrets = [gather_crashes.uses_by_secret(pods, uses) for pods, _ in workloads]
        self._refresh(secrets)
        by_pod: dict[PodHealth, list[Failure]] = {}
        for (pods, earlier), used in zip(workloads, secrets, strict=True):
            with Pass().step(f"crashes in {pods[0].namespace}"):
                for secret in sorted(used.keys() & self._histories.keys()):
                    if failure := crashes.blame(self._histories[secret], pods, used[secret], earlier):
                        for pod in failure.pods:
                            by_pod.setdefault(pod, []).append(failure)
        return [_trouble(pod, failures) for pod, failures in by_pod.items()]

    def _refresh(self, secrets: Sequence[Mapping[str, Mapping[str, Use]]]) -> None:
        """Keep the histories of exactly these secrets. A canary can end without a new version."""
        delivered = ((name, use.in_files) for used in secrets for name, uses in used.items() for use in uses.values())
        newest = dict(sorted(delivered))
        self._histories = {
            name: history
            for name, history in self._histories.items()
            if history.versions[0].version == newest.get(name) and history.canary is None
        }
        for name in sorted(newest.keys() - self._histories.keys())[:MAX_READS_PER_PASS]:
            with Tolerating("not_found"):
                self._histories[name] = self._store.get(routes.HISTORY, name, queries.HistoryQuery(consistency="local"))


def _trouble(pod: PodHealth, failures: Sequence[Failure]) -> Trouble:
    message = ". ".join(f"{failure.describe()}; {failure.remedy()}" for failure in failures)
    versions = " ".join(f"{failure.secret}@{failure.version}" for failure in failures)
    return Trouble(pod.namespace, pod.name, pod.uid, crashes.EVENT_REASON, message, subject=versions)
