"""Finds the workloads that try a canary's version, so that they can get its Events."""

import dataclasses
from collections.abc import Container, Iterator

from raftsafe.control.injector.patch import INJECTED
from raftsafe.control.injector.restart import WORKLOADS
from raftsafe.kube.api import NAMES_ONLY, Api
from raftsafe.model.api.answers import Canary
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.workload import workload_of


@dataclasses.dataclass(frozen=True, order=True)
class Workload:
    """A Deployment, StatefulSet or DaemonSet."""

    namespace: str
    kind: str
    name: str


def trying(api: Api, canary: Canary, served: Container[str]) -> Iterator[Workload]:
    """Yield the workloads that the canary's present step names: directly, by a pod or by their service account."""
    for first in canary.first_pods:
        kind, _, name = first.workload.removeprefix(f"{first.namespace}/").partition("/")
        if kind in WORKLOADS and first.namespace in served:
            yield Workload(first.namespace, kind, name)
    for subject, selector in ((canary.pod, kube_paths.by_name), (canary.restarting, kube_paths.by_account)):
        namespace, _, name = subject.partition("/")
        if name and namespace in served:
            yield from _owners(api, namespace, selector(name))


def _owners(api: Api, namespace: str, selector: str) -> Iterator[Workload]:
    for pod in api.items(kube_paths.PODS.within(namespace), NAMES_ONLY, labelSelector=INJECTED, fieldSelector=selector):
        owner = workload_of(pod["metadata"])
        if owner.is_restartable:
            yield Workload(namespace, owner.kind, owner.name)


def uid_of(api: Api, workload: Workload) -> str:
    """Return the UID, or "" if the workload is gone, or if safe-control may not read it.

    It may read only the workloads that it may restart. `kubectl describe` shows an Event only if that has the UID, but
    `kubectl events --for` does not need it.
    """
    plural = WORKLOADS[workload.kind]
    right = {"group": "apps", "resource": plural, "verb": "get", "namespace": workload.namespace}
    if not api.allowed("SelfSubjectAccessReview", {"resourceAttributes": right}):
        return ""
    found = api.get(kube_paths.Resource("apps/v1", plural).one(workload.namespace, workload.name))
    return str(found["metadata"]["uid"]) if found else ""
