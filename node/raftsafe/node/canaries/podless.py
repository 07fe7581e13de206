"""Finds the workloads of a canary that have no pod at the moment, but are going to get one.

A StatefulSet, or a Deployment with the strategy Recreate, stops its old pod first. A busy controller or a quota can
delay the new one for minutes, so a list without its pods does not show that a workload is gone.
"""

import contextlib
import functools
from collections.abc import Mapping, Sequence
from typing import Any

from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.pods import template_requests
from raftsafe.model.kube.workload import RESTARTABLE_KINDS
from raftsafe.model.kube.workloads import restarted_at, wants_pods
from raftsafe.node.canaries.workloads import MAX_WORKLOADS, is_gone
from raftsafe.node.delivery import policy
from raftsafe.node.kube.census import Pod, list_objects, scopes
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.store.records import Record


class PodlessWorkloads:
    """Remembers the workloads that one canary may restart. `store` is the store's own namespace, or ""."""

    def __init__(self, api: KubeApi, store: str, record: Record) -> None:
        self._api = api
        self._store = store
        self._accounts: dict[str, str] = {}
        """The service account (namespace/name) of each workload, by namespace/Kind/name."""
        self._has_missed_restarts = bool(record.trying and record.trying.has_restarts)
        """Restarts began under an earlier leader, so this one may never have seen a workload's pods."""

    async def find(self, record: Record, pods: Sequence[Pod]) -> dict[str, str]:
        """Return the service account of each workload that has none of these pods, and is not known to be gone."""
        if self._has_missed_restarts:
            with contextlib.suppress(ApiUnavailable):  # the ClusterRole may not allow the list
                await self._list_restarted(record)
                self._has_missed_restarts = False
        self._accounts |= {pod.group: pod.account for pod in pods if pod.restarts and pod.kind in RESTARTABLE_KINDS}
        podless = sorted(self._accounts.keys() - {pod.group for pod in pods})
        for group in podless[:MAX_WORKLOADS]:
            if not _takes_part(record, self._accounts[group]) or await is_gone(self._api, *group.split("/")):
                del self._accounts[group]
        return {group: self._accounts[group] for group in podless if group in self._accounts}

    async def _list_restarted(self, record: Record) -> None:
        """Remember the workloads that use the secret and have been restarted. Raises ApiUnavailable."""
        for namespace, _ in scopes(record.grants):
            for kind in RESTARTABLE_KINDS:
                parse = functools.partial(self._parse_restarted, record, kind)
                found = await list_objects(self._api, kube_paths.root("apps/v1"), f"{kind.lower()}s", namespace, parse)
                self._accounts.update(found)

    def _parse_restarted(self, record: Record, kind: str, workload: Mapping[str, Any]) -> tuple[str, str] | None:
        namespace = workload["metadata"]["namespace"]
        template = workload["spec"].get("template") or {}
        if not (restarted_at(template) and template.get("spec") and wants_pods(kind, workload)):
            return None
        account = f"{namespace}/{template['spec'].get('serviceAccountName') or 'default'}"
        if _takes_part(record, account) and template_requests(template, namespace, self._store, record.name):
            return f"{namespace}/{kind}/{workload['metadata']['name']}", account
        return None


def _takes_part(record: Record, account: str) -> bool:
    namespace, _, name = account.partition("/")
    return policy.is_granted(record.grants, namespace, name) and not policy.is_applier(record, namespace, name)
