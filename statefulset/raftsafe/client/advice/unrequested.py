"""Finds the workloads that replace Kubernetes Secrets, and get secrets that they never asked for. Performs no I/O."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from raftsafe.model.kube import pods as specs
from raftsafe.model.kube.pod import AnyPod, decode
from raftsafe.terminal import output

REMEDY: Final = "annotate the pod template with `raftsafe.io/secrets: (referenced)`, and add any others that it needs"
_MAX_NAMED: Final = 5


class Reader(NamedTuple):
    """A workload that replaces Secrets, and also gets every other secret that is granted to its service account."""

    workload: str
    grants: frozenset[str]
    """The grants that match its service account."""
    named: frozenset[str]
    """The secrets that it asks for or excludes."""


def readers(pods: Iterable[AnyPod], store: str) -> set[Reader]:
    """Return the readers among the workloads of these pods. `store` is the store's namespace."""
    found = set()
    for pod in map(decode, pods):
        if pod.status.has_ended:
            continue
        named = specs.named_by_moved_pod(pod, store)
        if named is not None:
            namespace = pod.metadata.namespace
            account = pod.spec.account
            workload = pod.metadata.workload
            grants = frozenset({f"{namespace}/{account}", f"{namespace}/*", f"*/{account}", "*/*"})
            found.add(Reader(f"{workload.kind} {namespace}/{workload.name}", grants, named))
    return found


def describe(candidates: Iterable[Reader], grants: Mapping[str, Collection[str]]) -> Iterator[str]:
    """Yield a line for each workload that gets a secret without asking for it. `grants` are by secret."""
    unasked: dict[str, set[str]] = {}
    for reader in candidates:
        granted = {name for name, workloads in grants.items() if not reader.grants.isdisjoint(workloads)}
        unasked.setdefault(reader.workload, set()).update(granted - reader.named)
    for workload, names in sorted(unasked.items()):
        if names:
            yield f"{workload} can read {output.few(sorted(names), _MAX_NAMED)}, which it does not reference"
