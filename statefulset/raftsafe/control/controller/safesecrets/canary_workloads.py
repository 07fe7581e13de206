"""Finds the workloads that try a canary's version, so that they can get its Events."""

import dataclasses
from collections.abc import Container, Iterator

from raftsafe.control.injector.patch import INJECTED
from raftsafe.control.injector.restart import WORKLOADS
from raftsafe.kube.api import NAMES_ONLY, Api
from raftsafe.model.api.answers import Canary
from raftsafe.model.canaries import Step, Way
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.workload import workload_of


@dataclasses.dataclass(frozen=True, order=True)
class Workload:
    """A Deployment, StatefulSet or DaemonSet."""

    namespace: str
    kind: str
    name: str


def begun(canary: Canary) -> list[str]:
    """Return the workloads (namespace/Kind/name) whose turn has come, or that have an obstacle."""
    plan = canary.first_pods
    return [first.workload for first in plan if first.way != Way.NONE and (first.step != Step.QUEUED or first.obstacle)]


def trying(api: Api, canary: Canary, served: Container[str]) -> Iterator[Workload]:
    """Yield the workloads whose turn has come. A canary without a plan, such as an undone one, names only a pod."""
    for workload in begun(canary):
        namespace, _, kind_and_name = workload.partition("/")
        kind, _, name = kind_and_name.partition("/")
        if kind in WORKLOADS and namespace in served:
            yield Workload(namespace, kind, name)
    namespace, _, pod = canary.pod.partition("/")
    if pod and namespace in served and not canary.first_pods:
        yield from _owners(api, namespace, kube_paths.by_name(pod))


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
