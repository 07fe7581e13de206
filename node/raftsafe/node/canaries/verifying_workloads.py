"""Asks the API server whether any workload still verifies a secret, when no connected sidecar does."""

import asyncio
import functools
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from raftsafe.model.kube import kube_paths, pods, short_verify
from raftsafe.model.kube import pod as kube_pod
from raftsafe.model.kube.workload import RESTARTABLE_KINDS
from raftsafe.model.kube.workloads import wants_pods
from raftsafe.node.base.clock import Clock
from raftsafe.node.delivery import policy
from raftsafe.node.kube import census
from raftsafe.node.kube.kube_api import KubeApi
from raftsafe.node.store.records import Record
from raftsafe.sidecar.wire import names

_APPS: Final = kube_paths.root("apps/v1")


class _AtHome(NamedTuple):
    """A secret with only its grants for its own namespace, so that no other namespace is listed."""

    name: str
    grants: list[str]


def _at_home(record: Record, namespace: str) -> _AtHome:
    parts = (grant.partition("/") for grant in record.grants)
    return _AtHome(record.name, [f"{namespace}/{account}" for scope, _, account in parts if scope in (namespace, "*")])


def _verifies(pod: census.Pod, record: Record, applied: Mapping[str, list[str]]) -> bool:
    """Decide as `Verifiers.secrets_of` does, for a pod that is granted the secret and requests it."""
    if not pod.verifies or any(pods.mode_for(pod.sidecars, name) for name in applied.get(pod.account, ())):
        return False
    names_any = bool(pod.variables or pod.reads.referenced.keys() - {names.EVERY})
    return not names_any or census.names_secret(pod, record.name)


class VerifyingWorkloads:
    """`store` is the store's own namespace, or "" outside Kubernetes."""

    def __init__(self, api: KubeApi, store: str, clock: Clock) -> None:
        self._api = api
        self._store = store
        self._census = census.Census(api, store, clock, keeps_lists=False)

    async def unverified(self, namespace: str, records: Sequence[Record], applied: Mapping[str, list[str]]) -> set[str]:
        """Return those of a namespace's secrets that no workload verifies. Raises ApiUnavailable.

        `applied` has the secrets of each applier.
        """
        left: list[tuple[Record, set[str]]] = []
        for record, using in zip(records, await self._pods_using(namespace, records), strict=True):
            if not any(_verifies(pod, record, applied) for pod in using):
                left.append((record, {pod.group for pod in using}))
        unverified = {record.name for record, _ in left}
        for kind in RESTARTABLE_KINDS if left else ():
            parse = functools.partial(self._verified_by_template, kind, left)
            unverified.difference_update(
                *await census.list_objects(self._api, _APPS, f"{kind.lower()}s", namespace, parse)
            )
        return unverified

    async def _pods_using(self, namespace: str, records: Sequence[Record]) -> list[list[census.Pod]]:
        """Ask for all secrets at once, because concurrent calls share their lists."""
        calls = (self._census.of(_at_home(record, namespace), with_unscheduled=True) for record in records)
        tasks = list(map(asyncio.create_task, calls))
        try:
            return await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()

    def _verified_by_template(
        self, kind: str, secrets: Sequence[tuple[Record, set[str]]], workload: Mapping[str, Any]
    ) -> set[str]:
        """Return the secrets that a workload between two pods will verify, as during a restart with Recreate.

        Each of the `secrets` comes with the workloads that have a pod for it. Such a pod says more than its template.
        """
        template = workload["spec"]["template"]
        pod = kube_pod.decode(template)
        has_annotation = pod.metadata.annotations.get(short_verify.ANNOTATION, "").strip() not in ("", "none")
        if not wants_pods(kind, workload) or not (has_annotation or pods.verifies(pod, self._store)):
            return set()
        namespace = workload["metadata"]["namespace"]
        name = f"{namespace}/{kind}/{workload['metadata']['name']}"
        return {
            record.name
            for record, with_pods in secrets
            if name not in with_pods and policy.is_granted(record.grants, namespace, pod.spec.account)
            if not policy.is_applier(record, namespace, pod.spec.account)
            if pods.template_requests(template, namespace, self._store, record.name)
        }
