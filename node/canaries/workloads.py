"""Reads the workloads that own pods, to find the pods that a restart would not replace, or is replacing.

A pod can name any owner. The result may therefore exclude a service account from a canary, but never selects a pod.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

import msgspec

from node.model.workloads import not_replaced, restarted_at
from node.rotations.census import Pod
from node.tokens.kube_api import ApiUnavailable, KubeApi

MAX_WORKLOADS: Final = 128
"""Workloads that are read for one canary. Any others count as replacing their pods."""
MAX_RESPONSE_BYTES: Final = 4 << 20
_OBJECT_NAME: Final = re.compile(r"[a-z0-9][a-z0-9.-]{0,252}")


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
    """Read the workloads of these pods. Those that cannot be read are left out."""
    by_workload: dict[tuple[str, str], list[Pod]] = {}
    for pod in pods:
        by_workload.setdefault((pod.namespace, pod.workload), []).append(pod)
    found = Workloads({}, set(), {})
    for namespace, workload in sorted(by_workload)[:MAX_WORKLOADS]:
        kind, _, name = workload.partition("/")
        if spec := await _read_spec(api, namespace, kind, name):
            owned = by_workload[namespace, workload]
            kept, why = not_replaced(name, spec, [{"name": pod.name, "uid": pod.uid} for pod in owned])
            found.kept.update({metadata["uid"]: why for metadata in kept})
            moment = restarted_at(spec.get("template") or {})
            found.outdated.update(pod.uid for pod in owned if pod.restarted_at != moment)
            found.min_ready_seconds[owned[0].group] = spec.get("minReadySeconds") or 0
    return found


async def _read_spec(api: KubeApi, namespace: str, kind: str, name: str) -> Mapping[str, Any] | None:
    """Return the spec of a workload, or None if it is missing or unreadable, as with an older release's ClusterRole."""
    if not _OBJECT_NAME.fullmatch(name):
        return None
    path = f"/apis/apps/v1/namespaces/{namespace}/{kind.lower()}s/{name}"
    with contextlib.suppress(ApiUnavailable, msgspec.DecodeError):
        status, _, body = await api.request("GET", path, most=MAX_RESPONSE_BYTES)
        if status == 200:
            return msgspec.json.decode(body, type=_Workload).spec
    return None


class _Workload(msgspec.Struct):
    spec: dict[str, Any]
