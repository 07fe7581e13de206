"""Finds what else may have caused the failure of a pod, so that an undo does not blame the version alone. Pure."""

from collections.abc import Iterable, Iterator, Set
from typing import Final

from raftsafe.node.canaries.bystanders import is_bystander
from raftsafe.node.canaries.health import Listing
from raftsafe.node.canaries.unhealthy import may_have_version
from raftsafe.node.kube.census import Pod, names_secret, pods_using
from raftsafe.node.store.records import Record

RECENT_CRASH_MS: Final = 86_400_000
"""For how long a crash makes its workload a suspect."""
RECENT_WRITE_MS: Final = 300_000
"""How long before a canary the change of another secret is a suspect. The failed pod may be the first to use it."""
MAX_SECRETS_NAMED: Final = 3


class Suspects:
    """What one leader remembers for an undo, because the pods that failed before are replaced by then."""

    def __init__(self) -> None:
        self._workloads: set[str] = set()

    def update(self, record: Record, listing: Listing, unhealthy: Set[str]) -> None:
        """Take in a pod list, and the workloads that are `unhealthy` without the version."""
        self._workloads |= unhealthy
        since_ms = max(record.settled().written_ms, record.written_ms - RECENT_CRASH_MS)
        for pod in listing.pods:
            if pod.status is None or pod.status.crashed_ms <= since_ms or pod.status.node_restarted:
                continue
            # Kubernetes' timestamps have whole seconds.
            if pod.status.crashed_ms + 1000 <= record.written_ms or not may_have_version(record, pod):
                self._workloads.add(pod.group)

    def describe(self, record: Record, pod: Pod, secrets: Iterable[Record]) -> Iterator[str]:
        """Yield a clause for each other suspect of a pod that has failed. It may use any of the `secrets`."""
        changed = {other.name for other in secrets if _is_used(other, pod) and _has_changed(other, pod, record)}
        for name in sorted(changed - {record.name})[:MAX_SECRETS_NAMED]:
            yield f"another suspect is {name}, which has changed in that pod too"
        if pod.group in self._workloads:
            workload = f"{pod.kind} {pod.namespace}/{pod.group.rpartition('/')[2]}"
            yield f"another suspect is {workload} itself, which also failed before it had this version"


def _is_used(secret: Record, pod: Pod) -> bool:
    may_read = names_secret(pod, secret.name) or not (pod.variables or is_bystander(secret.name, pod))
    return may_read and bool(pods_using(secret, [pod]))


def _has_changed(other: Record, pod: Pod, on_trial: Record) -> bool:
    """Return whether the pod may have had a new value of the `other` secret together with the version on trial."""
    if other.trying is not None:
        return may_have_version(other, pod)
    if other.canary is not None:  # it was undone, and that wrote its newest version
        return other.written_ms >= max(pod.created_ms, on_trial.written_ms)
    return other.version > 1 and other.written_ms >= on_trial.written_ms - RECENT_WRITE_MS
