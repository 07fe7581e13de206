"""Reads the workloads that own pods. A pod can name any owner, so a workload never gives a version to a pod."""

import contextlib
import functools
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

import msgspec

from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.workload import RESTARTABLE_KINDS
from raftsafe.model.kube.workloads import not_replaced
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.census import Pod, scopes
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.kube.object_list import ObjectList, Turns
from raftsafe.node.kube.shared_lists import SharedLists

MAX_WORKLOADS: Final = 128
"""Workloads that are read one by one. Any others count as replacing their pods."""
MAX_UNWATCHED: Final = 4
"""So few workloads are listed by name for each look, which is quicker than a watch that has to catch up."""
WORKLOADS_PER_PAGE: Final = 100
MAX_RESPONSE_BYTES: Final = 4 << 20

_SPEC: Final = (
    *("replicas", "paused", "strategy", "updateStrategy"),
    *("ordinals", "minReadySeconds", "podManagementPolicy"),
)
_STATUS: Final = (
    *("observedGeneration", "replicas", "updatedReplicas", "availableReplicas"),
    *("desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable"),
)


class _Key(NamedTuple):
    namespace: str
    kind: str
    name: str


def _keys(workloads: Iterable[str]) -> list[_Key]:
    """Split each namespace/Kind/name, leaving out those that cannot be a restartable workload."""
    keys = (_Key(*workload.split("/", 2)) for workload in workloads)
    return sorted({key for key in keys if key.kind in RESTARTABLE_KINDS and kube_paths.is_object_name(key.name)})


async def why_kept(api: KubeApi, pods: Iterable[Pod]) -> dict[str, str]:
    """Return why a restart of its workload would not replace a pod, by the UID of each such pod."""
    pods = list(pods)
    reasons = {}
    for name, document in (await read_documents(api, pods)).items():
        owned = [{"name": pod.name, "uid": pod.uid} for pod in pods if pod.group == name]
        kept, why = not_replaced(name.rpartition("/")[2], document["spec"], list(owned))
        reasons.update({metadata["uid"]: why for metadata in kept})
    return reasons


async def read_documents(api: KubeApi, pods: Iterable[Pod]) -> dict[str, Document]:
    """Return the workloads of these pods that can be read one by one, by namespace/Kind/name."""
    documents = {}
    for key in _keys(pod.group for pod in pods if pod.workload)[:MAX_WORKLOADS]:
        with contextlib.suppress(ApiUnavailable, msgspec.DecodeError):
            path = kube_paths.workloads(key.kind).one(key.namespace, key.name)
            status, _, body = await api.request("GET", path, most=MAX_RESPONSE_BYTES)
            if status == 200:
                documents["/".join(key)] = _needed_parts(msgspec.json.decode(body, type=dict[str, Any]))
    return documents


class WorkloadLists:
    """Reads workloads for callers that ask again and again, from lists that only need to catch up."""

    def __init__(self, api: KubeApi, clock: Clock, turns: Turns) -> None:
        self._api = api
        self._kept = SharedLists(self._new_list, clock, turns)
        self._fresh = SharedLists(self._new_list, clock, turns, keeps_lists=False)

    async def documents(self, workloads: Iterable[str]) -> dict[str, Document]:
        """Return those of the workloads that exist, as of a time after this call. Raises ApiUnavailable."""
        keys = _keys(workloads)
        if len(keys) <= MAX_UNWATCHED:
            listed = await self._fresh.items(keys)
        else:
            selections = [
                _Key(namespace, kind, name)
                for kind in RESTARTABLE_KINDS
                for namespace, name in scopes(f"{key.namespace}/{key.name}" for key in keys if key.kind == kind)
            ]
            listed = await self._kept.items(selections)
        wanted = set(keys)
        return {"/".join(key): document for key, document in listed if key in wanted}

    def _new_list(self, selection: _Key) -> ObjectList[tuple[_Key, Document]]:
        """Create the list of one kind. The namespace and the name may be *."""
        path = kube_paths.workloads(selection.kind).matching(selection.namespace)
        selector = "" if selection.name == "*" else kube_paths.by_name(selection.name)
        return ObjectList(self._api, path, functools.partial(_parse, selection.kind), selector, WORKLOADS_PER_PAGE)


def _parse(kind: str, workload: Document) -> tuple[_Key, Document]:
    metadata = workload["metadata"]
    return _Key(metadata["namespace"], kind, metadata["name"]), _needed_parts(workload)


def _needed_parts(workload: Document) -> Document:
    """Keep only the parts that describe a workload's update, because its template can be large."""
    spec = workload.get("spec") or {}
    status = workload.get("status") or {}
    return {
        "metadata": {"generation": (workload.get("metadata") or {}).get("generation", 0)},
        "spec": {field: spec[field] for field in _SPEC if field in spec},
        "status": {field: status[field] for field in _STATUS if field in status},
    }
