"""Reads the workloads that own pods, to find the pods that a restart would not replace, or is replacing.

A pod can name any owner. The result may therefore exclude a service account from a canary, but never selects a pod.
"""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from node.clock import Clock
from node.model.evidence import RESTARTABLE_KINDS
from node.model.workloads import RESTARTED_AT, not_replaced, restarted_at, wants_pods
from node.rotations.census import Pod, scopes
from node.rotations.object_list import ObjectList, Turns, path_of
from node.rotations.shared_lists import SharedLists
from node.tokens.kube_api import ApiUnavailable, KubeApi

MAX_WORKLOADS: Final = 128
"""Workloads that are read one by one. Any others count as replacing their pods."""
WORKLOADS_PER_PAGE: Final = 100
MAX_RESPONSE_BYTES: Final = 4 << 20
_OBJECT_NAME: Final = re.compile(r"[a-z0-9][a-z0-9.-]{0,252}")

Spec = Mapping[str, Any]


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


async def kept_pods(api: KubeApi, pods: Iterable[Pod]) -> frozenset[str]:
    """Return the UIDs of the pods that a restart of their workload is known not to replace."""
    return frozenset(await why_kept(api, pods))


async def why_kept(api: KubeApi, pods: Iterable[Pod]) -> dict[str, str]:
    """Return why a restart of its workload would not replace a pod, by the UID of each such pod."""
    return (await read_workloads(api, pods)).kept


async def read_workloads(api: KubeApi, pods: Iterable[Pod]) -> Workloads:
    """Read the workloads of these pods one by one. Those that cannot be read are left out."""
    by_workload, specs = _by_workload(pods), {}
    for key in sorted(by_workload)[:MAX_WORKLOADS]:
        if spec := await _read_spec(api, *key):
            specs[key] = spec
    return _compare(by_workload, specs)


class WorkloadLists:
    """Reads workloads for callers that ask again and again, from lists that only need to catch up."""

    def __init__(self, api: KubeApi, clock: Clock, turns: Turns) -> None:
        self._api, self._clock, self._turns = api, clock, turns
        self._lists = SharedLists(self._new_list, clock, turns)

    async def of(self, pods: Sequence[Pod]) -> Workloads:
        """Return what the workloads of these pods say, as of a time after this call. Unreadable ones are left out."""
        by_workload = _by_workload(pods)
        selections = [
            _Key(namespace, kind, name)
            for kind in RESTARTABLE_KINDS
            for namespace, name in scopes(f"{key.namespace}/{key.name}" for key in by_workload if key.kind == kind)
        ]
        with contextlib.suppress(ApiUnavailable):
            return _compare(by_workload, dict(await self._lists.items(selections)))
        with contextlib.suppress(ApiUnavailable):  # the ClusterRole of 0.4.0 allows only `get`
            async with self._turns.listing(self._clock):
                return await read_workloads(self._api, pods)
        return Workloads({}, set(), {})

    def _new_list(self, selection: _Key) -> ObjectList[tuple[_Key, Spec]]:
        """Create the list of one kind. The namespace and the name may be *."""
        path = path_of("/apis/apps/v1", f"{selection.kind.lower()}s", selection.namespace)
        selector = "" if selection.name == "*" else f"metadata.name={selection.name}"
        return ObjectList(self._api, path, functools.partial(_parse, selection.kind), selector, WORKLOADS_PER_PAGE)


def _parse(kind: str, workload: Mapping[str, Any]) -> tuple[_Key, Spec]:
    """Keep only the parts of a workload that `_compare` needs."""
    metadata, spec = workload["metadata"], workload["spec"]
    needed = {field: spec.get(field) for field in ("paused", "updateStrategy", "ordinals", "minReadySeconds")}
    template = {"metadata": {"annotations": {RESTARTED_AT: restarted_at(spec.get("template") or {})}}}
    return _Key(metadata["namespace"], kind, metadata["name"]), {**needed, "template": template}


def _by_workload(pods: Iterable[Pod]) -> dict[_Key, list[Pod]]:
    """Group pods by their workload, leaving out those that name an impossible one."""
    by_owner: dict[tuple[str, str], list[Pod]] = {}
    for pod in pods:
        by_owner.setdefault((pod.namespace, pod.workload), []).append(pod)
    found = {}
    for (namespace, workload), owned in by_owner.items():
        kind, _, name = workload.partition("/")
        if _OBJECT_NAME.fullmatch(name):
            found[_Key(namespace, kind, name)] = owned
    return found


def _compare(by_workload: Mapping[_Key, list[Pod]], specs: Mapping[_Key, Spec]) -> Workloads:
    """Compare pods with the specs of their workloads. A workload without a spec is left out."""
    found = Workloads({}, set(), {})
    for key in by_workload.keys() & specs.keys():
        owned, spec = by_workload[key], specs[key]
        kept, why = not_replaced(key.name, spec, [{"name": pod.name, "uid": pod.uid} for pod in owned])
        found.kept.update({metadata["uid"]: why for metadata in kept})
        moment = restarted_at(spec.get("template") or {})
        found.outdated.update(pod.uid for pod in owned if pod.restarted_at != moment)
        found.min_ready_seconds[owned[0].group] = spec.get("minReadySeconds") or 0
    return found


async def _read_spec(api: KubeApi, namespace: str, kind: str, name: str) -> Spec | None:
    """Return the spec of a workload, or None if it is missing or unreadable, as with an older release's ClusterRole."""
    with contextlib.suppress(ApiUnavailable, msgspec.DecodeError):
        status, _, body = await api.request("GET", _path(namespace, kind, name), most=MAX_RESPONSE_BYTES)
        if status == 200:
            return msgspec.json.decode(body, type=_Workload).spec
    return None


async def is_gone(api: KubeApi, namespace: str, kind: str, name: str) -> bool:
    """Return whether a workload is known not to exist, or to want no pod."""
    if not _OBJECT_NAME.fullmatch(name):
        return True
    with contextlib.suppress(ApiUnavailable, msgspec.DecodeError):
        status, _, body = await api.request("GET", _path(namespace, kind, name), most=MAX_RESPONSE_BYTES)
        if status == 200:
            return not wants_pods(kind, msgspec.json.decode(body, type=dict[str, Any]))
        return status == 404
    return False


def _path(namespace: str, kind: str, name: str) -> str:
    return f"/apis/apps/v1/namespaces/{namespace}/{kind.lower()}s/{name}"


class _Workload(msgspec.Struct):
    spec: dict[str, Any]
