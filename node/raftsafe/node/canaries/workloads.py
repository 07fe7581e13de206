"""Reads the workloads that own pods, to find the pods that a restart would not replace, or is replacing.

A pod can name any owner. The result may therefore exclude a service account from a canary, but never selects a pod.
"""

import contextlib
import functools
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from raftsafe.model.kube import kube_paths, weight
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.workload import RESTARTABLE_KINDS
from raftsafe.model.kube.workloads import RESTARTED_AT, not_replaced, restart_mark, restarted_at, wants_pods
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.census import Pod, scopes
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.kube.object_list import ObjectList, Turns
from raftsafe.node.kube.shared_lists import SharedLists

MAX_WORKLOADS: Final = 128
"""Workloads that are read one by one. Any others count as replacing their pods."""
WORKLOADS_PER_PAGE: Final = 100
MAX_RESPONSE_BYTES: Final = 4 << 20

Spec = Mapping[str, Any]
_NEEDED: Final = (
    "replicas",
    "paused",
    "strategy",
    "updateStrategy",
    "ordinals",
    "minReadySeconds",
    "podManagementPolicy",
)


class _Key(NamedTuple):
    namespace: str
    kind: str
    name: str


class Workloads(NamedTuple):
    """What the specs of workloads say about their pods."""

    kept: dict[str, str]
    """Why a restart would not replace a pod, by the UID of each such pod."""
    outdated: set[str]
    """The UIDs of the pods whose workload was restarted after their creation."""
    min_ready_seconds: dict[str, int]
    """By namespace/Kind/name."""


async def why_kept(api: KubeApi, pods: Iterable[Pod]) -> dict[str, str]:
    """Return why a restart of its workload would not replace a pod, by the UID of each such pod."""
    return (await read_workloads(api, pods)).kept


async def read_workloads(api: KubeApi, pods: Iterable[Pod]) -> Workloads:
    """Read the workloads of these pods one by one. Those that cannot be read are left out."""
    pods = list(pods)
    return compare(pods, await read_documents(api, pods))


async def read_documents(api: KubeApi, pods: Iterable[Pod]) -> dict[str, Document]:
    """Return the workloads of these pods that can be read one by one, by namespace/Kind/name."""
    documents = {}
    for key in sorted(_by_workload(pods))[:MAX_WORKLOADS]:
        if document := await _read(api, *key):
            documents["/".join(key)] = _needed_parts(document)
    return documents


class WorkloadLists:
    """Reads workloads for callers that ask again and again, from lists that only need to catch up."""

    def __init__(self, api: KubeApi, clock: Clock, turns: Turns) -> None:
        self._api = api
        self._clock = clock
        self._turns = turns
        self._lists = SharedLists(self._new_list, clock, turns)

    async def of(self, pods: Sequence[Pod]) -> Workloads:
        """Return what the workloads of these pods say, as of a time after this call. Unreadable ones are left out."""
        return compare(pods, await self.documents(pods))

    async def documents(self, pods: Sequence[Pod]) -> dict[str, Document]:
        """Return the same workloads themselves, by namespace/Kind/name, with only the fields that canaries need."""
        by_workload = _by_workload(pods)
        selections = [
            _Key(namespace, kind, name)
            for kind in RESTARTABLE_KINDS
            for namespace, name in scopes(f"{key.namespace}/{key.name}" for key in by_workload if key.kind == kind)
        ]
        with contextlib.suppress(ApiUnavailable):
            listed = await self._lists.items(selections)
            return {"/".join(key): document for key, document in listed if key in by_workload}
        with contextlib.suppress(ApiUnavailable):  # the ClusterRole may allow only `get`
            async with self._turns.listing(self._clock):
                return await read_documents(self._api, pods)
        return {}

    def _new_list(self, selection: _Key) -> ObjectList[tuple[_Key, Document]]:
        """Create the list of one kind. The namespace and the name may be *."""
        path = kube_paths.workloads(selection.kind).matching(selection.namespace)
        selector = "" if selection.name == "*" else kube_paths.by_name(selection.name)
        return ObjectList(self._api, path, functools.partial(_parse, selection.kind), selector, WORKLOADS_PER_PAGE)


def _parse(kind: str, workload: Document) -> tuple[_Key, Document]:
    metadata = workload["metadata"]
    return _Key(metadata["namespace"], kind, metadata["name"]), _needed_parts(workload)


def _needed_parts(workload: Document) -> Document:
    """Keep only the parts of a workload that `compare` and replicas.py need. Too many labels become None."""
    spec = workload["spec"]
    template = spec.get("template") or {}
    labels = (template.get("metadata") or {}).get("labels") or {}
    annotations = {RESTARTED_AT: restart_mark(restarted_at(template))}
    needed = {field: spec[field] for field in _NEEDED if field in spec}
    needed["template"] = {
        "metadata": {"labels": None if weight.is_heavy(labels) else labels, "annotations": annotations}
    }
    status = {"desiredNumberScheduled": (workload.get("status") or {}).get("desiredNumberScheduled", 0)}
    return {"spec": needed, "status": status}


def _by_workload(pods: Iterable[Pod]) -> dict[_Key, list[Pod]]:
    """Group pods by their workload, leaving out those that name an impossible one."""
    by_owner: dict[tuple[str, str], list[Pod]] = {}
    for pod in pods:
        by_owner.setdefault((pod.namespace, pod.workload), []).append(pod)
    found = {}
    for (namespace, workload), owned in by_owner.items():
        kind, _, name = workload.partition("/")
        if kube_paths.is_object_name(name):
            found[_Key(namespace, kind, name)] = owned
    return found


def compare(pods: Iterable[Pod], documents: Mapping[str, Document]) -> Workloads:
    """Compare pods with the specs of their workloads. A workload without a document is left out."""
    found = Workloads({}, set(), {})
    for key, owned in _by_workload(pods).items():
        if (document := documents.get("/".join(key))) is None:
            continue
        spec = document["spec"]
        kept, why = not_replaced(key.name, spec, [{"name": pod.name, "uid": pod.uid} for pod in owned])
        found.kept.update({metadata["uid"]: why for metadata in kept})
        moment = restart_mark(restarted_at(spec.get("template") or {}))
        found.outdated.update(pod.uid for pod in owned if pod.restarted_at != moment)
        found.min_ready_seconds[owned[0].group] = spec.get("minReadySeconds") or 0
    return found


async def _read(api: KubeApi, namespace: str, kind: str, name: str) -> Document | None:
    """Return a workload, or None if it is missing or unreadable."""
    with contextlib.suppress(ApiUnavailable, msgspec.DecodeError):
        status, _, body = await api.request("GET", _path(namespace, kind, name), most=MAX_RESPONSE_BYTES)
        if status == 200:
            return msgspec.structs.asdict(msgspec.json.decode(body, type=_Workload))
    return None


async def is_gone(api: KubeApi, namespace: str, kind: str, name: str) -> bool:
    """Return whether a workload is known not to exist, or to want no pod."""
    if not kube_paths.is_object_name(name):
        return True
    with contextlib.suppress(ApiUnavailable, msgspec.DecodeError):
        status, _, body = await api.request("GET", _path(namespace, kind, name), most=MAX_RESPONSE_BYTES)
        if status == 200:
            return not wants_pods(kind, msgspec.json.decode(body, type=dict[str, Any]))
        return status == 404
    return False


def _path(namespace: str, kind: str, name: str) -> str:
    return kube_paths.workloads(kind).one(namespace, name)


class _Workload(msgspec.Struct):
    spec: dict[str, Any]
    status: dict[str, Any] | None = None
